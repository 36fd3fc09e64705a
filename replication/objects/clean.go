package objects

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// trashTime is the time of a run in the keys of the trash, which sort by it.
const trashTime = "20060102T150405Z"

func trashPrefix(dataset string) string { return store.Folder + "trash/" + dataset + "/" }

// trashFolder returns the folder for the objects that are overwritten or deleted now.
func (r *Pass) trashFolder() string {
	date, _ := r.opts.Clock.Now()
	return trashPrefix(r.opts.Dataset) + date.UTC().Format(trashTime) + "/"
}

// keepFormer copies an object to a key in a folder of the trash or of the conflicts. If the store
// can't have that key, the object gets a short one with the end of its name.
func keepFormer(ctx context.Context, s store.Store, o store.Object, folder, key string) error {
	const longestKey = 1024 // bytes in S3
	if !s.IsBucket() || len(folder+key) <= longestKey {
		// Two runs within a second share the folder, and a file may have become a folder in between.
		if err := s.Copy(ctx, o, folder+key); !errors.Is(err, store.ErrKey) {
			return err
		}
	}
	const longestName = 150 // bytes; some servers store objects as files
	name := key[len(parentOf(key)):]
	end := strings.ToValidUTF8(name[max(0, len(name)-longestName):], "")
	return s.Copy(ctx, o, fmt.Sprintf("%s%.8x-%s", folder, sha256.Sum256([]byte(key)), end))
}

// clean removes data at the target that is no longer needed, and returns the error of the run or its own. A run that
// failed for single objects, or because the target is full, must not keep the rest from being removed. This is safe: the
// trash never has the only current version of an object, because the target keeps the former version until the new
// version is complete.
func (r *Pass) clean(ctx context.Context, err error) error {
	var cleaned error
	switch {
	case err == nil, errors.As(err, new(*Failed)):
		cleaned = r.abortUploads(ctx)
	case !errors.Is(err, store.ErrFull): // then the next run continues the uploads
		return err
	}
	if cleaned == nil {
		cleaned = r.expireTrash(ctx)
	}
	return cmp.Or(err, cleaned)
}

// abortUploads removes interrupted uploads, except for the newest of each object, which the next run continues.
// While another program writes to the target, they can't be distinguished from the uploads of that program. It then
// removes only those of a tree that have made no progress for an hour, such as files that were copied aside.
func (r *Pass) abortUploads(ctx context.Context) error {
	hasOtherWriter := r.foreign != nil || r.collector.targetInUse()
	if hasOtherWriter && !r.to.Store.IsTree() {
		return nil
	}
	uploads, err := r.to.Store.Uploads(ctx, r.to.Prefix)
	uploads = slices.DeleteFunc(uploads, func(u store.Upload) bool {
		mayBeInUse := hasOtherWriter && time.Since(u.Started) < time.Hour // in a tree, that is the time of its last part
		return r.unfinished[u.Key].ID == u.ID || mayBeInUse
	})
	if err == nil && len(uploads) > 0 {
		err = r.opts.Confirm(ctx) // else they belong to the users of the new source
	}
	if err != nil {
		return err
	}
	for _, u := range uploads {
		if err := r.to.Store.AbortUpload(ctx, u); err != nil {
			return err
		}
	}
	return nil
}

// expireTrash deletes several objects at the same time, because the run is not complete before. It deletes nothing
// while the clock is not trusted.
func (r *Pass) expireTrash(ctx context.Context) error {
	prefix := trashPrefix(r.opts.Dataset)
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(workers)
	var listing error
	for o, err := range r.to.Store.List(ctx, prefix, "") {
		if unlisted(err) != nil {
			continue
		}
		if err != nil {
			listing = err
			break
		}
		run, _, _ := strings.Cut(strings.TrimPrefix(o.Key, prefix), "/")
		now, trusted := r.opts.Clock.Now()
		if at, err := time.Parse(trashTime, run); err != nil || !trusted || now.Sub(at) < r.opts.Trash {
			break // all others are newer
		}
		pool.Go(func() error { return r.to.Store.Delete(ctx, o.Key, o.ETag) })
	}
	return cmp.Or(pool.Wait(), listing)
}
