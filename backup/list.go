package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"
)

// Entry describes a file, folder or other entry of a recovery point.
type Entry struct {
	Path        string // relative to the source
	Mode        fs.FileMode
	Size        int64  // of a regular file
	Target      string // of a symbolic link
	Modified    time.Time
	User, Group int
}

// List passes the entry at a path to found, and the entries below it, a folder before its entries. The path "" is the
// source. A depth above 0 limits the levels below the path. After a damaged folder, List continues with the others.
func (r *Repository) List(ctx context.Context, p Point, path string, depth int, found func(Entry)) error {
	var lost []string
	var walk func(f file, level int) error
	walk = func(f file, level int) error {
		if f.path != "." {
			found(Entry{f.path, f.mode, f.size, f.link, f.modified, f.user, f.group})
		}
		if !f.mode.IsDir() || depth > 0 && level == depth {
			return ctx.Err()
		}
		files, err := r.list(ctx, &f)
		if errors.Is(err, ErrDamaged) {
			lost, err = append(lost, f.path), nil
		}
		for i := 0; i < len(files) && err == nil; i++ {
			err = walk(files[i], level+1)
		}
		return err
	}
	top, err := r.find(ctx, p, path)
	if err == fs.ErrNotExist { // a damaged list can wrap that error
		err = fmt.Errorf("%s: %w", path, ErrNoEntry)
	}
	if err == nil {
		err = walk(top, 0)
	}
	if err == nil && lost != nil {
		err = fmt.Errorf("%w: the folders %s", ErrDamaged, strings.Join(lost, ", "))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.name(), err)
	}
	return nil
}
