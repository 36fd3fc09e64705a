package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// directory stores each object as a file. Files are written under a temporary name and renamed, so readers never see
// a partial file. The ETag, the content type and the metadata are extended attributes.
type directory struct {
	root  string   // absolute path
	named []string // see OpenDir
	tree  *Tree    // nil if only regular files are objects
	mu    *sync.Mutex
}

// These are in Folder, but are no objects.
const (
	temporary = Folder + "tmp/"
	uploads   = Folder + "uploads/"
	sidecars  = Folder + "links/"
	lockFile  = Folder + "lock"
)

// isInternal reports whether a key belongs to the directory itself.
func isInternal(key string) bool {
	inside := func(folder string) bool { return strings.HasPrefix(key, folder) }
	inOwnFolder := inside(temporary) || inside(uploads) || inside(sidecars)
	return inOwnFolder || key == lockFile
}

// OpenDir returns the directory as a store. Only the paths of the root and of the named folders, which end with "/", may
// have symbolic links, as far as package safepath allows. New files below a named folder take its owner.
func OpenDir(root string, named ...string) (Store, error) {
	d, err := newDirectory(root, named)
	if err != nil {
		return nil, err
	}
	return d, nil
}

func newDirectory(root string, named []string) (*directory, error) {
	absolute, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", root, err)
	}
	return &directory{root: absolute, named: named, mu: new(sync.Mutex)}, nil
}

func (d *directory) String() string { return d.root }

func (d *directory) IsBucket() bool { return false }

func (d *directory) IsTree() bool { return d.tree != nil }

// checkKey returns the reason why a key cannot be a file, or "".
func checkKey(key string) string {
	const longest = 255 // bytes of a file name
	if strings.IndexByte(key, 0) >= 0 {
		return "it contains a zero byte"
	}
	for name := range strings.SplitSeq(key, "/") {
		switch {
		case name == "":
			return `it begins or ends with "/", contains "//" or is empty`
		case name == "." || name == "..":
			return "it contains the folder " + name
		case len(name) > longest:
			return "it contains a name of more than 255 bytes"
		}
	}
	return ""
}

// checkFileKey returns ErrKey if a key cannot be a file.
func checkFileKey(key string) error {
	if why := checkKey(key); why != "" {
		return fmt.Errorf("%w: %s", ErrKey, why)
	}
	return nil
}

// isFolderKey reports whether a key can be that of a folder in a tree. The root has the empty key.
func (d *directory) isFolderKey(key string) bool {
	if d.tree == nil {
		return false
	}
	path, isFolder := strings.CutSuffix(key, "/")
	return key == "" || isFolder && checkKey(path) == ""
}

// checkKey returns ErrKey if the directory cannot have an object with a key.
func (d *directory) checkKey(key string) error {
	if d.isFolderKey(key) {
		return nil
	}
	return checkFileKey(key)
}

// opened is an object that can be read.
type opened struct {
	Object
	file   *os.File   // nil for a link or folder
	in     *directory // of file
	target string     // of a link
}

func (o opened) Close() error {
	if o.file == nil {
		return nil
	}
	return o.file.Close()
}

// read opens the object at the end of a way. Entries that are no objects count as missing.
func (w *way) read() (opened, error) {
	if !w.complete() {
		return opened{}, fs.ErrNotExist
	}
	if w.name == "" {
		o, err := describe(w.last().File, w.key)
		return opened{Object: o}, err
	}
	s, err := w.last().status(w.name) // merely opening a device can have effects
	switch {
	case err != nil:
		return opened{}, err
	case s.mode.Type() == fs.ModeSymlink && w.tree != nil:
		target, s, err := w.last().readLink(w.name)
		if err != nil {
			return opened{}, err
		}
		o, err := w.describeLink(w.key, s)
		return opened{Object: w.checkLink(o, target, s), target: target}, err
	case !s.mode.IsRegular():
		return opened{}, fs.ErrNotExist
	}
	f, err := w.last().openFile(w.name, os.O_RDONLY)
	if err != nil {
		return opened{}, err
	}
	o, err := w.describeFile(f, w.key)
	if err != nil {
		return opened{}, errors.Join(err, f.Close())
	}
	return opened{Object: o, file: f, in: w.directory}, nil
}

// find is read for an object whose content is not needed.
func (w *way) find() (Object, error) {
	o, err := w.read()
	return o.Object, errors.Join(err, o.Close())
}

// readWithMode opens an object, and adds ModeHeader.
func (d *directory) readWithMode(key string) (opened, error) {
	if err := d.checkKey(key); err != nil {
		return opened{}, err
	}
	w, err := d.walkTo(key)
	if err != nil {
		return opened{}, err
	}
	defer w.close()
	o, err := w.read()
	if err != nil {
		return opened{}, err
	}
	p, err := w.permissionsOf(o)
	if err != nil {
		return opened{}, errors.Join(err, o.Close())
	}
	if o.Header == nil {
		o.Header = map[string]string{}
	}
	o.Header[ModeHeader] = p.String()
	return o, nil
}

func (d *directory) Stat(_ context.Context, key string) (Object, error) {
	o, err := d.readWithMode(key)
	if err != nil {
		return Object{}, d.wrap("read", key, err)
	}
	return o.Object, o.Close()
}

func (d *directory) Open(_ context.Context, key string, r Range) (io.ReadCloser, Object, error) {
	o, err := d.readWithMode(key)
	if err != nil {
		return nil, Object{}, d.wrap("read", key, err)
	}
	if r.ETag != "" && r.ETag != o.ETag {
		size, grown := sizeBefore(r.ETag, o.Object)
		if !r.Growing || !grown {
			_ = o.Close()
			return nil, Object{}, d.wrap("read", key, ErrChanged)
		}
		o.ETag, o.Size = r.ETag, size
	}
	return o.reader(r), o.Object, nil
}

// reader returns a part of the content. Closing it closes the object.
func (o opened) reader(r Range) io.ReadCloser {
	length := o.Size - r.Offset
	if r.Length > 0 {
		length = min(length, r.Length)
	}
	if o.file == nil {
		return io.NopCloser(io.NewSectionReader(strings.NewReader(o.target), r.Offset, length))
	}
	return &reader{section: io.NewSectionReader(o.file, r.Offset, length), file: o.file, in: o.in, begun: o.Object, growing: r.Growing}
}

// sizeBefore returns the size of a file when it had the ETag, and whether it has only grown since.
func sizeBefore(etag string, now Object) (size int64, grown bool) {
	const format = statePrefix + "%d-%d-%d-%d"
	var modified, changed, nowSize int64
	var file, nowFile uint64
	_, err := fmt.Sscanf(etag, format, &size, &modified, &changed, &file)
	_, errNow := fmt.Sscanf(now.ETag, format, &nowSize, &modified, &changed, &nowFile)
	sameFile := err == nil && errNow == nil && file == nowFile
	return size, sameFile && nowSize > size
}

// reader reads a part of a file. Instead of io.EOF it returns ErrChanged if the file changed meanwhile.
type reader struct {
	section *io.SectionReader
	file    *os.File
	in      *directory
	begun   Object
	growing bool // see Range
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.section.Read(p)
	if err != io.EOF {
		return n, err
	}
	now, statErr := r.in.describeFile(r.file, r.begun.Key)
	_, grown := sizeBefore(r.begun.ETag, now)
	unchanged := now.ETag == r.begun.ETag || r.growing && grown
	if statErr != nil || !unchanged {
		return n, fmt.Errorf("%s: %w while it was read", r.begun.Key, ErrChanged)
	}
	return n, io.EOF
}

func (r *reader) Close() error { return r.file.Close() }

func (d *directory) PartSize(_ context.Context, key string) (int64, error) {
	o, err := d.readWithMode(key)
	if err != nil {
		return 0, d.wrap("read", key, err)
	}
	defer func() { _ = o.Close() }()
	text := attribute(o.file, partAttribute)
	if text == nil {
		return 0, nil // it was not uploaded in parts
	}
	size, err := strconv.ParseInt(string(text), 10, 64)
	return size, d.wrap("read", key, err)
}

func (d *directory) Versioned(context.Context) (bool, error) { return false, nil }

// wrap adds the action and its object to an error, and classifies it.
func (d *directory) wrap(action, key string, err error) error {
	if err == nil {
		return nil
	}
	var kind error
	switch {
	case errors.Is(err, ErrNotFound), errors.Is(err, ErrChanged), errors.Is(err, ErrKey):
	case errors.As(err, new(*safepath.LinkError)):
		return fmt.Errorf("%s: %w", d.root, err) // it concerns all keys, and no permission would help
	case errors.Is(err, fs.ErrNotExist):
		kind = ErrNotFound
	case errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.EISDIR): // an entry of another type
		kind = ErrInTheWay
	case errors.Is(err, unix.ENOTEMPTY), errors.Is(err, fs.ErrExist): // the name is taken
		kind = ErrInTheWay
	case errors.Is(err, unix.ENAMETOOLONG), errors.Is(err, unix.EILSEQ):
		kind = ErrKey
	case errors.Is(err, fs.ErrPermission):
		kind = ErrCredentials
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		kind = ErrFull
	case errors.Is(err, unix.EROFS):
		kind = ErrReadOnly
	case errors.Is(err, unix.EXDEV):
		kind = errors.New("another file system is mounted inside the store")
	}
	if kind != nil {
		return fmt.Errorf("%s: %s %q: %w (%w)", d.root, action, key, kind, err)
	}
	return fmt.Errorf("%s: %s %q: %w", d.root, action, key, err)
}
