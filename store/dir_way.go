package store

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// An application can replace any entry of its folder by a link at any moment. So a directory uses
// paths only to open its root and its named folders. It opens all else name by name, without
// following a link, and then works relative to those descriptors.

// folder is an open folder. Its descriptor has the flag O_PATH, which needs no permission to read it.
type folder struct{ *os.File }

func (f folder) fd() int { return int(f.Fd()) }

// open opens an entry. It fails with ELOOP or ENOTDIR for a link. New files are private.
func (f folder) open(name string, flag int) (*os.File, error) {
	for {
		fd, err := unix.Openat(f.fd(), name, flag|unix.O_NOFOLLOW|unix.O_CLOEXEC, uint32(privateFile.mode))
		if err == nil {
			return os.NewFile(uintptr(fd), name), nil
		}
		if err != unix.EINTR {
			return nil, err
		}
	}
}

// openFile opens a regular file. Anything else counts as missing.
func (f folder) openFile(name string, flag int) (*os.File, error) {
	file, err := f.open(name, flag|unix.O_NONBLOCK|unix.O_NOCTTY) // a FIFO must not block
	if err == unix.ELOOP || err == unix.ENXIO {
		return nil, fs.ErrNotExist
	}
	if err != nil {
		return nil, err
	}
	if s, err := statusOf(file); err != nil || !s.mode.IsRegular() {
		return nil, errors.Join(fs.ErrNotExist, err, file.Close())
	}
	return file, nil
}

// sub opens a subfolder.
func (f folder) sub(name string) (folder, error) {
	file, err := f.open(name, unix.O_PATH|unix.O_DIRECTORY)
	return folder{file}, err
}

// sync writes the names in the folder to the disk.
func (f folder) sync() error {
	file, err := f.open(".", os.O_RDONLY)
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}

// names returns the names of all entries. It is for the small folders in Folder.
func (f folder) names() ([]string, error) {
	file, err := f.open(".", os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	return file.Readdirnames(0)
}

// remove removes a file, a link or an empty folder.
func (f folder) remove(name string) error {
	err := unix.Unlinkat(f.fd(), name, 0)
	if err == unix.EISDIR {
		return unix.Unlinkat(f.fd(), name, unix.AT_REMOVEDIR)
	}
	return err
}

// removeWithFiles removes a subfolder that has no folders. A missing one is no error.
func (f folder) removeWithFiles(name string) error {
	sub, err := f.sub(name)
	if err == unix.ENOENT {
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	names, _ := sub.names() // the removal of the folder fails then
	for _, file := range names {
		_ = sub.remove(file)
	}
	if err := f.remove(name); err != unix.ENOENT {
		return err
	}
	return nil
}

// status is the result of statx(2). Its times are nanoseconds since 1970.
type status struct {
	mode                    fs.FileMode
	user, group             int
	size                    int64
	inode                   uint64
	links                   uint32
	modified, changed, born int64
	mounted                 bool // see Entry.Mounted
}

// status returns that of an entry. It follows no link.
func (f folder) status(name string) (status, error) {
	return statx(f.fd(), name, unix.AT_SYMLINK_NOFOLLOW)
}

func statusOf(f *os.File) (status, error) { return statx(int(f.Fd()), "", unix.AT_EMPTY_PATH) }

var entryTypes = map[uint16]fs.FileMode{
	unix.S_IFDIR: fs.ModeDir, unix.S_IFLNK: fs.ModeSymlink, unix.S_IFSOCK: fs.ModeSocket,
	unix.S_IFIFO: fs.ModeNamedPipe, unix.S_IFBLK: fs.ModeDevice, unix.S_IFCHR: fs.ModeDevice,
}

func statx(fd int, name string, flags int) (status, error) {
	var x unix.Statx_t
	var err error = unix.EINTR
	for err == unix.EINTR {
		err = unix.Statx(fd, name, flags, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &x)
	}
	s := status{
		mode: fs.FileMode(x.Mode).Perm() | entryTypes[x.Mode&unix.S_IFMT], user: int(x.Uid), group: int(x.Gid),
		size: int64(x.Size), inode: x.Ino, links: x.Nlink,
		modified: nanoseconds(x.Mtime), changed: nanoseconds(x.Ctime), born: nanoseconds(x.Mtime),
		mounted: x.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0,
	}
	if x.Mode&unix.S_ISGID != 0 {
		s.mode |= fs.ModeSetgid
	}
	if x.Mode&unix.S_ISVTX != 0 {
		s.mode |= fs.ModeSticky
	}
	if x.Mask&unix.STATX_BTIME != 0 && x.Btime.Sec != 0 {
		s.born = nanoseconds(x.Btime)
	}
	return s, err
}

// nanoseconds limits a time to the years 1678 to 2262.
func nanoseconds(t unix.StatxTimestamp) int64 {
	const limit = math.MaxInt64/1_000_000_000 - 1
	return min(max(t.Sec, -limit), limit)*1e9 + int64(t.Nsec)
}

// way has the open folders from the root of a directory to an entry, as far as they exist.
type way struct {
	*directory
	key     string
	names   []string // of the folders in the key
	name    string   // the rest of the key; empty if it is that of a folder
	folders []folder // the root, and then the first of names
}

// wayTo opens the root, and no further folder yet. The caller must close the way.
func (d *directory) wayTo(key string) (*way, error) {
	root, err := safepath.OpenFolder(d.root)
	if err != nil {
		return nil, err
	}
	names := strings.Split(key, "/")
	last := len(names) - 1
	return &way{directory: d, key: key, names: names[:last], name: names[last], folders: []folder{{root}}}, nil
}

// walkTo is wayTo with all folders of the key. The error is fs.ErrNotExist if one is missing or no folder.
func (d *directory) walkTo(key string) (*way, error) {
	w, err := d.wayTo(key)
	if err != nil {
		return nil, err
	}
	if err = w.advance(); err == nil {
		return w, nil
	}
	w.close()
	if errors.Is(err, ErrInTheWay) {
		return nil, fs.ErrNotExist
	}
	return nil, err
}

// makeWayTo is walkTo for the folders in Folder. It creates the missing ones, which are private.
func (d *directory) makeWayTo(key string) (*way, error) {
	w, err := d.wayTo(key)
	if err != nil {
		return nil, err
	}
	if err := w.makeFolders(nil, ownOwner); err != nil {
		w.close()
		return nil, err
	}
	return w, nil
}

func (w *way) close() {
	for _, f := range w.folders {
		_ = f.Close() // nothing is written through them
	}
}

// last returns the innermost open folder.
func (w *way) last() folder { return w.folders[len(w.folders)-1] }

// complete reports whether all folders of the key are open.
func (w *way) complete() bool { return len(w.folders) > len(w.names) }

// next returns the name of the first folder that is not open.
func (w *way) next() string { return w.names[len(w.folders)-1] }

// keyOf returns the key of the folder with an index in folders. That of the root is empty.
func (w *way) keyOf(i int) string {
	if i == 0 {
		return ""
	}
	return strings.Join(w.names[:i], "/") + "/"
}

// advance opens the remaining folders. It stops with ENOENT at a missing one, and with ErrInTheWay at a file or link.
func (w *way) advance() error {
	for !w.complete() {
		next, err := w.last().sub(w.next())
		if err == unix.ENOTDIR {
			next, err = w.followNamed(w.keyOf(len(w.folders)))
		}
		if err != nil {
			return err
		}
		w.folders = append(w.folders, next)
	}
	return nil
}

// followNamed opens a folder that may be a link. Only those in the path of a named folder may.
func (d *directory) followNamed(key string) (folder, error) {
	if d.leadsToNamed(key) {
		f, err := safepath.OpenFolder(filepath.Join(d.root, key))
		if !errors.Is(err, unix.ENOTDIR) && !errors.Is(err, unix.ENOENT) {
			return folder{f}, err
		}
	}
	return folder{}, inTheWay(strings.TrimSuffix(key, "/"))
}

// leadsToNamed reports whether a folder is the root, a named folder, or above one.
func (d *directory) leadsToNamed(key string) bool {
	return key == "" || slices.ContainsFunc(d.named, func(named string) bool { return strings.HasPrefix(named, key) })
}

func inTheWay(key string) error { return fmt.Errorf("%w: remove %q", ErrInTheWay, key) }

// change carries out a change of the innermost open folder. A tree can have read-only folders. If
// this process owns such a folder, it lifts that for the moment.
func (w *way) change(do func(folder) error) error {
	f := w.last()
	err := do(f)
	if !errors.Is(err, unix.EACCES) || w.tree == nil || w.leadsToNamed(w.keyOf(len(w.folders)-1)) {
		return err
	}
	s, statErr := statusOf(f.File)
	if statErr != nil || os.Chmod(safepath.Name(f.File), s.mode|0o700) != nil {
		return err
	}
	err = do(f)
	return errors.Join(err, os.Chmod(safepath.Name(f.File), s.mode))
}
