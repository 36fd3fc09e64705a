package replication

import (
	"cmp"
	"context"
	"crypto/md5"
	"errors"
	"fmt"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/store"
)

// RestoredObjects is the result of a restore of objects.
type RestoredObjects struct {
	Objects   int      `json:"objects"` // of the copy that was restored
	Copied    int      `json:"copied"`
	Bytes     int64    `json:"bytes"`            // of the copied objects
	Present   int      `json:"present"`          // were there already
	Conflicts int      `json:"conflicts"`        // exist with another content and were not overwritten
	First     []string `json:"first,omitempty"`  // keys of some conflicts
	Failed    *Failed  `json:"failed,omitempty"` // nil if all were copied
	To        string   `json:"-"`                // the folder that was written to
}

func (m objectMethod) restore(ctx context.Context, r RestoreRequest, p *Progress) (Restored, error) {
	if err := cmp.Or(rejectIf(!r.Base.IsZero(), ErrNoDatabase), r.checkTo(), rejectIf(!r.At.IsZero(), ErrNoPoints)); err != nil {
		return Restored{}, err
	}
	if now, err := m.Current(ctx); err == nil { // else no store answers with a direction
		m.Dataset = now
	}
	copied, destination, err := m.restorePlaces(r)
	if err != nil {
		return Restored{}, err
	}
	result, err := restoreObjects(ctx, copied, destination, r.Prefix, r.Overwrite, p)
	if err != nil {
		return Restored{}, &IncompleteError{err}
	}
	if result.Objects == 0 {
		return Restored{}, fmt.Errorf("%w in %s%s", ErrEmptyCopy, copied, r.Prefix)
	}
	result.To = destination.String()
	return Restored{Objects: &result}, nil
}

// restorePlaces opens the copy to read and the destination. Without From, the copy is the first target, or the source if
// that target is the destination: it is the former source after 'reverse'.
func (d Dataset) restorePlaces(r RestoreRequest) (copied, destination Place, err error) {
	copied, err = d.openCopy(r.From)
	if err == nil {
		destination, err = d.openDestination(r.Stores, r.To)
	}
	if err == nil && r.From == "" && copied.String() == destination.String() {
		copied, err = d.Source.Open()
	}
	return copied, destination, err
}

// openCopy opens the dataset in a store, by default in the first target.
func (d Dataset) openCopy(from string) (Place, error) {
	if from != "" && from == d.Source.Name {
		return d.Source.Open()
	}
	l, err := d.Target(from)
	if err != nil {
		return Place{}, err
	}
	return l.Open()
}

// openDestination opens STORE/FOLDER if the store is configured, else a directory, which it creates. A directory inside a
// store is opened as a folder of it, because the jobs look there for restores that have not finished.
func (d Dataset) openDestination(stores map[string]Settings, to string) (Place, error) {
	name, folder, _ := strings.Cut(to, "/")
	if settings, there := stores[name]; there {
		if folder != "" {
			folder = strings.TrimSuffix(folder, "/") + "/"
		}
		return Location{Name: name, Settings: settings, Prefix: folder}.Open()
	}
	if err := recovery.MakeDestination(to); err != nil {
		return Place{}, err
	}
	path, err := filepath.Abs(to)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return Place{}, err
	}
	locations := d.Stores()
	for name, settings := range stores {
		locations = append(locations, Location{Name: name, Settings: settings})
	}
	for _, l := range locations {
		if folder, inside := folderIn(l.Dir, path); inside && l.client == nil {
			l.Prefix = folder
			return l.Open()
		}
	}
	return Location{Name: to, Settings: Settings{Dir: to}}.Open()
}

// folderIn returns the part of an absolute path below root, with "/" at the end, or "" for root itself. It also recognizes
// root under the path of a bind mount.
func folderIn(root, path string) (folder string, inside bool) {
	top, err := os.Stat(root)
	if err != nil {
		return "", false // a bucket, or a directory of another host
	}
	for {
		if info, err := os.Stat(path); err == nil && os.SameFile(info, top) {
			return folder, true
		}
		if path == "/" {
			return "", false
		}
		folder = filepath.Base(path) + "/" + folder
		path = filepath.Dir(path)
	}
}

// restoring is the folder of the markers of restores that have not finished. See duringRestore.
const restoring = store.Folder + "restoring/"

// restoreMarker returns the key of a restore's marker: the folder that is restored, and a name that is different for each
// copy and prefix. So parallel restores have their own markers, and a restore that is started again uses the same marker.
func restoreMarker(copied, to Place, prefix string) string {
	folder := prefix[:strings.LastIndexByte(prefix, '/')+1]
	return restoring + to.Prefix + folder + fmt.Sprintf("%x", md5.Sum([]byte(copied.String()+prefix)))
}

// restoreObjects copies the objects of a copy whose keys begin with prefix back to a place. Objects that are there already are
// skipped, so an interrupted restore continues. Objects with another content are kept unless overwrite is set.
func restoreObjects(ctx context.Context, copied, to Place, prefix string, overwrite bool, progress *Progress) (RestoredObjects, error) {
	var result RestoredObjects
	r := &objectRun{copier: newCopier(copied, to, false, newLimiter(0), progress), failed: map[string]attempt{}}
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

func (r *objectRun) restore(ctx context.Context, p pair, overwrite bool, result *RestoredObjects) error {
	if !p.missing() {
		d, err := r.compare(ctx, p)
		mayBeEqual := p.source.Size == p.target.Size && !p.target.Hashed() // a file system without extended attributes
		if err == nil && d == different && mayBeEqual {
			d, err = r.compareContents(ctx, p)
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
