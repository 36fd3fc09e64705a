package objects

import (
	"context"
	"errors"
	"time"

	"github.com/scloudstack/pharos/store"
)

var errNotListed = errors.New("the listing is incomplete: it lacks this object, which still exists. Its copy is kept, but " +
	"other objects may have no copy: see 'Incomplete listings' in docs/reference/replication.md")

// confirmDeleted reports whether the copy of a key that the listing of the source lacks may be deleted. The error is
// errNotListed if the object is from before the listing.
func (c *copier) confirmDeleted(ctx context.Context, key string) (bool, error) {
	o, err := c.lookUp(ctx, key)
	if errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrKey) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if !c.carries(o) || isFolder(o) || isFolderMarker(o) { // an entry of another type has its name now
		return true, nil
	}
	changed := latest(o.Modified, time.Unix(0, o.Entry.Changed))
	if changed.Add(clockError).Before(c.progress.Started) {
		return false, errNotListed
	}
	// The object may have been created again since the listing. The former version of a file, such as a journal, must not
	// stay beside newer files. A bucket gives no such order, so the next run decides.
	return !c.from.Store.IsBucket(), nil
}

// lookUp returns an object of the source with its key in the place, or store.ErrNotFound.
func (c *copier) lookUp(ctx context.Context, key string) (store.Object, error) {
	o, err := c.from.Store.Stat(ctx, c.from.Prefix+key)
	o.Key = key
	// S3 can deny the request for a missing object if the permission to list is limited to a folder.
	denied := errors.Is(err, store.ErrCredentials)
	// A file system that ignores case also finds a file that was renamed from a to A.
	mayBeRenamed := err == nil && !c.from.Store.IsBucket()
	if !denied && !mayBeRenamed {
		return o, err
	}
	for o, err := range c.from.List(ctx, key) {
		if err != nil || o.Key == key {
			return o, err
		}
	}
	return store.Object{}, store.ErrNotFound
}
