package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Version is a version of an object, or a delete marker.
type Version struct {
	Object            // Version is its ID
	Written time.Time // by the store's clock
	Marker  bool      // it hides the earlier versions, and has no content
	current bool
}

// History has the versions of a key, the current version first. It is never empty.
type History []Version

// Key returns the key of the versions.
func (h History) Key() string { return h[0].Key }

// At returns the index of the version that was current at a time, or -1. A whole second includes its fractions, because
// some stores report none.
func (h History) At(t time.Time) int {
	return slices.IndexFunc(h, func(v Version) bool { return !v.After(t) })
}

// After reports whether the version was written after a time. See History.At for whole seconds.
func (v Version) After(t time.Time) bool {
	if t.Nanosecond() == 0 {
		return v.Written.Truncate(time.Second).After(t)
	}
	return v.Written.After(t)
}

// ErrUnreadable is the error of a version that can only be read with the encryption key of its writer (SSE-C).
var ErrUnreadable = errors.New("the store rejects the request for this version")

// Versioner is a bucket as OpenS3 returns it.
type Versioner interface {
	Store
	Locker
	// KeepsVersions reports whether the versioning is enabled. Unlike Versioned, it ignores excluded folders.
	KeepsVersions(ctx context.Context) (bool, error)
	// Histories is List for all versions. It ends after an error.
	Histories(ctx context.Context, prefix, after string) iter.Seq2[History, error]
	StatVersion(ctx context.Context, v Version) (Object, error)
	OpenVersion(ctx context.Context, v Version, r Range) (io.ReadCloser, Object, error)
	// Revive makes a version current again. It copies it within the store, so the copy gets a new lock.
	// header replaces that of the version, unless it is nil.
	Revive(ctx context.Context, v Version, header map[string]string) error
}

func (b *bucket) Histories(ctx context.Context, prefix, after string) iter.Seq2[History, error] {
	// Some servers list the delete markers of a page apart from its versions. So a history is complete, and in the order of
	// the keys, only two pages later.
	const page = 1000
	type pending struct {
		History
		last int // number of its last entry in the listing
	}
	if after < prefix {
		after = ""
	}
	return func(yield func(History, error) bool) {
		var queue []*pending
		open, n := map[string]*pending{}, 0
		flush := func(before int) bool {
			slices.SortFunc(queue, func(a, b *pending) int { return cmp.Compare(a.Key(), b.Key()) })
			for ; len(queue) > 0 && queue[0].last < before; queue = queue[1:] {
				delete(open, queue[0].Key())
				if !yield(queue[0].sorted(), nil) {
					return false
				}
			}
			return true
		}
		for o := range b.core.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, StartAfter: after, Recursive: true, WithVersions: true}) {
			if o.Err != nil {
				yield(nil, b.wrap("list the versions of", prefix, o.Err))
				return
			}
			if n++; hidden(o.Key, prefix) || o.Key == after { // some servers begin with after
				continue
			}
			if open[o.Key] == nil {
				open[o.Key] = &pending{}
				queue = append(queue, open[o.Key])
			}
			p := open[o.Key]
			p.History, p.last = append(p.History, b.version(o)), n
			if n%page == 0 && !flush(n-2*page) {
				return
			}
		}
		if err := ctx.Err(); err != nil { // minio-go ends a canceled listing without an error
			yield(nil, err)
			return
		}
		flush(n + 1)
	}
}

func (b *bucket) version(o minio.ObjectInfo) Version {
	written := cmp.Or(ulidTime(o.VersionID), o.LastModified)
	return Version{
		Key: o.Key, Size: o.Size, ETag: o.ETag, Modified: b.local(written), Version: o.VersionID,
		Written: written, Marker: o.IsDeleteMarker, current: o.IsLatest,
	}
}

// sorted puts the versions into their order. Those of the same time keep the order of the listing.
func (h History) sorted() History {
	ulids := slices.ContainsFunc(h, func(v Version) bool { return !ulidTime(v.Version).IsZero() })
	for i, v := range h {
		if ulids && v.Version == "null" && !v.current { // it is from before versioning was turned on
			h[i].Written = time.Unix(0, 0)
		}
	}
	slices.SortStableFunc(h, func(a, b Version) int {
		switch {
		case a.current && !b.current:
			return -1
		case b.current && !a.current:
			return 1
		case ulids && a.Written.Equal(b.Written):
			return cmp.Compare(b.Version, a.Version)
		}
		return b.Written.Compare(a.Written)
	})
	return slices.CompactFunc(h, func(a, b Version) bool { return a.Version == b.Version }) // versitygw repeats the end of a page
}

// ulidTime returns the time in a ULID, or zero for other IDs. Only these IDs have the right times in versitygw: it dates
// an old version with the time of its replacement, and a delete marker with that of the deleted version.
func ulidTime(id string) time.Time {
	const digits, length, timeDigits = "0123456789ABCDEFGHJKMNPQRSTVWXYZ", 26, 10
	plausibleYear := strings.HasPrefix(id, "01") || strings.HasPrefix(id, "02") // 2004 to 2074
	if len(id) != length || !plausibleYear || strings.Trim(id, digits) != "" {
		return time.Time{}
	}
	var ms int64
	for _, c := range id[:timeDigits] {
		ms = ms<<5 | int64(strings.IndexRune(digits, c))
	}
	return time.UnixMilli(ms).UTC()
}

func (b *bucket) StatVersion(ctx context.Context, v Version) (Object, error) {
	o, err := b.core.StatObject(ctx, b.name, v.Key, minio.StatObjectOptions{VersionID: v.Version})
	if minio.ToErrorResponse(err).StatusCode == http.StatusBadRequest {
		err = ErrUnreadable
	}
	if err != nil {
		return Object{}, b.wrap("read", v.Key, err)
	}
	return v.describe(b.object(o)), nil
}

func (b *bucket) OpenVersion(ctx context.Context, v Version, r Range) (io.ReadCloser, Object, error) {
	body, o, err := b.open(ctx, v.Key, v.Version, r)
	return body, v.describe(o), err
}

// describe returns an object that was read with the time of its version.
func (v Version) describe(o Object) Object {
	o.Modified = v.Modified
	return o
}

func (b *bucket) Revive(ctx context.Context, v Version, header map[string]string) (err error) {
	if v.Size > largestCopy {
		return b.wrap("copy", v.Key, errors.New("it is larger than 5 GiB"))
	}
	dst := minio.CopyDestOptions{Bucket: b.name, Object: v.Key, ReplaceMetadata: header != nil, UserMetadata: header}
	dst.Mode, dst.RetainUntilDate, err = b.lockOf(ctx, v.Key)
	if err == nil {
		_, err = b.core.Client.CopyObject(copying(ctx, v.Size), dst, minio.CopySrcOptions{Bucket: b.name, Object: v.Key, VersionID: v.Version})
	}
	return b.wrap("copy", v.Key, err)
}
