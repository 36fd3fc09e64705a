package recovery

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// demand adds up the space that a restore needs at least, without writing anything.
type demand struct {
	*restore
	folders  map[string]*space // by path
	spaces   map[uint64]*space // by device number
	linked   map[inode]bool
	replaces bool // a file is in the place of a restored file
}

// space is that of a file system, in bytes.
type space struct {
	path         string
	free, needed int64
	compresses   bool // then the need is unknown
}

// checkSpace returns ErrUnfit if a restore would replace some files, and then run out of space for the others.
func (r *restore) checkSpace(ctx context.Context, p Point) error {
	if !r.Overwrite || r.made {
		return nil
	}
	d := &demand{restore: r, folders: map[string]*space{}, spaces: map[uint64]*space{}, linked: map[inode]bool{}}
	if _, err := r.repository.readPoint(ctx, p, r.Prefix, d); err != nil {
		return err
	}
	for _, s := range d.spaces {
		if d.replaces && !s.compresses && s.needed > s.free {
			return fmt.Errorf("%w: found %d MB free in %s, expected at least %d MB", ErrUnfit, s.free/1e6, s.path, s.needed/1e6+1)
		}
	}
	return nil
}

func (d *demand) lose(file) {}

func (d *demand) enter(f file) bool {
	const zfs = 0x2fc12fc1
	d.folders[f.path] = d.folders[path.Dir(f.path)]
	_ = d.root.with(f.path, func(h handle) error { // it may not exist yet
		var s unix.Statfs_t
		if volume := volumeOf(h); d.spaces[volume] == nil && unix.Fstatfs(h.fd(), &s) == nil && s.Blocks > 0 {
			d.spaces[volume] = &space{path: filepath.Join(d.To, f.path), free: int64(s.Bfree) * s.Bsize, compresses: s.Type == zfs || s.Type == unix.BTRFS_SUPER_MAGIC}
		}
		d.folders[f.path] = d.spaces[volumeOf(h)]
		return nil
	})
	return true
}

func (d *demand) start(f file, blocks []block) sink {
	s := d.folders[path.Dir(f.path)]
	if s == nil || d.linked[f.inode] {
		return nil
	}
	if f.inode.Shared {
		d.linked[f.inode] = true
	}
	var now unix.Stat_t
	err := d.root.in(cmp.Or(d.rename, f.path), func(folder handle, name string) error {
		return unix.Fstatat(folder.fd(), name, &now, unix.AT_SYMLINK_NOFOLLOW)
	})
	if d.replaces = d.replaces || err == nil; err != nil || now.Size != f.size { // otherwise it may be restored already
		s.needed += d.repository.withoutHoles(blocks) - now.Blocks*512
	}
	return nil
}
