package safepath

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// Open is os.OpenFile for a path that other users may influence. With unix.O_PATH, it needs no
// permission for the file itself. The error has a *LinkError if a link was refused.
func Open(path string, flag int, perm fs.FileMode) (*os.File, error) {
	fd, err := openWithoutLinks(path, flag, perm)
	if err != nil && err != unix.ENOENT { // it has a link, or the kernel or the sandbox lacks openat2
		fd, err = openWithLinks(path, flag, perm)
	}
	if err == unix.EEXIST && flag&os.O_EXCL == 0 { // another process has just created it
		fd, err = openWithLinks(path, flag, perm)
	}
	if err != nil {
		return nil, pathError("open", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

// openWithoutLinks opens the usual path with one call.
func openWithoutLinks(path string, flag int, perm fs.FileMode) (int, error) {
	how := unix.OpenHow{Flags: uint64(flag | unix.O_CLOEXEC), Resolve: unix.RESOLVE_NO_SYMLINKS}
	if flag&os.O_CREATE != 0 {
		how.Mode = uint64(perm.Perm())
	}
	return unix.Openat2(unix.AT_FDCWD, path, &how)
}

func openWithLinks(path string, flag int, perm fs.FileMode) (int, error) {
	// As in open(2), these flags apply to a link at the end of the path, and not to its target.
	exclusive := flag&(os.O_CREATE|os.O_EXCL) == os.O_CREATE|os.O_EXCL
	w := walk{keepsLast: exclusive || flag&unix.O_NOFOLLOW != 0}
	end, err := w.resolve(path)
	if err != nil {
		return -1, err
	}
	defer end.close()
	if end.file < 0 || w.keepsLast {
		// Only the folder was checked, so a file that has appeared meanwhile must not be opened.
		if flag&os.O_CREATE == 0 && !w.keepsLast {
			return -1, unix.ENOENT
		}
		if !w.keepsLast {
			flag |= os.O_EXCL
		}
		return openAt(end.folder, end.name, flag|unix.O_NOFOLLOW, perm)
	}
	// The name may belong to another file by now. The descriptor has the file that was checked.
	return openAt(unix.AT_FDCWD, procPath(end.file), flag&^os.O_CREATE, 0)
}

// OpenFolder opens a folder for calls relative to it. It needs no permission to read the folder.
func OpenFolder(path string) (*os.File, error) {
	return Open(path, unix.O_PATH|unix.O_DIRECTORY, 0)
}

// Resolve returns an absolute path without links. Its last parts may be missing, also behind a link.
// The result serves records and comparisons: open it through this package too.
func Resolve(path string) (string, error) {
	end, err := (&walk{foresees: true}).resolve(path)
	if err != nil {
		return "", pathError("resolve", path, err)
	}
	defer end.close()
	if end.folder < 0 { // a file that was named by its descriptor
		return realPath(end.file), nil
	}
	return filepath.Join(realPath(end.folder), end.name), nil
}

// OpenRoot is os.OpenRoot for a path that other users may influence. The result follows links that
// stay inside of it, and its name ends with a slash.
func OpenRoot(path string) (*os.Root, error) {
	checked, err := OpenFolder(path)
	if err != nil {
		return nil, err
	}
	defer checked.Close()
	// Only this call gives the root a name that means something in errors.
	// The slash keeps it from opening a pipe or a device that is there by now.
	root, err := os.OpenRoot(path + "/")
	if err != nil {
		return nil, err
	}
	if !isRootOf(root, checked) {
		_ = root.Close() // nothing was written
		return os.OpenRoot(Name(checked) + "/")
	}
	return root, nil
}

// isRootOf reports whether a root is a folder in the same mount. Another mount can have other mounts below it.
func isRootOf(root *os.Root, folder *os.File) bool {
	top, err := root.Open(".")
	if err != nil {
		return false
	}
	defer top.Close()
	const wanted = unix.STATX_INO | unix.STATX_MNT_ID
	var a, b unix.Statx_t
	err = errors.Join(
		unix.Statx(int(top.Fd()), "", unix.AT_EMPTY_PATH, wanted, &a),
		unix.Statx(int(folder.Fd()), "", unix.AT_EMPTY_PATH, wanted, &b),
	)
	known := err == nil && a.Mask&b.Mask&wanted == wanted
	sameDevice := a.Dev_major == b.Dev_major && a.Dev_minor == b.Dev_minor
	sameFile := sameDevice && a.Ino == b.Ino
	sameMount := a.Mnt_id == b.Mnt_id
	return known && sameFile && sameMount
}

// MkdirAll creates the missing folders of a path with a mode, and opens the last like OpenFolder.
func MkdirAll(path string, perm fs.FileMode) (*os.File, error) {
	end, err := (&walk{creates: true, perm: perm}).resolve(path)
	if err != nil {
		return nil, pathError("mkdir", path, err)
	}
	defer end.close()
	// This fails unless it is a folder, and needs no permission to enter it.
	fd, err := openAt(unix.AT_FDCWD, procPath(end.file), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, pathError("mkdir", path, err)
	}
	return os.NewFile(uintptr(fd), path), nil
}

// Rename moves an entry within its file system. It renames a link, and not its target.
func Rename(from, to string) error {
	source, err := OpenFolder(filepath.Dir(from))
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := OpenFolder(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer target.Close()
	if err := unix.Renameat(int(source.Fd()), filepath.Base(from), int(target.Fd()), filepath.Base(to)); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

// Stat is os.Stat for a path that other users may influence.
func Stat(path string) (fs.FileInfo, error) {
	f, err := Open(path, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

// Check returns the *LinkError of a path, or nil. The path may be missing or unreadable.
// It serves reports: the path can change before it is used.
func Check(path string) error {
	_, err := Stat(path)
	return Refusal(err)
}

// Refusal returns the *LinkError in an error, or nil.
func Refusal(err error) error {
	if refused, is := errors.AsType[*LinkError](err); is {
		return refused
	}
	return nil
}

// Name returns a path that leads this process to an open file, whatever happens to its former path.
// It is valid until the file is closed.
func Name(f *os.File) string { return procPath(int(f.Fd())) }

// RealPath returns the present path of an open file, which has no links.
func RealPath(f *os.File) string { return realPath(int(f.Fd())) }

func procPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

func realPath(fd int) string {
	path, _ := os.Readlink(procPath(fd)) // it fails only without /proc
	return path
}

// pathError adds the path to an error of the kernel. A LinkError names its own.
func pathError(action, path string, err error) error {
	if _, refused := err.(*LinkError); refused {
		return err
	}
	return &fs.PathError{Op: action, Path: path, Err: err}
}

func openAt(folder int, name string, flag int, perm fs.FileMode) (int, error) {
	for {
		fd, err := unix.Openat(folder, name, flag|unix.O_CLOEXEC, uint32(perm.Perm()))
		if err != unix.EINTR {
			return fd, err
		}
	}
}

func closeFD(fd int) {
	if fd >= 0 {
		_ = unix.Close(fd) // nothing was written
	}
}
