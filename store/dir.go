package store

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// directory stores each object as a file. Files are written under a temporary name and renamed, so readers never see
// a partial file. The ETag, the content type and the metadata are extended attributes.
type directory struct {
	root  string   // absolute path
	named []string // see OpenDir
	mu    sync.Mutex
}

// The extended attributes of a file that Pharos wrote.
const (
	etagAttribute   = "user.pharos.etag" // ETag, size and modification time when it was written
	headerAttribute = "user.pharos.header"
	partAttribute   = "user.pharos.part" // size of the first part of a multipart upload
)

// statePrefix begins the ETag of a file that another program wrote or changed. The rest is its size and times.
const statePrefix = "~"

const (
	temporary = Folder + "tmp/"
	uploads   = Folder + "uploads/"
	lockFile  = Folder + "lock"
)

// OpenDir returns the directory as a store. It follows no symbolic links, except in the paths of the
// named folders, which end with "/": an operator has chosen those. New files below such a folder take its owner.
func OpenDir(root string, named ...string) (Store, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", root, err)
	}
	return &directory{root: root, named: named}, nil
}

func (d *directory) String() string { return d.root }

func (d *directory) IsBucket() bool { return false }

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

// open opens the root. All files are reached through it, so that no key and no symbolic link leads out of it.
func (d *directory) open(action, key string) (*os.Root, error) {
	if why := checkKey(key); why != "" {
		return nil, fmt.Errorf("%s: %s %q: %w: %s", d.root, action, key, ErrKey, why)
	}
	r, err := os.OpenRoot(d.root)
	return r, d.wrap(action, key, err)
}

func (d *directory) Stat(_ context.Context, key string) (Object, error) {
	f, o, err := d.readWithMode("read", key)
	if err != nil {
		return Object{}, err
	}
	return o, f.Close()
}

// read opens a regular file.
func (d *directory) read(action, key string) (*os.File, Object, error) {
	r, err := d.open(action, key)
	if err != nil {
		return nil, Object{}, err
	}
	defer func() { _ = r.Close() }()
	if d.obstacle(key) != "" {
		return nil, Object{}, d.wrap(action, key, fs.ErrNotExist)
	}
	f, err := r.OpenFile(key, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO must not block
	if err != nil {
		return nil, Object{}, d.wrap(action, key, err)
	}
	o, err := describe(f, key)
	if err != nil {
		_ = f.Close()
		return nil, Object{}, d.wrap(action, key, err)
	}
	return f, o, nil
}

// describe returns the object in an open file, with its header.
func describe(f *os.File, key string) (Object, error) {
	info, err := f.Stat()
	if err != nil {
		return Object{}, err
	}
	if !info.Mode().IsRegular() {
		return Object{}, fs.ErrNotExist
	}
	o := object(key, info, attribute(f, etagAttribute))
	if header := attribute(f, headerAttribute); len(header) > 0 {
		if err := json.Unmarshal(header, &o.Header); err != nil {
			return o, fmt.Errorf("extended attribute %s: %w", headerAttribute, err)
		}
	}
	return o, nil
}

// attribute returns the value of an extended attribute, or nil if the file has none.
func attribute(f *os.File, name string) []byte {
	size, err := unix.Fgetxattr(int(f.Fd()), name, nil)
	if err != nil || size == 0 {
		return nil
	}
	value := make([]byte, size)
	if size, err = unix.Fgetxattr(int(f.Fd()), name, value); err != nil {
		return nil
	}
	return value[:size]
}

// object returns the description of a file. recorded is its etagAttribute, which is valid only if the file has not
// changed since.
func object(key string, info fs.FileInfo, recorded []byte) Object {
	o := Object{Key: key, Size: info.Size(), Modified: info.ModTime()}
	if etag, state, ok := strings.Cut(string(recorded), " "); ok && state == stateOf(info) {
		o.ETag = etag
		return o
	}
	stat := info.Sys().(*syscall.Stat_t)
	changed := time.Unix(stat.Ctim.Unix())
	if changed.After(o.Modified) { // the content may have changed although the modification time was reset
		o.Modified = changed
	}
	o.ETag = fmt.Sprintf("%s%s-%d-%d", statePrefix, strings.ReplaceAll(stateOf(info), " ", "-"), changed.UnixNano(), stat.Ino)
	return o
}

func stateOf(info fs.FileInfo) string {
	return fmt.Sprintf("%d %d", info.Size(), info.ModTime().UnixNano())
}

func (d *directory) Open(_ context.Context, key string, r Range) (io.ReadCloser, Object, error) {
	f, o, err := d.readWithMode("read", key)
	if err != nil {
		return nil, Object{}, err
	}
	if r.ETag != "" && r.ETag != o.ETag {
		size, grown := sizeBefore(r.ETag, o)
		if !r.Growing || !grown {
			_ = f.Close()
			return nil, Object{}, d.wrap("read", key, ErrChanged)
		}
		o.ETag, o.Size = r.ETag, size
	}
	length := o.Size - r.Offset
	if r.Length > 0 {
		length = min(length, r.Length)
	}
	return &reader{section: io.NewSectionReader(f, r.Offset, length), file: f, begun: o, growing: r.Growing}, o, nil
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
	begun   Object
	growing bool // see Range
}

func (r *reader) Read(p []byte) (int, error) {
	n, err := r.section.Read(p)
	if err != io.EOF {
		return n, err
	}
	now, statErr := describe(r.file, r.begun.Key)
	_, grown := sizeBefore(r.begun.ETag, now)
	unchanged := now.ETag == r.begun.ETag || r.growing && grown
	if statErr != nil || !unchanged {
		return n, fmt.Errorf("%s: %w while it was read", r.begun.Key, ErrChanged)
	}
	return n, io.EOF
}

func (r *reader) Close() error { return r.file.Close() }

func (d *directory) Put(_ context.Context, w Write) (o Object, err error) {
	r, err := d.open("write", w.Key)
	if err != nil {
		return Object{}, err
	}
	defer func() { _ = r.Close() }()
	f, name, err := createTemporary(r)
	if err != nil {
		return Object{}, d.wrap("write", w.Key, err)
	}
	defer func() {
		_ = f.Close()
		if err != nil {
			_ = r.Remove(name)
		}
	}()
	sum := md5.New()
	n, err := io.Copy(f, io.TeeReader(w.Body, sum))
	if err == nil && n != w.Size {
		err = fmt.Errorf("received %d bytes, expected %d", n, w.Size)
	}
	if got := sum.Sum(nil); err == nil && w.MD5 != nil && string(got) != string(w.MD5) {
		err = fmt.Errorf("the content has the MD5 %x, expected %x", got, w.MD5)
	}
	if err != nil {
		return Object{}, d.wrap("write", w.Key, err)
	}
	o, err = d.publish(r, file{File: f, name: name, etag: hex.EncodeToString(sum.Sum(nil)), header: w.Header}, w.Key, w.If)
	return o, d.wrap("write", w.Key, err)
}

// create creates a private file and its folders.
func create(r *os.Root, name string) (f *os.File, err error) {
	err = inFolder(r, name, func() error {
		f, err = r.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, privateFile.mode)
		return err
	})
	return f, err
}

// inFolder calls write, and once more if the folder of the name had to be created. New folders are private.
func inFolder(r *os.Root, name string, write func() error) error {
	err := write()
	if errors.Is(err, fs.ErrNotExist) {
		if err = makeFolders(r, name, nil, ownOwner); err == nil {
			err = write()
		}
	}
	return err
}

// file is a complete file under its temporary name.
type file struct {
	*os.File
	name     string
	etag     string
	header   map[string]string
	partSize int64 // 0 if it was not uploaded in parts
}

// setAttributes stores the description of an object with its file.
func (f file) setAttributes() error {
	info, err := f.Stat()
	if err == nil && time.Since(info.ModTime()).Abs() > time.Second { // the server of a network file system has its own clock
		now := unix.NsecToTimeval(time.Now().UnixNano())
		_ = unix.Futimes(int(f.Fd()), []unix.Timeval{now, now}) // some servers don't allow it
		info, err = f.Stat()
	}
	if err != nil {
		return err
	}
	attributes := map[string][]byte{etagAttribute: []byte(f.etag + " " + stateOf(info))}
	header := maps.Clone(f.header)
	if delete(header, ModeHeader); len(header) > 0 { // the file itself has the mode
		if attributes[headerAttribute], err = json.Marshal(header); err != nil {
			return err
		}
	}
	if f.partSize > 0 {
		attributes[partAttribute] = strconv.AppendInt(nil, f.partSize, 10)
	}
	for name, value := range attributes {
		err := unix.Fsetxattr(int(f.Fd()), name, value, 0)
		if err != nil && !errors.Is(err, unix.ENOTSUP) { // without attributes the file looks like a file of another program
			return fmt.Errorf("extended attribute %s: %w", name, err)
		}
	}
	return nil
}

// publish gives a complete file its attributes and its final name, under the condition of Write.If.
func (d *directory) publish(r *os.Root, f file, key, condition string) (Object, error) {
	if err := f.setAttributes(); err != nil {
		return Object{}, err
	}
	unlock, err := d.lock(r)
	if err != nil {
		return Object{}, err
	}
	defer unlock()
	if err := d.holds(key, condition); err != nil {
		return Object{}, err
	}
	if err := d.makeWay(r, key, condition == Displace); err != nil {
		return Object{}, err
	}
	if err := d.rename(r, f, key); err != nil {
		return Object{}, err
	}
	return describe(f.File, key)
}

// lock excludes other writers of this directory, also those of other processes.
func (d *directory) lock(r *os.Root) (unlock func(), err error) {
	d.mu.Lock()
	var f *os.File
	err = inFolder(r, lockFile, func() error {
		f, err = r.OpenFile(lockFile, os.O_RDWR|os.O_CREATE, privateFile.mode)
		return err
	})
	if err == nil {
		if err = unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
			_ = f.Close()
		}
	}
	if err != nil {
		d.mu.Unlock()
		return nil, fmt.Errorf("lock: %w", err)
	}
	return func() {
		_ = f.Close() // unlocks
		d.mu.Unlock()
	}, nil
}

// holds returns ErrChanged unless the condition of a write is met.
func (d *directory) holds(key, condition string) error {
	if condition == "" {
		return nil
	}
	f, now, err := d.read("read", key)
	if err == nil {
		_ = f.Close()
	}
	switch {
	case errors.Is(err, ErrNotFound) && (condition == Absent || condition == Displace):
		return nil
	case errors.Is(err, ErrNotFound), err == nil && now.ETag != condition:
		return ErrChanged
	}
	return err
}

// Copy makes a hard link, because this package replaces files and never changes them. The content of a file that another
// program wrote is copied: that program may change it, and a link would change its ctime and so its ETag. New folders are
// private, because the mode of the file may rely on the folders that it had.
func (d *directory) Copy(ctx context.Context, from Object, to string) error {
	f, o, err := d.readWithMode("copy", from.Key)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if o.ETag != from.ETag {
		return d.wrap("copy", from.Key, ErrChanged)
	}
	r, err := d.open("copy", to)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	if !o.Hashed() {
		if err := makeFolders(r, to, nil, ownOwner); err != nil {
			return d.wrap("copy", from.Key, err)
		}
		_, err := d.Put(ctx, Write{Key: to, Body: f, Size: o.Size, Header: o.Header})
		return err
	}
	unlock, err := d.lock(r)
	if err != nil {
		return d.wrap("copy", from.Key, err)
	}
	defer unlock()
	err = inFolder(r, to, func() error { return r.Link(from.Key, to) })
	if errors.Is(err, fs.ErrExist) {
		if err = r.Remove(to); err == nil {
			err = r.Link(from.Key, to)
		}
	}
	return d.wrap("copy", from.Key, err)
}

func (d *directory) Delete(_ context.Context, key, etag string) error {
	r, err := d.open("delete", key)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	unlock, err := d.lock(r)
	if err != nil {
		return d.wrap("delete", key, err)
	}
	defer unlock()
	f, now, err := d.read("delete", key)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	_ = f.Close()
	if now.ETag != etag {
		return d.wrap("delete", key, ErrChanged)
	}
	if err := r.Remove(key); err != nil {
		return d.wrap("delete", key, err)
	}
	stays := append([]string{"./", Folder}, d.named...) // a top folder has the owner for later copies
	for dir := path.Dir(key); !slices.Contains(stays, dir+"/") && r.Remove(dir) == nil; dir = path.Dir(dir) {
	}
	return nil
}

func (d *directory) PartSize(_ context.Context, key string) (int64, error) {
	f, _, err := d.read("read", key)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }()
	text := make([]byte, 20)
	n, err := unix.Fgetxattr(int(f.Fd()), partAttribute, text)
	if err != nil {
		return 0, nil // it was not uploaded in parts
	}
	size, err := strconv.ParseInt(string(text[:n]), 10, 64)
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
	case errors.Is(err, fs.ErrNotExist):
		kind = ErrNotFound
	case errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.EISDIR), errors.Is(err, unix.ENOTEMPTY), errors.Is(err, fs.ErrExist):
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
