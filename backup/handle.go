package backup

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/safepath"
)

// handle refers to a file of any type, without reading or writing it (O_PATH, see open(2)). Unlike a path, it has no limit
// of length, follows no symbolic link, and stays with its file while others rename or replace that.
type handle struct{ *os.File }

// openHandle opens a path that the operator has named. It follows the links that safepath permits.
func openHandle(path string) (handle, error) {
	f, err := safepath.Open(path, unix.O_PATH, 0)
	if err != nil {
		return handle{}, err
	}
	return newHandle(f)
}

// newHandle takes over an open file.
func newHandle(f *os.File) (handle, error) {
	h := handle{f}
	if _, err := os.Stat(h.path()); err != nil {
		h.close()
		return handle{}, errors.New("found no /proc/self/fd: mount /proc")
	}
	return h, nil
}

// openRegular opens a regular file at a relative path in a source, and follows no link in that path.
func openRegular(source, at string) (h handle, err error) {
	if !filepath.IsLocal(at) {
		return handle{}, fs.ErrInvalid
	}
	top, err := openHandle(source)
	if err != nil {
		return handle{}, err
	}
	all := newFolders(top)
	defer all.close()
	err = all.in(at, func(folder handle, name string) (err error) {
		h, err = folder.open(name, unix.O_PATH)
		return err
	})
	if err != nil {
		return handle{}, err
	}
	if info, err := h.Stat(); err != nil || !info.Mode().IsRegular() { // a pipe would block its reader
		h.close()
		return handle{}, cmp.Or(err, bounded.ErrIrregular)
	}
	return h, nil
}

func (h handle) fd() int { return int(h.Fd()) }
func (h handle) close()  { _ = h.Close() }

// path returns a name of the file for system calls that take no handle.
func (h handle) path() string { return "/proc/self/fd/" + strconv.Itoa(h.fd()) }

// open opens an entry of the folder h. New files are private.
func (h handle) open(name string, flags int) (handle, error) {
	for {
		fd, err := unix.Openat(h.fd(), name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
		if err == nil {
			return handle{os.NewFile(uintptr(fd), name)}, nil
		}
		if err != unix.EINTR {
			return handle{}, err
		}
	}
}

// folder opens an entry that must be a folder.
func (h handle) folder(name string) (handle, error) {
	return h.open(name, unix.O_PATH|unix.O_DIRECTORY)
}

// reader opens the file for reading. That works also after the file was deleted.
func (h handle) reader() (*os.File, error) { return os.Open(h.path()) }

// deleted reports whether the file has no name any more.
func (h handle) deleted() bool {
	var s unix.Stat_t
	err := unix.Fstat(h.fd(), &s)
	return err == nil && s.Nlink == 0
}

// has reports false if the folder h certainly has no such entry. With NFS, the handle of a deleted file can't tell.
func (h handle) has(name string) bool {
	return unix.Fstatat(h.fd(), name, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW) != unix.ENOENT
}

// names lists the folder h.
func (h handle) names() ([]string, error) {
	f, err := h.reader()
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return f.Readdirnames(0)
}

// cause removes the path from the error of a handle, because that path means nothing to a user.
func cause(err error) error {
	if e, is := err.(*fs.PathError); is {
		return e.Err
	}
	return err
}

// folders opens the folders below a root, and keeps some open: opening them for each file took a third of a restore.
type folders struct {
	mu   sync.Mutex
	open map[string]*openFolder // by relative path; "." stays
}

type openFolder struct {
	handle
	users int
}

func newFolders(root handle) *folders { return &folders{open: map[string]*openFolder{".": {root, 1}}} }

// with calls use with a folder.
func (c *folders) with(at string, use func(handle) error) error {
	f, err := c.acquire(at)
	if err != nil {
		return err
	}
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		f.users--
	}()
	return use(f.handle)
}

// in calls use with the folder that has a path, and the name in it.
func (c *folders) in(at string, use func(folder handle, name string) error) error {
	return c.with(path.Dir(at), func(folder handle) error { return use(folder, path.Base(at)) })
}

func (c *folders) acquire(at string) (*openFolder, error) {
	const most = 256
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.open) > most {
		c.closeIdle()
	}
	f, err := c.lookUp(at)
	if err == nil {
		f.users++
	}
	return f, err
}

func (c *folders) lookUp(at string) (*openFolder, error) {
	if f := c.open[at]; f != nil {
		return f, nil
	}
	parent, err := c.lookUp(path.Dir(at))
	if err != nil {
		return nil, err
	}
	h, err := parent.folder(path.Base(at))
	if err == nil {
		c.open[at] = &openFolder{handle: h}
	}
	return c.open[at], err
}

func (c *folders) closeIdle() {
	for at, f := range c.open {
		if f.users == 0 {
			f.close()
			delete(c.open, at)
		}
	}
}

// close closes all folders, also the root.
func (c *folders) close() {
	c.open["."].users = 0
	c.closeIdle()
}
