package backup

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// demand adds up the space that a restore needs, without writing anything.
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
	unit         int64 // in which it is allocated
	largest      int64 // of the files that are replaced: each stays until its successor is complete
	compresses   bool  // then the need is unknown
}

// checkSpace returns ErrUnfit if a restore would replace some files, and then run out of space for the others. Otherwise it
// returns the bytes that are spare for files beside those that they replace.
func (r *restore) checkSpace(ctx context.Context, p Point) (spare int64, err error) {
	if spare = math.MaxInt64; !r.Overwrite || r.made {
		return spare, nil
	}
	d := &demand{restore: r, folders: map[string]*space{}, spaces: map[uint64]*space{}, linked: map[inode]bool{}}
	if err := r.repository.readPoint(ctx, p, r.Prefix, d); err != nil {
		return 0, err
	}
	for _, s := range d.spaces {
		if peak := s.needed + s.largest; d.replaces && !s.compresses && peak > s.free {
			return 0, fmt.Errorf("%w: found %d MB free in %s, expected at least %d MB", ErrUnfit, s.free/1e6, s.path, peak/1e6+1)
		}
		if s.largest > 0 {
			spare = min(spare, (s.free-max(s.needed, 0))/2) // others write too
		}
	}
	return spare, nil
}

func (d *demand) lose(file) {}

func (d *demand) enter(f file) bool {
	const zfs = 0x2fc12fc1
	d.folders[f.path] = d.folders[path.Dir(f.path)]
	_ = d.root.with(f.path, func(h handle) error { // it may not exist yet
		var s unix.Statfs_t
		volume := volumeOf(h)
		newVolume := d.spaces[volume] == nil && unix.Fstatfs(h.fd(), &s) == nil
		reportsSize := s.Blocks > 0 && s.Bsize > 0
		if newVolume && reportsSize {
			if os.Geteuid() == 0 { // it may use the reserved blocks
				s.Bavail = s.Bfree
			}
			d.spaces[volume] = &space{path: filepath.Join(d.To, f.path), free: int64(s.Bavail) * s.Bsize, unit: min(s.Bsize, 4096), compresses: s.Type == zfs || s.Type == unix.BTRFS_SUPER_MAGIC}
		}
		d.folders[f.path] = d.spaces[volumeOf(h)]
		return nil
	})
	return true
}

func (d *demand) start(f file, content layout) sink {
	s := d.folders[path.Dir(f.path)]
	if s == nil || d.linked[f.inode] {
		return nil
	}
	if f.inode.Shared {
		d.linked[f.inode] = true
	}
	size := (d.repository.withoutHoles(content) + s.unit - 1) / s.unit * s.unit
	_ = d.root.in(cmp.Or(d.rename, f.path), func(folder handle, name string) error { // it may not exist yet
		var now unix.Stat_t
		h, err := folder.open(name, unix.O_PATH)
		if err != nil {
			return err
		}
		defer h.close()
		err = unix.Fstat(h.fd(), &now)
		used := now.Blocks * 512
		mayBeSame := now.Size == f.size && now.Nlink == 1 && now.Mode&unix.S_IFMT == unix.S_IFREG
		// A file with the right content needs no space. Reading it takes long, so that is left out
		// while the space is ample.
		spaceMatters := size > used+1<<20 || size > (s.free-s.needed)/2
		if mayBeSame && spaceMatters && d.repository.holds(d.ctx, h, content) {
			size = 0
			return nil
		}
		d.replaces, s.largest, size = true, max(s.largest, min(used, size)), size-used
		return err
	})
	s.needed += size
	return nil
}
