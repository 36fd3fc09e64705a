package replication

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/safepath"
	"github.com/scloudstack/pharos/store"
)

func (m objectMethod) restore(ctx context.Context, r RestoreRequest, p *meter.Progress) (Restored, error) {
	if err := cmp.Or(rejectIf(!r.Base.IsZero(), ErrNoDatabase), r.checkTo(), rejectIf(!r.At.IsZero(), ErrNoPoints)); err != nil {
		return Restored{}, err
	}
	if now, err := m.Current(ctx); err == nil { // else no store answers with a direction
		m.Dataset = now
	}
	copied, destination, err := m.restorePlaces(ctx, r)
	if err != nil {
		return Restored{}, err
	}
	result, err := objects.Restore(ctx, copied, destination, r.Prefix, r.Overwrite, p)
	if err != nil && result.Failed == nil {
		return Restored{}, &IncompleteError{err}
	}
	if r.checkPath() == nil {
		store.RemoveFolder(r.To)
	}
	if result.Objects == 0 && result.Failed == nil {
		return Restored{}, fmt.Errorf("%w in %s%s", ErrEmptyCopy, copied, r.Prefix)
	}
	result.To = destination.String()
	return Restored{Objects: &result}, nil
}

// restorePlaces opens the copy to read and the destination. Without From, the copy is the first target, or the source if
// that target is the destination: it is the former source after 'reverse'.
func (d Dataset) restorePlaces(ctx context.Context, r RestoreRequest) (copied, destination objects.Place, err error) {
	copied, err = d.openCopy(ctx, r.From)
	if err == nil {
		destination, err = d.openDestination(r.Stores, r.To)
	}
	defaultCopy := r.From == "" && d.asOf.IsZero()
	if err == nil && defaultCopy && copied.String() == destination.String() {
		copied, err = d.Open(d.Source)
	}
	return copied, destination, err
}

// openCopy opens the dataset in a store, by default in the first target.
func (d Dataset) openCopy(ctx context.Context, from string) (objects.Place, error) {
	if from != "" && from == d.Source.Name {
		return d.read(ctx, d.Source)
	}
	l, err := d.Target(from)
	if err != nil {
		return objects.Place{}, err
	}
	return d.read(ctx, l)
}

// openDestination opens STORE/FOLDER if the store is configured, else a directory, which it creates. A directory inside a
// store is opened as a folder of it, because the jobs look there for restores that have not finished.
func (d Dataset) openDestination(stores map[string]Settings, to string) (objects.Place, error) {
	d.Exclude = nil // a restore must see all files that are in its way
	name, folder, _ := strings.Cut(to, "/")
	if settings, there := stores[name]; there {
		if folder != "" {
			folder = strings.TrimSuffix(folder, "/") + "/"
		}
		return d.Open(Location{Name: name, Settings: settings, Prefix: folder})
	}
	made, err := backup.MakeDestination(to)
	if err != nil {
		return objects.Place{}, err
	}
	defer made.Close()
	path := safepath.RealPath(made)
	locations := d.Stores()
	for name, settings := range stores {
		locations = append(locations, Location{Name: name, Settings: settings})
	}
	for _, l := range locations {
		if folder, inside := folderIn(l.Dir, path); inside && l.client == nil {
			l.Prefix = folder
			return d.Open(l)
		}
	}
	return d.Open(Location{Name: to, Dir: to})
}

// folderIn returns the part of an absolute path below root, with "/" at the end, or "" for root itself. It also recognizes
// root under the path of a bind mount.
func folderIn(root, path string) (folder string, inside bool) {
	top, err := safepath.Stat(root)
	if err != nil {
		return "", false // a bucket, or a directory of another host
	}
	for {
		if info, err := safepath.Stat(path); err == nil && os.SameFile(info, top) {
			return folder, true
		}
		if path == filepath.Dir(path) {
			return "", false
		}
		folder = filepath.Base(path) + "/" + folder
		path = filepath.Dir(path)
	}
}

// ReadCopy reads and verifies all objects of the store at a site: see objects.Read.
func (d Dataset) ReadCopy(ctx context.Context, site, dir string, room int64, p *meter.Progress) (objects.ReadResult, error) {
	from, err := d.openCopy(ctx, d.StoreAt(site))
	if err != nil {
		return objects.ReadResult{}, err
	}
	return objects.Read(ctx, from, dir, room, p)
}
