package replication

import (
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// Restored is the result of a restore.
type Restored struct {
	Objects   int      `json:"objects"`          // of the copy that was restored
	Copied    int      `json:"copied"`           //
	Bytes     int64    `json:"bytes"`            // of the copied objects
	Present   int      `json:"present"`          // were there already
	Conflicts int      `json:"conflicts"`        // exist with another content and were not overwritten
	First     []string `json:"first,omitempty"`  // keys of some conflicts
	Failed    *Failed  `json:"failed,omitempty"` // nil if all were copied
}

// restoring is the folder of the markers of restores that have not finished. See duringRestore.
const restoring = store.Folder + "restoring/"

// restoreMarker returns the key of a restore's marker: the folder that is restored, and a name that is different for each
// copy and prefix. So parallel restores have their own markers, and a restore that is started again uses the same one.
func restoreMarker(copied, to Place, prefix string) string {
	folder := prefix[:strings.LastIndexByte(prefix, '/')+1]
	return restoring + to.Prefix + folder + fmt.Sprintf("%x", md5.Sum([]byte(copied.String()+prefix)))
}

// Restore copies the objects of a copy whose keys begin with prefix back to a place. Objects that are there already are
// skipped, so an interrupted restore continues. Objects with another content are kept unless overwrite is set.
func Restore(ctx context.Context, copied, to Place, prefix string, overwrite bool, progress *Progress) (Restored, error) {
	var result Restored
	r := &run{copier: newCopier(copied, to, false, newLimiter(0), progress), failed: map[string]attempt{}}
	r.restores = true
	marker, err := to.Store.Put(ctx, store.Write{Key: restoreMarker(copied, to, prefix), Body: strings.NewReader("")})
	if err != nil {
		return result, err
	}
	r.plain = marker.ETag == fmt.Sprintf("%x", md5.Sum(nil)) // then the objects need no record of the ETag that they had
	list := func(ctx context.Context) iter.Seq2[pair, error] {
		return func(yield func(pair, error) bool) {
			for p, err := range r.pairs(ctx, prefix) {
				if err == nil && p.extra() {
					continue
				}
				if err == nil {
					result.Objects++
					progress.find(p.source, p.missing())
				}
				if !yield(p, err) || err != nil {
					return
				}
			}
		}
	}
	if err := r.each(ctx, list, func(ctx context.Context, p pair) error { return r.restore(ctx, p, overwrite, &result) }); err != nil {
		return result, err
	}
	slices.Sort(result.First)
	if err := cmp.Or(r.retry(ctx, false), r.failure()); err != nil {
		errors.As(err, &result.Failed)
		return result, err
	}
	if err := to.Store.Sync(ctx); err != nil {
		return result, err
	}
	return result, to.Store.Delete(ctx, marker.Key, marker.ETag)
}

func (r *run) restore(ctx context.Context, p pair, overwrite bool, result *Restored) error {
	if !p.missing() {
		d, err := r.compare(ctx, p)
		if err == nil && d == different && p.source.Size == p.target.Size && !p.target.Hashed() {
			d, err = r.compareContents(ctx, p) // a file system without extended attributes
		}
		if err != nil {
			return err
		}
		r.mu.Lock()
		if d != different {
			result.Present++
		} else if !overwrite {
			if result.Conflicts++; len(result.First) < sampled {
				result.First = append(result.First, p.key)
			}
		}
		r.mu.Unlock()
		if d != different || !overwrite {
			r.progress.DoneObjects.Add(1)
			return nil
		}
		r.progress.Bytes.Add(p.source.Size)
	}
	r.mu.Lock()
	result.Copied++
	result.Bytes += p.source.Size
	r.mu.Unlock()
	return r.try(ctx, p, r.copying(p))
}
