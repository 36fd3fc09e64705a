package store

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"strings"
)

// metaPrefix begins the headers of user metadata.
const metaPrefix = "X-Amz-Meta-"

// copied are the headers, beside user metadata, that belong to an object.
var copied = map[string]bool{
	"Content-Type": true, "Content-Encoding": true, "Content-Disposition": true, "Content-Language": true,
	"Cache-Control": true, "Expires": true, redirectHeader: true,
}

// redirectHeader lets the website of a bucket redirect the requests for an object.
const redirectHeader = "X-Amz-Website-Redirect-Location"

// KeepsRedirects reports whether a store returns the redirect of a website with its object. SeaweedFS 4.18 drops it
// without an error. The test writes an empty object in Folder, and deletes it again.
func KeepsRedirects(ctx context.Context, s Store) (bool, error) {
	const location = "/index.html"
	key := Folder + "check/" + rand.Text()
	w := Write{Key: key, Body: strings.NewReader(""), Header: map[string]string{redirectHeader: location}}
	if _, err := s.Put(ctx, w); err != nil {
		return false, err
	}
	o, err := s.Stat(ctx, key)
	return o.Header[redirectHeader] == location, cmp.Or(err, removeTestObject(ctx, s, key))
}

func belongsToObject(name string) bool { return copied[name] || strings.HasPrefix(name, metaPrefix) }

// verbatimPrefix begins a second name of a header in a response.
const verbatimPrefix = "verbatim "

// verbatim keeps the headers of an object as the server has sent them. minio-go decodes user
// metadata (RFC 2047), and rejects an Expires that is no date, unlike RFC 9111, section 5.3.
type verbatim struct{ next http.RoundTripper }

func (v verbatim) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := v.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	for name, values := range resp.Header { // the added names do not belong to an object
		if belongsToObject(name) {
			resp.Header[verbatimPrefix+name] = []string{values[0]}
		}
	}
	resp.Header.Del("Expires")
	return resp, nil
}

// objectHeader returns Object.Header for a response that has passed verbatim.
func objectHeader(response http.Header) map[string]string {
	header := map[string]string{}
	for name, values := range response {
		original, found := strings.CutPrefix(name, verbatimPrefix)
		if found && belongsToObject(original) { // a server could send the prefix itself
			header[original] = values[0]
		}
	}
	return header
}
