package store

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// listing is a run through a directory.
type listing struct {
	ctx           context.Context
	root          string
	prefix, after string
	yield         func(Object, error) bool
	attribute     []byte // buffer
	vanished      bool   // a file or folder was deleted during the listing
}

// List skips everything but regular files and folders. Symbolic links are not followed.
func (d *directory) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		l := &listing{ctx: ctx, root: d.root, prefix: prefix, after: after, yield: yield, attribute: make([]byte, 4096)}
		start := prefix[:strings.LastIndexByte(prefix, '/')+1]
		if start != "" && checkKey(strings.TrimSuffix(start, "/")) != "" {
			return // no file can have this prefix
		}
		if found, err := d.hasFolder(start); !found {
			if err != nil {
				yield(Object{}, d.wrap("list", prefix, err))
			}
			return
		}
		more, err := l.folder(start)
		if err == nil && more && l.vanished {
			err = d.checkLeft(ctx, start)
		}
		if err != nil {
			yield(Object{}, d.wrap("list", prefix, err))
		}
	}
}

// hasFolder reports whether a folder exists. It is an error if the root is missing, or if a link or file is in the way.
func (d *directory) hasFolder(key string) (bool, error) {
	r, err := os.OpenRoot(d.root)
	if err != nil {
		return false, err
	}
	defer func() { _ = r.Close() }()
	if key != "" {
		if err := d.makeWay(r, key, false); err != nil {
			return false, err
		}
	}
	if _, err = r.Stat(filepath.Clean(key)); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// checkLeft returns an error if a folder has no files after some vanished from it: they were probably not deleted, but the
// directory was destroyed or unmounted, and the listing lacks the others.
func (d *directory) checkLeft(ctx context.Context, folder string) error {
	for _, err := range d.List(ctx, folder, "") {
		return err
	}
	return errors.New("it became empty while it was listed")
}

// folder lists a folder, whose key is empty or ends with "/", and those below it. It reports whether the caller wants
// more objects.
func (l *listing) folder(key string) (more bool, err error) {
	for last, rest := "", true; rest; {
		var names []string
		names, rest, err = readNames(filepath.Join(l.root, key), last, namesAtOnce)
		if vanished(err) {
			l.vanished = true
			return true, nil
		}
		if err != nil {
			return false, err
		}
		for _, name := range names {
			if more, err = l.entry(key + name); err != nil || !more {
				return false, err
			}
			last = name
		}
	}
	return true, nil
}

// vanished reports whether an error means that an entry was deleted, or its folder replaced by a file.
func vanished(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// entry lists a file, or a folder with its files.
func (l *listing) entry(key string) (more bool, err error) {
	if err := l.ctx.Err(); err != nil {
		return false, err
	}
	if l.skips(key) {
		return true, nil
	}
	if strings.HasSuffix(key, "/") {
		more, err = l.folder(key)
	} else {
		more, err = l.file(key)
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ENAMETOOLONG) {
		if key == l.prefix+"lost+found/" { // mkfs creates it at the top of a volume, for root only
			return true, nil
		}
		return l.yield(Object{}, &UnlistedError{key, err}), nil
	}
	return more, err
}

// skips reports whether neither the key nor, if it is a folder, any key below it belongs to the listing.
func (l *listing) skips(key string) bool {
	below := strings.HasSuffix(key, "/")
	inPrefix := strings.HasPrefix(key, l.prefix) || below && strings.HasPrefix(l.prefix, key)
	if !inPrefix || hidden(key, l.prefix) {
		return true
	}
	if key == temporary || key == uploads || key == lockFile { // they are no objects
		return true
	}
	containsAfter := below && strings.HasPrefix(l.after, key)
	return l.after != "" && key <= l.after && !containsAfter
}

func (l *listing) file(key string) (more bool, err error) {
	path := filepath.Join(l.root, key)
	info, err := os.Lstat(path)
	if vanished(err) {
		l.vanished = true
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if !info.Mode().IsRegular() {
		return true, nil
	}
	n, err := unix.Lgetxattr(path, etagAttribute, l.attribute)
	if err != nil {
		n = 0
	}
	return l.yield(object(key, info, l.attribute[:n]), nil), nil
}

// namesAtOnce is the number of names in a folder that are held in memory. A larger folder is read several times.
const namesAtOnce = 1 << 16

// readNames returns the first names in a folder after the given name, up to half more than atOnce, and whether there are
// more. Those of folders have "/" at the end. They are in the order of the keys: the folder "a" comes after the file
// "a.txt", because "/" is greater than ".".
func readNames(path, after string, atOnce int) (names []string, more bool, err error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0) // a FIFO in its place must not block
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = f.Close() }()
	for err == nil {
		var entries []fs.DirEntry
		entries, err = f.ReadDir(1024) // in portions, because entries need more memory than names
		for _, e := range entries {
			name := e.Name()
			if e.IsDir() {
				name += "/"
			}
			inRange := name > after && (!more || name < names[atOnce-1])
			if (e.IsDir() || e.Type().IsRegular()) && inRange {
				names = append(names, name)
			}
		}
		if len(names) > atOnce*3/2 {
			slices.Sort(names)
			clear(names[atOnce:])
			names, more = names[:atOnce], true
		}
	}
	slices.Sort(names)
	if more {
		names = names[:atOnce]
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return names, more, err
}
