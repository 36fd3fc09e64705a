package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// listing is a run through a directory.
type listing struct {
	*directory
	ctx           context.Context
	prefix, after string
	yield         func(Object, error) bool
	recent        int64  // the time from which entries are Entry.Recent
	attribute     []byte // buffer
	vanished      bool   // a file or folder was deleted during the listing
}

// timeResolution is the longest step of the times of a file system, and the error of its clock.
const timeResolution = 2 * time.Second

// List follows no symbolic links. Unless the directory is a tree, it has only regular files.
func (d *directory) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		l := &listing{directory: d, ctx: ctx, prefix: prefix, after: after, yield: yield, attribute: make([]byte, 4096)}
		l.recent = time.Now().Add(-timeResolution).UnixNano()
		if err := l.run(); err != nil {
			yield(Object{}, d.wrap("list", prefix, err))
		}
	}
}

// run lists the folder of the prefix. It is an error if the root is missing, or if a link or file is in the way.
func (l *listing) run() error {
	start := l.prefix[:strings.LastIndexByte(l.prefix, '/')+1]
	if start != "" && checkKey(strings.TrimSuffix(start, "/")) != "" {
		return nil // no file can have this prefix
	}
	w, err := l.wayTo(start)
	if err != nil {
		return err
	}
	defer w.close()
	if err := w.advance(); err == unix.ENOENT {
		return nil
	} else if err != nil {
		return err
	}
	more, err := l.folder(w.last(), start)
	if err == nil && more && l.vanished {
		return l.checkLeft(l.ctx, start)
	}
	return err
}

// checkLeft returns an error if a folder has no files after some vanished from it: they were probably not deleted, but the
// directory was destroyed or unmounted, and the listing lacks the others.
func (d *directory) checkLeft(ctx context.Context, folder string) error {
	files := *d
	files.tree = nil
	for _, err := range files.List(ctx, folder, "") {
		return err
	}
	return errors.New("it became empty while it was listed")
}

// folder lists an open folder, whose key is empty or ends with "/", and those below it. It reports whether the caller wants
// more objects.
func (l *listing) folder(f folder, key string) (more bool, err error) {
	for last, rest := "", true; rest; {
		var names []string
		names, rest, err = readNames(f, last, namesAtOnce)
		if vanished(err) {
			return l.noteVanished(key), nil
		}
		if err != nil {
			return false, err
		}
		if last == "" { // only now, so that its times cover the changes that the names have missed
			if more, err = l.folderItself(f, key, len(names) == 0); err != nil || !more {
				return false, err
			}
		}
		for _, name := range names {
			if more, err = l.entry(f, name, key+name); err != nil || !more {
				return false, err
			}
			last = name
		}
	}
	return true, nil
}

// folderItself lists a folder as an object of a tree. In Folder, only the empty ones count: the others go with their files.
func (l *listing) folderItself(f folder, key string, empty bool) (more bool, err error) {
	wanted := strings.HasPrefix(key, l.prefix) && (l.after == "" || key > l.after)
	implied := strings.HasPrefix(key, Folder) && (!empty || key == l.prefix)
	if l.tree == nil || !wanted || implied {
		return true, nil
	}
	s, err := statusOf(f.File)
	if err != nil {
		return false, err
	}
	o := object(key, s, parseRecord(attribute(f.File, recordAttribute)))
	o.Entry.Empty, o.Entry.Mounted = empty, s.mounted
	return l.add(o), nil
}

func (l *listing) add(o Object) (more bool) {
	o.Entry.Recent = o.Entry.Changed >= l.recent
	return l.yield(o, nil)
}

// noteVanished notes an entry that was deleted or renamed after its name was read.
func (l *listing) noteVanished(key string) (more bool) {
	l.vanished = true
	if l.tree == nil || strings.HasPrefix(key, Folder) {
		return true
	}
	return l.yield(Object{}, &UnlistedError{key, fmt.Errorf("%s: %q: %w", l.root, key, ErrNotFound)})
}

// vanished reports whether an error means that an entry was deleted, or its folder replaced by a file.
func vanished(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) }

// entry lists a file, or a folder with its files.
func (l *listing) entry(in folder, name, key string) (more bool, err error) {
	if err := l.ctx.Err(); err != nil {
		return false, err
	}
	if l.skips(key) {
		return true, nil
	}
	if strings.HasSuffix(key, "/") {
		more, err = l.subfolder(in, strings.TrimSuffix(name, "/"), key)
	} else {
		more, err = l.file(in, name, key)
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.ENAMETOOLONG) {
		if key == l.prefix+"lost+found/" { // mkfs creates it at the top of a volume, for root only
			return true, nil
		}
		return l.yield(Object{}, &UnlistedError{key, fmt.Errorf("%s: %w", filepath.Join(l.root, key), err)}), nil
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
	if isInternal(key) || l.excludes(key) {
		return true
	}
	containsAfter := below && strings.HasPrefix(l.after, key)
	return l.after != "" && key <= l.after && !containsAfter
}

// excludes reports whether the patterns of a tree leave out an entry whose folder they do not.
func (l *listing) excludes(key string) bool {
	if l.tree == nil || strings.HasPrefix(key, Folder) {
		return false
	}
	relative, inside := strings.CutPrefix(key, string(l.tree.Top))
	return inside && relative != "" && l.tree.Exclude.Match(relative)
}

// subfolder lists a folder with its files.
func (l *listing) subfolder(in folder, name, key string) (more bool, err error) {
	const deepest = 1000 // each level takes a descriptor
	if strings.Count(key, "/") > deepest {
		return false, unix.ENAMETOOLONG
	}
	f, err := in.sub(name)
	if vanished(err) {
		return l.noteVanished(key), nil
	}
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }()
	return l.folder(f, key)
}

// file lists an entry that is no folder.
func (l *listing) file(in folder, name, key string) (more bool, err error) {
	s, err := in.status(name)
	switch {
	case vanished(err), err == nil && s.mode.IsDir():
		return l.noteVanished(key), nil
	case err != nil:
		return false, err
	case s.mode.IsRegular():
		r := recordIn(in, name, l.attribute)
		if l.isInUse(key) && r.describes(s) && !r.hasOwnChangeTime(s) {
			return l.add(l.checkFile(in, name, key, s, r)), nil
		}
		return l.add(object(key, s, r)), nil
	case l.tree == nil:
		return true, nil
	case s.mode.Type() == fs.ModeSymlink:
		o, _ := l.describeLink(key, s) // only its header can be invalid
		o.Header = nil
		if l.isInUse(key) && o.Hashed() {
			target, _, _ := in.readLink(name) // after an error, it counts as changed
			o = l.checkLink(o, target, s)
		}
		return l.add(o), nil
	}
	return l.add(object(key, s, record{})), nil
}

// namesAtOnce is the number of names in a folder that are held in memory. A larger folder is read several times.
const namesAtOnce = 1 << 16

// readNames returns the first names in a folder after the given name, up to half more than atOnce, and whether there are
// more. Those of folders have "/" at the end. They are in the order of the keys: the folder "a" comes after the file
// "a.txt", because "/" is greater than ".".
func readNames(in folder, after string, atOnce int) (names []string, more bool, err error) {
	f, err := in.open(".", os.O_RDONLY)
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
			if inRange {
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
