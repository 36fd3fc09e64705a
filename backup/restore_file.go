package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Partial ends the name of a file with the readable parts of a damaged file.
const Partial = ".pharos-partial"

// A file is written under a temporary name, so that it replaces another file only when it is complete.
const temporaryPrefix, temporarySuffix = ".pharos-restore-", ".tmp"

func temporaryName() string { return temporaryPrefix + rand.Text() + temporarySuffix }

func isTemporary(name string) bool {
	return strings.HasPrefix(name, temporaryPrefix) && strings.HasSuffix(name, temporarySuffix)
}

// removeTemporaries removes the files that a killed restore has left in a folder.
func removeTemporaries(folder handle) {
	names, _ := folder.names()
	for _, name := range names {
		if isTemporary(name) {
			_ = unix.Unlinkat(folder.fd(), name, 0)
		}
	}
}

var errFolder = errors.New("a folder with files is in the way: move it elsewhere")

// start implements receiver.
func (r *restore) start(f file, content layout) sink {
	f.path = cmp.Or(r.rename, f.path)
	f.attributes = r.owners.apply(f.attributes)
	var next *newFile
	err := r.root.in(f.path, func(folder handle, name string) error {
		source := r.links.source(f, folder)
		present, err := r.makeRoom(folder, f, content, source != nil && source.path != "")
		switch {
		case err != nil:
		case source != nil && source.path != "":
			r.links.later = append(r.links.later, hardLink{f.path, source})
		case present:
			r.record(func(s *Restored) { s.Present++ })
			source.take(f.path, true)
		default:
			source.take(f.path, false)
			next = &newFile{restore: r, file: f, source: source}
		}
		return err
	})
	if err != nil {
		r.fail(f.path, err)
	}
	if next == nil {
		r.progress.Done(f.contents())
		return nil
	}
	return next
}

// makeRoom examines the entry that has the place of f. If that has the right content, it gets the attributes of f and is
// present, unless f becomes a hard link anyway. Without an error, f may take the place.
func (r *restore) makeRoom(folder handle, f file, content layout, link bool) (present bool, err error) {
	h, err := folder.open(f.name(), unix.O_PATH)
	if err == unix.ENOENT {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer h.close()
	now, err := h.describe()
	if r.machine { // its files have no owner
		f.user, f.group = now.user, now.group
	}
	sameTypeAndSize := now.mode.Type() == f.mode.Type() && now.size == f.size
	sameTarget := now.link == f.link && now.device == f.device
	looksSame := err == nil && sameTypeAndSize && sameTarget
	// A file with other names, perhaps outside of the destination, must not be changed in place.
	changesOtherNames := now.inode.Shared && !now.equal(f.attributes)
	replacedAnyway := r.Overwrite && (now.inode.Shared || link)
	reusable := looksSame && !changesOtherNames && !replacedAnyway
	same := reusable && r.repository.holds(r.ctx, h, content)
	switch {
	case same && !link && !r.Overwrite && !now.sameAccess(f.without(r.Without)):
		return false, errConflict // its rights may have been narrowed since
	case same && !link && !now.equal(f.attributes):
		r.setAttributes(h, f)
	case same:
	case !r.Overwrite:
		return false, errConflict
	case now.mode.IsDir():
		if err := unix.Unlinkat(folder.fd(), f.name(), unix.AT_REMOVEDIR); err == unix.ENOTEMPTY || err == unix.EEXIST {
			return false, errFolder
		} else if err != nil {
			return false, err
		}
	}
	return same, nil
}

// newFile is a file that is being restored.
type newFile struct {
	*restore
	file
	source *linkSource // nil if the file has one name

	mu        sync.Mutex // guards the fields below
	temporary string     // its name once it is made
	out       handle     // if it is open
	written   int64      // the end of its data
	err       error
}

// write implements sink.
func (n *newFile) write(offset int64, data []byte) {
	const most = 256 // the blocks of many files can arrive mixed
	n.progress.Done(0, int64(len(data)))
	if isZero(data) {
		return // it stays a hole
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.openTemporary()
	if n.err == nil {
		_, n.err = n.out.WriteAt(data, offset)
		n.written = max(n.written, offset+int64(len(data)))
	}
	if n.err != nil {
		n.discard() // other files may need its space
	} else if n.held.Load() > most {
		n.closeTemporary()
	}
}

// skip implements sink.
func (n *newFile) skip(zeros int64) { n.progress.Done(0, zeros) }

func isZero(data []byte) bool {
	return len(data) == 0 || data[0] == 0 && bytes.Count(data, data[:1]) == len(data)
}

// hasZeros reports whether a range of a file has only zeros. It skips holes.
func hasZeros(ctx context.Context, f *os.File, from, to int64) bool {
	buffer := buffers.Get().(*[blockSize]byte)
	defer buffers.Put(buffer)
	for ; from < to; from += blockSize {
		next, err := f.Seek(from, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) || next >= to {
			break
		}
		from = max(from, next)
		data := buffer[:min(blockSize, to-from)]
		if _, err := f.ReadAt(data, from); err != nil || !isZero(data) || ctx.Err() != nil {
			return false
		}
	}
	return true
}

// openTemporary opens the file under its temporary name, unless it is open or has failed.
func (n *newFile) openTemporary() {
	if n.out.File != nil || n.err != nil {
		return
	}
	n.err = n.root.in(n.path, func(folder handle, _ string) (err error) {
		if n.temporary == "" {
			n.temporary = temporaryName()
			n.out, err = n.create(folder, n.temporary)
		} else {
			n.out, err = folder.open(n.temporary, unix.O_WRONLY|unix.O_NONBLOCK)
		}
		return err
	})
	if n.err == nil {
		n.held.Add(1)
	}
}

func (n *newFile) closeTemporary() {
	if n.out.File != nil {
		n.err, n.out = cmp.Or(n.err, n.out.Close()), handle{}
		n.held.Add(-1)
	}
}

// create makes a private entry with the type of f.
func (f file) create(folder handle, name string) (h handle, err error) {
	switch f.mode.Type() {
	case 0:
		return folder.open(name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL)
	case fs.ModeSymlink:
		err = unix.Symlinkat(f.link, folder.fd(), name)
	case fs.ModeNamedPipe:
		err = unix.Mknodat(folder.fd(), name, unix.S_IFIFO|0o600, 0)
	case fs.ModeDevice:
		err = unix.Mknodat(folder.fd(), name, unix.S_IFBLK|0o600, int(f.device))
	default:
		err = unix.Mknodat(folder.fd(), name, unix.S_IFCHR|0o600, int(f.device))
	}
	if err != nil {
		return h, err
	}
	return folder.open(name, unix.O_PATH)
}

// finish implements sink. A complete file gets its attributes and its name.
func (n *newFile) finish(damaged bool) {
	if n.mode.IsRegular() {
		n.progress.Done(1, 0)
	}
	n.openTemporary()
	if n.err == nil && n.written < n.size {
		n.err = n.out.Truncate(n.size) // it ends with a hole
	}
	if n.err == nil && !damaged {
		n.setAttributes(n.out, n.file)
	}
	n.closeTemporary()
	if n.err == nil {
		n.err = n.root.in(n.path, func(folder handle, name string) error {
			if !damaged {
				return n.place(folder, n.temporary, name)
			}
			name = name[:min(len(name), unix.NAME_MAX-len(Partial))] + Partial
			_ = unix.Renameat(folder.fd(), n.temporary, folder.fd(), name)
			return ErrDamaged
		})
	}
	if n.err != nil {
		n.discard()
		n.fail(n.path, n.err)
	} else if n.source != nil {
		n.source.restored = true
	}
}

// discard implements sink.
func (n *newFile) discard() {
	n.closeTemporary()
	if n.temporary != "" {
		_ = n.root.in(n.path, func(folder handle, _ string) error { return unix.Unlinkat(folder.fd(), n.temporary, 0) })
		n.temporary = ""
	}
}

// place gives a temporary file its name, and counts it. Without Overwrite, it keeps a file that has appeared there meanwhile.
func (r *restore) place(folder handle, temporary, name string) error {
	var err error = unix.EINVAL // also of file systems without the flag
	if !r.Overwrite {
		err = unix.Renameat2(folder.fd(), temporary, folder.fd(), name, unix.RENAME_NOREPLACE)
	}
	switch err {
	case unix.EEXIST:
		return errConflict
	case unix.EINVAL, unix.ENOSYS:
		err = unix.Renameat(folder.fd(), temporary, folder.fd(), name)
	}
	if err == nil {
		r.record(func(s *Restored) { s.Files++ })
	}
	return err
}
