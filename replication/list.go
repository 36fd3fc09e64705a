package replication

import (
	"context"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/scloudstack/pharos/backup"
)

// List passes the entries that a request would restore to found. It needs no destination. A depth above 0 limits the levels
// of folders below the prefix. Objects have only a path, a size and a time.
func (d Dataset) List(ctx context.Context, r RestoreRequest, depth int, found func(backup.Entry)) error {
	return d.explain(ctx, r.From, d.method().list(ctx, r, depth, found))
}

func (databaseMethod) list(context.Context, RestoreRequest, int, func(backup.Entry)) error {
	return ErrNoObjects
}

func (m pointMethod) list(ctx context.Context, r RestoreRequest, depth int, found func(backup.Entry)) error {
	stored, err := m.open(ctx, r.From, r.SkipDamaged)
	if err != nil {
		return err
	}
	defer stored.Close()
	point, err := m.chooseUnlessLost(ctx, stored, r)
	if err != nil {
		return err
	}
	return stored.List(ctx, point, m.relative(r.Prefix), depth, found)
}

// relative returns a path as a recovery point has it, or "" for all files. Operators also paste the path at the source.
func (m pointMethod) relative(name string) string {
	if rest, inside := strings.CutPrefix(path.Clean(name)+"/", path.Clean(m.Source.Dir)+"/"); inside && path.IsAbs(name) {
		name = rest
	}
	return path.Clean("/" + name)[1:]
}

func (m objectMethod) list(ctx context.Context, r RestoreRequest, depth int, found func(backup.Entry)) error {
	if !r.At.IsZero() {
		return ErrNoPoints
	}
	if now, err := m.Current(ctx); err == nil { // else no store answers with a direction
		m.Dataset = now
	}
	copied, err := m.openCopy(ctx, r.From)
	if err != nil {
		return err
	}
	empty, folders := true, map[string]bool{}
	for o, err := range copied.List(ctx, r.Prefix) {
		if err != nil {
			return err
		}
		empty = false
		if folder := folderAt(o.Key, r.Prefix, depth); folder == "" {
			found(backup.Entry{Path: o.Key, Size: o.Size, Modified: o.Modified})
		} else if !folders[folder] {
			folders[folder] = true
			found(backup.Entry{Path: folder, Mode: fs.ModeDir})
		}
	}
	return rejectIf(empty, fmt.Errorf("%w in %s%s", ErrEmptyCopy, copied, r.Prefix))
}

// folderAt returns the folder of a key that is depth levels below a prefix, or "" if the key is not deeper.
func folderAt(key, prefix string, depth int) string {
	rest := strings.TrimPrefix(strings.TrimPrefix(key, prefix), "/")
	if parts := strings.SplitN(rest, "/", depth+1); depth > 0 && len(parts) > depth {
		return strings.TrimSuffix(key, "/"+parts[depth])
	}
	return ""
}
