package objects

import (
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store"
)

// Restored is the result of a restore of objects.
type Restored struct {
	Objects   int      `json:"objects"` // of the copy that was restored
	Copied    int      `json:"copied"`
	Bytes     int64    `json:"bytes"`            // of the copied objects
	Present   int      `json:"present"`          // were there already
	Conflicts int      `json:"conflicts"`        // exist with another content and were not overwritten
	First     []string `json:"first,omitempty"`  // keys of some conflicts
	Failed    *Failed  `json:"failed,omitempty"` // lists all of them; nil if there are none
	To        string   `json:"-"`                // the folder that was written to
}

// restoring is the folder of the markers of restores that have not finished. See duringRestore.
const restoring = store.Restores

// restoreMarker returns the key of a restore's marker: the folder that is restored, and a name that is different for each
// copy and prefix. So parallel restores have their own markers, and a restore that is started again uses the same marker.
func restoreMarker(copied, to Place, prefix string) string {
	folder := prefix[:strings.LastIndexByte(prefix, '/')+1]
	return restoring + to.Prefix + folder + fmt.Sprintf("%x", md5.Sum([]byte(copied.String()+prefix)))
}

// objectRestore is a restore of objects. The mutex of the run protects result.
type objectRestore struct {
	*Pass
	overwrite  bool
	result     Restored
	obstructed atomic.Bool // an object is missing, because something that is in its way was kept
}

// Restore copies the objects of a copy whose keys begin with prefix back to a place. Objects that are there already are
// skipped, so an interrupted restore continues. Objects with another content are kept unless overwrite is set.
// If only single objects have failed, the error is the Failed of the result.
func Restore(ctx context.Context, copied, to Place, prefix string, overwrite bool, progress *meter.Progress) (Restored, error) {
	r := &objectRestore{overwrite: overwrite, Pass: &Pass{
		copier: newCopier(copied, to, false, meter.NewLimiter(0), progress), failed: map[string]attempt{}, allRejected: map[string]string{},
	}}
	r.restores = true
	const text = "a restore to this folder has not finished\n" // not empty: servers do not encrypt empty objects
	sum := md5.Sum([]byte(text))
	marker, err := to.Store.Put(ctx, store.Write{Key: restoreMarker(copied, to, prefix), Body: strings.NewReader(text), Size: int64(len(text)), MD5: sum[:]})
	if err != nil {
		return r.result, err
	}
	r.plain = marker.ETag == fmt.Sprintf("%x", md5.Sum([]byte(text))) // then the objects need no record of the ETag that they had
	list := func(ctx context.Context) iter.Seq2[pair, error] { return r.list(ctx, prefix) }
	if err := r.each(ctx, list, r.restore); err != nil {
		return r.result, err
	}
	condition := ""
	if overwrite {
		condition = store.Displace
	}
	if err := cmp.Or(r.retry(ctx, false), r.finishFolders(ctx, outdated, condition), r.abortLeftUploads(ctx, prefix), to.Store.Sync(ctx)); err != nil {
		return r.result, err
	}
	slices.Sort(r.result.First)
	for key, a := range r.failed {
		r.allRejected[key] = a.err.Error()
	}
	if len(r.allRejected) > 0 {
		r.result.Failed = &Failed{len(r.allRejected), r.allRejected}
		return r.result, r.result.Failed
	}
	if r.obstructed.Load() {
		return r.result, nil
	}
	// Only now: without the marker, a run would delete the missing objects from the copy.
	return r.result, to.Store.Delete(ctx, marker.Key, marker.ETag)
}

// list returns the pairs whose object is in the copy.
func (r *objectRestore) list(ctx context.Context, prefix string) iter.Seq2[pair, error] {
	return func(yield func(pair, error) bool) {
		for p, err := range r.pairs(ctx, prefix) {
			if err == nil && p.extra() {
				continue
			}
			if err == nil && p.isFolder() {
				r.noteFolder(p)
				continue
			}
			if err == nil {
				r.result.Objects++
				r.progress.Find(p.source, p.missing())
			}
			if !yield(p, err) || err != nil {
				return
			}
		}
	}
}

// noteFolder notes a folder of the copy. Without overwrite, one that exists stays as it is.
func (r *objectRestore) noteFolder(p pair) {
	switch {
	case p.missing():
		r.folders.noteMissing(p.source)
	case r.overwrite:
		r.folders.note(p.key, outdated)
	}
}

// restore restores an object, or notes why it does not. Its error ends the restore.
func (r *objectRestore) restore(ctx context.Context, p pair) error {
	if !p.missing() {
		present, err := r.isPresent(ctx, p)
		switch {
		case errors.Is(err, errDamagedSource):
			return r.fail(ctx, p.key, attempt{err: errors.New("the copy is damaged; the object at the destination is good and was kept")})
		case err != nil && (!r.overwrite || !errors.Is(err, errUnreadable)):
			return r.fail(ctx, p.key, attempt{err: err, again: func(ctx context.Context) error { return r.restore(ctx, p) }})
		case present || !r.overwrite:
			r.skip(p, present)
			r.progress.DoneObjects.Add(1)
			return nil
		}
		r.progress.Bytes.Add(p.source.Size)
	}
	return r.write(ctx, p, r.copying(p))
}

// write copies an object and counts it. Unlike a run it repeats a failed copy without a look at the
// destination, where a damaged file can look like the copy.
func (r *objectRestore) write(ctx context.Context, p pair, copyObject func(context.Context) error) error {
	err := copyObject(ctx)
	if errors.Is(err, store.ErrInTheWay) && r.overwrite {
		err = r.displace(ctx, p, err)
	}
	if errors.Is(err, store.ErrChanged) { // the answer to an earlier attempt may have been lost
		err = r.arrived(ctx, p.key, err)
	}
	switch {
	case errors.Is(err, store.ErrInTheWay) && !r.overwrite:
		r.obstructed.Store(true)
		r.skip(p, false)
	case err != nil:
		return r.fail(ctx, p.key, attempt{err: err, again: func(ctx context.Context) error { return r.write(ctx, p, copyObject) }})
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.result.Copied++
		r.result.Bytes += p.source.Size
	}
	r.progress.DoneObjects.Add(1)
	return nil
}

// isPresent reports whether the destination has the object of the copy. Without overwrite the
// ETags are enough, so that an interrupted restore does not read the copy again.
func (r *objectRestore) isPresent(ctx context.Context, p pair) (bool, error) {
	if p.source.Size != p.target.Size || !p.sameType() {
		return false, nil
	}
	if !r.overwrite && p.source.Hashed() {
		if d, err := r.compare(ctx, p); err != nil || d == equal {
			return err == nil, err
		}
	}
	d, err := r.compareContents(ctx, p)
	// Applications read no metadata of files, and a file that another program has written to the copy has none.
	restoresMetadata := r.overwrite && p.source.Hashed() && !r.to.Store.IsTree()
	if d == otherMetadata && restoresMetadata {
		return false, err
	}
	return d != different, err
}

// skip counts an object that is there already, or a conflict.
func (r *objectRestore) skip(p pair, present bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if present {
		r.result.Present++
		return
	}
	r.result.Conflicts++
	if len(r.result.First) < sampled {
		r.result.First = append(r.result.First, p.key)
	}
}

// displace copies an object and removes the entry in its way. It returns cause if that may be
// another object of the copy: a bucket can have both a and a/b.
func (r *objectRestore) displace(ctx context.Context, p pair, cause error) error {
	for folder := path.Dir(p.key); folder != "."; folder = path.Dir(folder) {
		if _, err := r.from.Store.Stat(ctx, r.from.Prefix+folder); !errors.Is(err, store.ErrNotFound) {
			return cmp.Or(err, cause)
		}
	}
	_, err := r.copy(ctx, p.source, store.Displace, false)
	return err
}

// abortLeftUploads removes the uploads of killed restores. Those of objects that the copy lacks
// belong to others, and those of failed objects are continued by the next restore.
func (r *objectRestore) abortLeftUploads(ctx context.Context, prefix string) error {
	uploads, err := r.to.Store.Uploads(ctx, r.to.Prefix)
	if err != nil {
		return ctx.Err() // the objects are restored, also without the permission for this
	}
	for _, u := range uploads {
		key := strings.TrimPrefix(u.Key, r.to.Prefix)
		if !strings.HasPrefix(key, prefix) || r.unfinished[u.Key].ID == u.ID {
			continue
		}
		if _, err := r.from.Store.Stat(ctx, r.from.Prefix+key); err == nil {
			_ = r.to.Store.AbortUpload(ctx, u)
		}
	}
	return ctx.Err()
}
