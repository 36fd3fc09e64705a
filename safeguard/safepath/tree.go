package safepath

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// entry is a file of any type that walkTree has found.
type entry struct {
	path   string
	stat   unix.Stat_t
	folder int // the descriptor of the entry if it is a folder; otherwise -1
}

func (e entry) is(kind uint32) bool { return e.stat.Mode&unix.S_IFMT == kind }

// A visitor is called for each entry, and reports whether a folder must be read.
type visitor func(entry) (read bool)

// walkTree calls visit for an open file, whose path is at, and all below it. It follows no link.
// It continues after errors, and returns the first.
func walkTree(ctx context.Context, file int, at string, visit visitor) error {
	top := entry{path: at, folder: -1}
	if err := unix.Fstat(file, &top.stat); err != nil {
		return pathError("stat", at, err)
	}
	if !top.is(unix.S_IFDIR) {
		visit(top)
		return nil
	}
	top.folder = file
	if !visit(top) {
		return nil
	}
	names, first := namesIn(file, at)
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return err
		}
		first = cmp.Or(first, walkEntry(ctx, file, name, path.Join(at, name), visit))
	}
	return first
}

// walkEntry is walkTree for a name in a folder. It opens only folders, because most entries are files.
func walkEntry(ctx context.Context, folder int, name, at string, visit visitor) error {
	found := entry{path: at, folder: -1}
	if err := unix.Fstatat(folder, name, &found.stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return pathError("stat", at, err)
	}
	if !found.is(unix.S_IFDIR) {
		visit(found)
		return nil
	}
	file, err := openEntry(folder, name)
	if err != nil {
		return pathError("open", at, err)
	}
	defer closeFD(file)
	return walkTree(ctx, file, at, visit)
}

func namesIn(folder int, at string) ([]string, error) {
	fd, err := openAt(folder, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, pathError("open", at, err)
	}
	f := os.NewFile(uintptr(fd), at)
	defer f.Close()
	return f.Readdirnames(0)
}

// Measure returns the number and the size of the regular files in an open tree, which may be one
// file. It follows no link. With an error, the result lacks the parts that can't be read.
// excludes may be nil. It gets paths relative to top, which end with "/" for folders.
func Measure(ctx context.Context, top *os.File, excludes func(path string) bool) (files, bytes int64, err error) {
	err = walkTree(ctx, int(top.Fd()), ".", func(e entry) bool {
		if e.is(unix.S_IFDIR) {
			return excludes == nil || e.path == "." || !excludes(e.path+"/")
		}
		if e.is(unix.S_IFREG) && (excludes == nil || !excludes(e.path)) {
			files++
			bytes += e.stat.Size
		}
		return false
	})
	if err != nil {
		err = fmt.Errorf("%s: %w", top.Name(), err)
	}
	return files, bytes, err
}

// Find returns the paths of all symbolic links in an open tree, and of the files that selects accepts, relative to top.
// Its other arguments and its error are like those of Measure, but excludes must not be nil.
func Find(ctx context.Context, top *os.File, excludes, selects func(path string) bool) (links, files []string, err error) {
	err = walkTree(ctx, int(top.Fd()), ".", func(e entry) bool {
		if e.is(unix.S_IFLNK) && !excludes(e.path) {
			links = append(links, e.path)
		}
		if e.is(unix.S_IFREG) && selects(e.path) && !excludes(e.path) {
			files = append(files, e.path)
		}
		return e.is(unix.S_IFDIR) && (e.path == "." || !excludes(e.path+"/"))
	})
	return links, files, err
}

// CheckTree returns the error of Check for the first refused link in a folder or below it, or nil.
// It serves programs that follow all links, and can't see a link that appears later.
func CheckTree(ctx context.Context, path string) error {
	top, err := OpenFolder(path)
	if err != nil {
		return Refusal(err)
	}
	defer top.Close()
	var refused error
	_ = walkTree(ctx, int(top.Fd()), path, func(e entry) bool { // the program reports the other errors
		if refused == nil && e.is(unix.S_IFLNK) {
			refused = Check(e.path)
		}
		return refused == nil
	})
	return refused
}

// Size returns the size that Measure finds at a path. It is 0 if the path ends with a link.
func Size(ctx context.Context, path string) (int64, error) {
	top, err := Open(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return 0, err
	}
	defer top.Close()
	_, bytes, err := Measure(ctx, top, nil)
	return bytes, err
}

// RemoveAll removes a tree, also if it has folders that their owner may not change. It removes links,
// and not their targets. The path may be missing.
func RemoveAll(path string) error {
	path = filepath.Clean(path)
	parent, err := OpenFolder(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.Close()
	name := filepath.Base(path)
	pinned := Name(parent) + "/" + name // os.RemoveAll follows no link in this name or below it
	if os.RemoveAll(pinned) == nil {
		return nil
	}
	_ = walkEntry(context.Background(), int(parent.Fd()), name, path, func(e entry) bool {
		if e.folder >= 0 {
			_ = unix.Chmod(procPath(e.folder), 0o700) // the removal reports the errors
		}
		return true
	})
	err = os.RemoveAll(pinned)
	if failed, is := errors.AsType[*fs.PathError](err); is {
		failed.Path = strings.Replace(failed.Path, Name(parent), filepath.Dir(path), 1)
	}
	return err
}
