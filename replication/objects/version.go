package objects

import (
	"context"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/store"
)

// versionHeader is the metadata with the version of a copy, in a dataset that follows a service.
const versionHeader = "X-Amz-Meta-Pharos-Version"

// version identifies a write of the application. All copies of an object have the version of their original. The zero
// value is that of a copy from before its dataset followed a service. See ADR 37.
type version struct {
	store   string // to which the application wrote
	id      string // of the key and the content
	written time.Time
	visible time.Time // from this time on, listings of that store had the object
}

// uploadTime returns the longest time that an upload is assumed to take, with 1 Mbit/s. S3 dates an object by the start of
// its upload, and lists it after the end.
func uploadTime(size int64) time.Duration {
	return 10*time.Minute + time.Duration(size>>17)*time.Second
}

// versionOf returns the version of an object with its header. key is relative to its place, which is in the store at.
func versionOf(at, key string, o store.Object) (v version) {
	if !marked(key, o) {
		return version{at, mark(key, fmt.Sprint(at, o.Size, o.ETag))[:16], o.Modified, o.Modified.Add(uploadTime(o.Size))}
	}
	if v.UnmarshalText([]byte(o.Header[versionHeader])) != nil {
		return version{}
	}
	if o.Modified.Before(v.visible) {
		v.visible = o.Modified
	}
	return v
}

// version returns the version of a listed object, and whether it is a copy. The place is in the store at. The error is
// store.ErrChanged or store.ErrNotFound if the listing is out of date.
func (p Place) version(ctx context.Context, at string, o store.Object) (v version, copied bool, err error) {
	if o.Hashed() { // otherwise it is a file that another program wrote
		now, err := p.Store.Stat(ctx, p.Prefix+o.Key)
		if err == nil && now.ETag != o.ETag {
			err = store.ErrChanged
		}
		if err != nil {
			return version{}, false, err
		}
		o.Header = now.Header
	}
	return versionOf(at, o.Key, o), marked(o.Key, o), nil
}

func (v version) String() string {
	return fmt.Sprintf("%s %s %d %d", v.store, v.id, v.written.UnixMilli(), v.visible.UnixMilli())
}

func (v version) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

func (v *version) UnmarshalText(text []byte) error {
	var written, visible int64
	_, err := fmt.Sscanf(string(text), "%s %s %d %d", &v.store, &v.id, &written, &visible)
	v.written, v.visible = time.UnixMilli(written), time.UnixMilli(visible)
	return err
}
