package backup

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// hardLinks are the files of a restore that have several names. The first name gets the content, and the others are linked
// to it at the end.
type hardLinks struct {
	sources map[linkKey]*linkSource
	later   []hardLink
}

// linkKey is equal for the names of one file.
type linkKey struct {
	volume, number uint64 // at the source
	content        string // the number of a deleted file can be used again during a backup
	destination    uint64 // links can't cross file systems
}

type linkSource struct {
	path     string // empty until a name is restored
	restored bool
}

type hardLink struct {
	path string
	to   *linkSource
}

// source returns the first name of a file that goes into a folder, or nil if the file has one name.
func (l *hardLinks) source(f file, folder handle) *linkSource {
	if !f.inode.Shared {
		return nil
	}
	if l.sources == nil {
		l.sources = map[linkKey]*linkSource{}
	}
	key := linkKey{f.inode.Volume, f.inode.Number, fmt.Sprint(f.id, f.mode, f.user, f.group), volumeOf(folder)}
	if l.sources[key] == nil {
		l.sources[key] = new(linkSource)
	}
	return l.sources[key]
}

// take makes a path the first name, if there are several.
func (s *linkSource) take(path string, restored bool) {
	if s != nil {
		s.path, s.restored = path, restored
	}
}

func (r *restore) makeLinks() {
	for _, l := range r.links.later {
		err := r.root.in(l.to.path, func(from handle, first string) error {
			if !l.to.restored {
				return fmt.Errorf("it is a hard link to %q, which is not restored", l.to.path)
			}
			return r.root.in(l.path, func(folder handle, name string) error { return r.makeLink(from, first, folder, name) })
		})
		if err != nil {
			r.fail(l.path, err)
		}
	}
}

// makeLink gives a file another name. makeRoom has checked that a file with this name may be replaced.
func (r *restore) makeLink(from handle, first string, folder handle, name string) error {
	source, _ := os.Lstat(from.path() + "/" + first)
	if now, err := os.Lstat(folder.path() + "/" + name); err == nil && os.SameFile(source, now) {
		r.record(func(s *Restored) { s.Present++ })
		return nil
	}
	temporary := temporaryName()
	err := unix.Linkat(from.fd(), first, folder.fd(), temporary, 0)
	if err == nil {
		err = unix.Renameat(folder.fd(), temporary, folder.fd(), name)
	}
	if err != nil {
		_ = unix.Unlinkat(folder.fd(), temporary, 0)
		return err
	}
	r.record(func(s *Restored) { s.Files++ })
	return nil
}
