package storetest

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/md5"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// SimulatedBucket is a bucket with versions and Object Lock for store.S3.Network. It exists because no real server follows
// the clock of testing/synctest. It has only the requests that recovery points need, and checks no signatures.
// The zero value is an empty bucket.
type SimulatedBucket struct {
	mu       sync.Mutex
	keys     []string              // sorted
	versions map[string][]*version // the current version first
	serial   int
}

type version struct {
	id, etag       string
	written, until time.Time
	header         http.Header
	data           []byte
	marker         bool
}

// Inventory describes the content of a SimulatedBucket.
type Inventory struct {
	Versions, Bytes int
	Locks           map[string]time.Time // their ends, by the keys of the current objects
}

// Expire applies the lifecycle rule of deploy/s3: it deletes versions a day after they were hidden, but not before
// their lock ends. It returns the rest.
func (b *SimulatedBucket) Expire() (rest Inventory) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	rest.Locks = map[string]time.Time{}
	b.keys = slices.DeleteFunc(b.keys, func(key string) bool {
		all := b.versions[key]
		kept := []*version{all[0]}
		for i, v := range all[1:] {
			if now.Sub(all[i].written) < 24*time.Hour || v.until.After(now) {
				kept = append(kept, v)
			}
		}
		b.versions[key] = kept
		if len(kept) == 1 && kept[0].marker {
			delete(b.versions, key)
			return true
		}
		for _, v := range kept {
			rest.Versions, rest.Bytes = rest.Versions+1, rest.Bytes+cap(v.data)
		}
		if v := kept[0]; !v.marker {
			rest.Locks[key] = v.until
		}
		return false
	})
	return rest
}

// RoundTrip answers a request for a path /BUCKET/KEY.
func (b *SimulatedBucket) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := payload(r)
	if err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	w := httptest.NewRecorder()
	w.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	_, key, _ := strings.Cut(r.URL.Path[1:], "/")
	query := r.URL.Query()
	i := slices.IndexFunc(b.versions[key], func(v *version) bool { return v.id == cmp.Or(query.Get("versionId"), v.id) })
	switch {
	case query.Has("versioning"):
		fmt.Fprint(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	case key == "":
		b.list(w, query)
	case r.Method == http.MethodDelete:
		b.add(key, &version{marker: true})
		w.WriteHeader(http.StatusNoContent)
	case r.Method == http.MethodPut && !query.Has("retention"):
		b.put(w, r, key, body)
	case i < 0 || b.versions[key][i].marker:
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodPut:
		b.versions[key][i].until, _ = time.Parse(time.RFC3339, string(retainUntil.FindSubmatch(body)[1]))
	default:
		b.versions[key][i].serve(w, r)
	}
	response := w.Result()
	response.Request = r
	return response, nil
}

var retainUntil = regexp.MustCompile(`<RetainUntilDate>(.*)</RetainUntilDate>`)

// payload returns the body of a request, without the signatures of its chunks.
func payload(r *http.Request) ([]byte, error) {
	if r.Body == nil {
		return nil, nil
	}
	defer func() { _ = r.Body.Close() }()
	if r.Header.Get("X-Amz-Decoded-Content-Length") == "" {
		return io.ReadAll(r.Body)
	}
	var all bytes.Buffer
	for chunks := bufio.NewReader(r.Body); ; {
		line, err := chunks.ReadString('\n')
		text, _, _ := strings.Cut(line, ";")
		size, _ := strconv.ParseInt(text, 16, 64)
		if err != nil || size == 0 {
			return all.Bytes(), err
		}
		if _, err := io.CopyN(&all, chunks, size); err != nil {
			return nil, err
		}
		_, _ = chunks.Discard(len("\r\n")) // the next read fails too
	}
}

func (b *SimulatedBucket) add(key string, v *version) {
	if b.versions == nil {
		b.versions = map[string][]*version{}
	}
	if i, found := slices.BinarySearch(b.keys, key); !found {
		b.keys = slices.Insert(b.keys, i, key)
	}
	b.serial++
	v.id, v.written = strconv.Itoa(b.serial), time.Now()
	b.versions[key] = slices.Insert(b.versions[key], 0, v)
}

func (b *SimulatedBucket) put(w http.ResponseWriter, r *http.Request, key string, body []byte) {
	if all := b.versions[key]; r.Header.Get("If-None-Match") != "" && len(all) > 0 && !all[0].marker {
		w.WriteHeader(http.StatusPreconditionFailed)
		return
	}
	v := &version{etag: fmt.Sprintf(`"%x"`, md5.Sum(body)), data: slices.Clone(body), header: r.Header.Clone()}
	maps.DeleteFunc(v.header, func(name string, _ []string) bool { return !strings.HasPrefix(name, "X-Amz-Meta-") })
	v.until, _ = time.Parse(time.RFC3339, r.Header.Get("X-Amz-Object-Lock-Retain-Until-Date")) // zero without a lock
	b.add(key, v)
	w.Header().Set("ETag", v.etag)
	w.Header().Set("X-Amz-Version-Id", v.id)
}

func (v *version) serve(w http.ResponseWriter, r *http.Request) {
	maps.Copy(w.Header(), v.header)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("ETag", v.etag)
	w.Header().Set("X-Amz-Version-Id", v.id)
	if !v.until.IsZero() {
		w.Header().Set("X-Amz-Object-Lock-Mode", "COMPLIANCE")
		w.Header().Set("X-Amz-Object-Lock-Retain-Until-Date", v.until.Format(time.RFC3339))
	}
	http.ServeContent(w, r, "", v.written, bytes.NewReader(v.data))
}

// list answers ListObjectsV2 and ListObjectVersions, in pages of 1,000 keys.
func (b *SimulatedBucket) list(w io.Writer, query url.Values) {
	const page = 1000
	prefix, after := query.Get("prefix"), cmp.Or(query.Get("continuation-token"), query.Get("key-marker"), query.Get("start-after"))
	first, _ := slices.BinarySearch(b.keys, max(prefix, after+"\x00"))
	var entries bytes.Buffer
	count := 0
	for _, key := range b.keys[first:] {
		if !strings.HasPrefix(key, prefix) || count == page {
			break
		}
		if all := b.versions[key]; query.Has("versions") {
			for i, v := range all {
				v.describe(&entries, map[bool]string{false: "Version", true: "DeleteMarker"}[v.marker], key, i == 0)
			}
		} else if all[0].marker {
			continue
		} else {
			all[0].describe(&entries, "Contents", key, true)
		}
		count, after = count+1, key
	}
	root, next := "ListBucketResult", fmt.Sprintf("<KeyCount>%d</KeyCount>", count)
	switch {
	case query.Has("versions"):
		root, next = "ListVersionsResult", "<NextKeyMarker>"+after+"</NextKeyMarker>"
	case count == page:
		next += "<NextContinuationToken>" + after + "</NextContinuationToken>"
	}
	fmt.Fprintf(w, "<%s><IsTruncated>%t</IsTruncated>%s%s</%[1]s>", root, count == page, next, &entries)
}

func (v *version) describe(w io.Writer, tag, key string, current bool) {
	fmt.Fprintf(w, "<%s><Key>%s</Key><VersionId>%s</VersionId><IsLatest>%t</IsLatest><LastModified>%s</LastModified><ETag>%s</ETag><Size>%d</Size></%[1]s>",
		tag, key, v.id, current, v.written.UTC().Format(time.RFC3339Nano), v.etag, len(v.data))
}
