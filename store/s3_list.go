package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/minio/minio-go/v7"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

func (b *bucket) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	if after < prefix {
		after = "" // SeaweedFS would list nothing
	}
	return func(yield func(Object, error) bool) {
		for o, err := range b.listed(ctx, prefix, after) {
			if err != nil {
				yield(Object{}, b.wrap("list", prefix, err))
				return
			}
			if hidden(o.Key, prefix) || o.Key == after { // some servers begin with after
				continue
			}
			if strings.ContainsRune(o.Key, utf8.RuneError) {
				cause := fmt.Errorf("%w: the server replaced characters in its listing: rename the object", ErrKey)
				o, err = Object{}, &UnlistedError{o.Key, cause}
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

// MayOmitObjects reports whether a store is known to end listings early without an error. SeaweedFS 4.18
// does so after about 1,000 delete markers in a folder. The store must have been listed before.
func MayOmitObjects(ctx context.Context, s Store) (bool, error) {
	b, is := s.(*bucket)
	if !is || !b.seaweedFS.Load() {
		return false, nil
	}
	v, err := b.core.GetBucketVersioning(ctx, b.name)
	hasMarkers := v.Enabled() || v.Suspended()
	return hasMarkers, b.wrap("read the versioning of", "", err)
}

// UnlistedFolders returns the patterns of folders in which a store is known to accept objects that it never lists.
// The store must have been listed before.
func UnlistedFolders(s Store) []string {
	if b, is := s.(*bucket); is && b.seaweedFS.Load() {
		return []string{".uploads", "*.versions"}
	}
	return nil
}

// hidden reports whether a listing with the prefix leaves the key out.
func hidden(key, prefix string) bool {
	return strings.HasPrefix(key, Folder) && !strings.HasPrefix(prefix, Folder)
}

// listed returns all objects of a listing. It decodes the pages itself, because encoding/xml takes as much time for them
// as the servers. Failed requests and unusual answers are left to minio-go.
func (b *bucket) listed(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		pages := make(chan page, 1)
		supervise.Go(ctx, func() error { return b.requestPages(ctx, prefix, after, pages) }, func(error) { close(pages) })
		for p := range pages {
			for _, o := range p.objects {
				after = o.Key
				o.Modified = b.local(o.Modified)
				if !yield(o, nil) {
					return
				}
			}
			if !p.truncated {
				return
			}
		}
		opt := minio.ListObjectsOptions{Prefix: prefix, Recursive: true, StartAfter: after, FetchOwner: new(false)}
		for o := range b.core.ListObjectsIter(ctx, b.name, opt) {
			if !yield(Object{Key: o.Key, Size: o.Size, ETag: o.ETag, Modified: b.local(o.LastModified)}, o.Err) || o.Err != nil {
				return
			}
		}
		if err := ctx.Err(); err != nil { // minio-go ends a canceled listing without an error
			yield(Object{}, err)
		}
	}
}

// requestPages requests the pages of a listing until the last page or an error.
func (b *bucket) requestPages(ctx context.Context, prefix, after string, pages chan<- page) error {
	query := url.Values{"list-type": {"2"}, "encoding-type": {"url"}, "prefix": {prefix}}
	if after != "" {
		query.Set("start-after", after)
	}
	for {
		body, err := b.requestPage(ctx, query)
		if err != nil {
			return err
		}
		p, err := decodePage(body)
		if err != nil {
			return err
		}
		select {
		case pages <- p:
		case <-ctx.Done():
			return ctx.Err()
		}
		if p.next == "" {
			return nil
		}
		query.Set("continuation-token", p.next)
	}
}

func (b *bucket) requestPage(ctx context.Context, query url.Values) ([]byte, error) {
	u, err := b.core.Presign(ctx, http.MethodGet, b.name, "", time.Hour, query)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := b.client.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	b.seaweedFS.Store(strings.HasPrefix(resp.Header.Get("Server"), "SeaweedFS"))
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// page is a part of a listing.
type page struct {
	objects   []Object
	truncated bool
	next      string // continuation token
}

// decodePage decodes the answer to ListObjectsV2. It returns an error if the XML is written in an unusual way.
func decodePage(body []byte) (page, error) {
	p := page{truncated: element(body, "<IsTruncated>") != "false", next: element(body, "<NextContinuationToken>")}
	count, err := strconv.Atoi(element(body, "<KeyCount>"))
	if err != nil {
		return p, err
	}
	encoded := element(body, "<EncodingType>") == "url"
	for {
		_, rest, found := bytes.Cut(body, []byte("<Contents>"))
		if !found {
			break
		}
		var content []byte
		content, body, _ = bytes.Cut(rest, []byte("</Contents>"))
		o := Object{Key: element(content, "<Key>"), ETag: strings.Trim(element(content, "<ETag>"), `"`)}
		var errKey, errSize, errTime error
		if encoded {
			o.Key, errKey = url.QueryUnescape(o.Key)
		}
		o.Size, errSize = strconv.ParseInt(element(content, "<Size>"), 10, 64)
		o.Modified, errTime = time.Parse(time.RFC3339, element(content, "<LastModified>"))
		if err := errors.Join(errKey, errSize, errTime); err != nil {
			return p, err
		}
		p.objects = append(p.objects, o)
	}
	if len(p.objects) != count {
		return p, fmt.Errorf("found %d objects, expected %d", len(p.objects), count)
	}
	return p, nil
}

// element returns the text of the first element with this tag, or "" if there is none.
func element(body []byte, tag string) string {
	_, rest, _ := bytes.Cut(body, []byte(tag))
	text, _, _ := bytes.Cut(rest, []byte("<"))
	return html.UnescapeString(string(text))
}
