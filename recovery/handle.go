package recovery

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// handle refers to a file of any type, without reading or writing it (O_PATH, see open(2)). Unlike a path, it has no limit
// of length, follows no symbolic link, and stays with its file while others rename or replace that.
type handle struct{ *os.File }

// openHandle follows links, because the operator has named the path.
func openHandle(path string) (handle, error) {
	f, err := os.OpenFile(path, unix.O_PATH, 0)
	if err != nil {
		return handle{}, err
	}
	h := handle{f}
	if _, err := os.Stat(h.path()); err != nil {
		h.close()
		return handle{}, errors.New("found no /proc/self/fd: mount /proc")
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

// folder opens a folder at a relative path, which can be ".".
func (h handle) folder(path string) (handle, error) {
	name, rest, more := strings.Cut(path, "/")
	next, err := h.open(name, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil || !more {
		return next, err
	}
	defer next.close()
	return next.folder(rest)
}

// reader opens the file for reading. That works also after the file was deleted.
func (h handle) reader() (*os.File, error) { return os.Open(h.path()) }

// deleted reports whether the file has no name any more.
func (h handle) deleted() bool {
	var s unix.Stat_t
	err := unix.Fstat(h.fd(), &s)
	return err == nil && s.Nlink == 0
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
