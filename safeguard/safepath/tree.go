package safepath

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// entry is a file of any type that walkTree has found.
type entry struct {
	stat   unix.Stat_t
	folder int // the descriptor of the entry if it is a folder; otherwise -1
}

// walkTree calls visit for an open file and all below it, for a folder before it is read. It follows
// no link. It continues after errors, and returns the first. at names the file in errors.
func walkTree(ctx context.Context, file int, at string, visit func(entry)) error {
	top := entry{folder: -1}
	if err := unix.Fstat(file, &top.stat); err != nil {
		return pathError("stat", at, err)
	}
	if top.stat.Mode&unix.S_IFMT != unix.S_IFDIR {
		visit(top)
		return nil
	}
	top.folder = file
	visit(top)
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
func walkEntry(ctx context.Context, folder int, name, at string, visit func(entry)) error {
	found := entry{folder: -1}
	if err := unix.Fstatat(folder, name, &found.stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return pathError("stat", at, err)
	}
	if found.stat.Mode&unix.S_IFMT != unix.S_IFDIR {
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
func Measure(ctx context.Context, top *os.File) (files, bytes int64, err error) {
	err = walkTree(ctx, int(top.Fd()), top.Name(), func(e entry) {
		if e.stat.Mode&unix.S_IFMT == unix.S_IFREG {
			files++
			bytes += e.stat.Size
		}
	})
	return files, bytes, err
}

// Size returns the size that Measure finds at a path. It is 0 if the path ends with a link.
func Size(ctx context.Context, path string) (int64, error) {
	top, err := Open(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return 0, err
	}
	defer top.Close()
	_, bytes, err := Measure(ctx, top)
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
	_ = walkEntry(context.Background(), int(parent.Fd()), name, path, func(e entry) {
		if e.folder >= 0 {
			_ = unix.Chmod(procPath(e.folder), 0o700) // the removal reports the errors
		}
	})
	err = os.RemoveAll(pinned)
	if failed, is := errors.AsType[*fs.PathError](err); is {
		failed.Path = strings.Replace(failed.Path, Name(parent), filepath.Dir(path), 1)
	}
	return err
}
