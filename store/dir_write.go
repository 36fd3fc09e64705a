package store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

func (d *directory) Put(_ context.Context, w Write) (Object, error) {
	o, err := d.put(w)
	return o, d.wrap("write", w.Key, err)
}

func (d *directory) put(w Write) (o Object, err error) {
	entry, _ := d.entryIn(w.Header)
	if entry.Mode.IsDir() {
		return d.putFolder(w, entry)
	}
	if err := checkFileKey(w.Key); err != nil {
		return Object{}, err
	}
	if w.KeepsContent {
		return d.update(w, entry)
	}
	in, err := d.makeWayTo(temporary)
	if err != nil {
		return Object{}, err
	}
	defer in.close()
	f, err := createTemporary(in.last())
	if err != nil {
		return Object{}, err
	}
	defer func() {
		_ = f.Close()
		if err != nil {
			_ = f.folder.remove(f.name)
		}
	}()
	etag, err := receive(f.File, w)
	if err == nil {
		err = d.seal(&f, etag, w.Header)
	}
	switch {
	case err != nil:
		return Object{}, err
	case w.If == Aside:
		return d.setAside(f, w.Key)
	}
	return d.publish(f, w.Key, w.If)
}

// entryIn returns the attributes that a write gives its object, and whether it has any. Only a tree takes them.
func (d *directory) entryIn(header map[string]string) (Entry, bool) {
	if d.tree == nil {
		return Entry{}, false
	}
	return parseEntry(header)
}

// receive writes the body to a file, and returns its ETag.
func receive(f *os.File, w Write) (etag string, err error) {
	sum := md5.New()
	n, err := copySparse(f, 0, io.TeeReader(w.Body, sum))
	found := sum.Sum(nil)
	switch {
	case err != nil:
		return "", err
	case n != w.Size:
		return "", fmt.Errorf("received %d bytes, expected %d", n, w.Size)
	case w.MD5 != nil && !bytes.Equal(found, w.MD5):
		return "", fmt.Errorf("the content has the MD5 %x, expected %x", found, w.MD5)
	}
	return hex.EncodeToString(found), nil
}

// file is a file under its temporary name.
type file struct {
	*os.File
	folder folder
	name   string

	// seal sets these.
	header map[string]string
	entry  Entry // zero if the write has none
	record record
}

// seal gives a complete file its time and its header, makes its record, and writes it to the disk.
func (d *directory) seal(f *file, etag string, header map[string]string) error {
	now := time.Now()
	entry, hasEntry := d.entryIn(header)
	s, err := statusOf(f.File)
	if err != nil {
		return err
	}
	otherClock := now.Sub(time.Unix(0, s.modified)).Abs() > time.Second // that of the server of a network file system
	switch {
	case hasEntry:
		err = setTime(f.File, entry.Modified)
	case otherClock:
		_ = setTime(f.File, now.UnixNano()) // some servers don't allow it
	}
	if err == nil && (hasEntry || otherClock) {
		s, err = statusOf(f.File)
	}
	if err != nil {
		return err
	}
	f.header, f.entry = header, entry
	f.record = record{etag: etag, size: s.size, modified: s.modified, former: s.modified}
	if hasEntry {
		f.record.written = now.UnixNano()
		f.record.wanted = entry.Mode.Perm()
	}
	if err := setHeader(f.File, header); err != nil {
		return err
	}
	// A name can reach the disk long before the content. After a loss of power, the empty file
	// would look like a write of the application. No lock is held here, so writers share their waits.
	return f.Sync()
}

// publish gives a sealed file its folders, its owner, its mode and its key, under the condition of Write.If.
func (d *directory) publish(f file, key, condition string) (Object, error) {
	w, unlock, err := d.lockWayTo(key)
	if err != nil {
		return Object{}, err
	}
	defer unlock()
	if err := w.holds(condition); err != nil {
		return Object{}, err
	}
	if err := w.clear(condition == Displace); err != nil {
		return Object{}, err
	}
	o, err := w.owner()
	if err != nil {
		return Object{}, err
	}
	wanted := o.translate(wantedPermissions(key, f.header))
	if err := w.makeFolders(wanted.folders, o); err != nil {
		return Object{}, err
	}
	if condition == Unheld {
		release, err := w.last().tryLock(unix.LOCK_EX)
		if err != nil {
			return Object{}, err
		}
		defer release()
	}
	if f.entry.IsLink() {
		return w.placeLink(f, o)
	}
	if err := w.placeFile(f, wanted, o); err != nil {
		_ = f.Chmod(privateFile.mode) // an upload can be finished later
		return Object{}, err
	}
	// A file that has waited aside would look touched when an application begins to use the tree.
	if s, err := statusOf(f.File); err == nil && d.tree != nil && !f.record.hasOwnChangeTime(s) {
		noteChecked(f.File)
	}
	return describe(f.File, key)
}

// placeFile moves a file to the end of a complete way.
func (w *way) placeFile(f file, wanted permissions, o owner) error {
	folders, err := w.permissions()
	if err != nil {
		return err
	}
	mode, err := takeOwner(f.File, wanted.below(folders), o)
	if err != nil {
		return err
	}
	f.record.given = mode.Perm()
	// The mode comes last: an attribute needs the permission to write.
	if err := setAttribute(f.File, recordAttribute, []byte(f.record.String())); err != nil {
		return err
	}
	if err := setMode(f.File, mode, o); err != nil {
		return err
	}
	rename := func(to folder) error { return unix.Renameat(f.folder.fd(), f.name, to.fd(), w.name) }
	if strings.HasPrefix(w.key, Generations) {
		return cmp.Or(f.Sync(), w.change(rename), w.last().sync())
	}
	return w.change(rename)
}

// lockWayTo takes the lock, and returns the way to a key with the folders that exist.
func (d *directory) lockWayTo(key string) (w *way, unlock func(), err error) {
	release, err := d.lock()
	if err != nil {
		return nil, nil, err
	}
	w, err = d.wayTo(key)
	if err != nil {
		release()
		return nil, nil, err
	}
	unlock = func() {
		w.close()
		release()
	}
	if err := w.advance(); err != nil && err != unix.ENOENT && !errors.Is(err, ErrInTheWay) {
		unlock()
		return nil, nil, err
	}
	return w, unlock, nil
}

// lock excludes other writers of this directory, also those of other processes.
func (d *directory) lock() (unlock func(), err error) {
	d.mu.Lock()
	f, err := d.openLockFile()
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

func (d *directory) openLockFile() (*os.File, error) {
	w, err := d.makeWayTo(lockFile)
	if err != nil {
		return nil, err
	}
	defer w.close()
	f, err := w.last().openFile(w.name, os.O_RDWR|os.O_CREATE)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, inTheWay(lockFile)
	}
	return f, err
}

// holds returns ErrChanged unless the condition of a write is met.
func (w *way) holds(condition string) error {
	if condition == "" || condition == Unheld {
		return nil
	}
	now, err := w.find()
	mustBeAbsent := condition == Absent || condition == Displace
	switch {
	case errors.Is(err, fs.ErrNotExist) && mustBeAbsent:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return ErrChanged
	case err != nil:
		return err
	case now.Entry.IsLink() && condition == Absent: // the listing of a bucket could not have shown it
		return inTheWay(w.key)
	case now.Entry.IsLink() && condition == Displace:
		return nil
	case now.ETag != condition:
		return ErrChanged
	}
	return nil
}

// clear returns ErrInTheWay if an entry of another type has the key or one of its folders, unless it may remove that.
func (w *way) clear(remove bool) error {
	name := w.name
	if !w.complete() {
		name = w.next()
	}
	if name == "" {
		return nil
	}
	s, err := w.last().status(name)
	replaceable := s.mode.IsRegular() || w.tree != nil && s.mode.Type() == fs.ModeSymlink
	switch {
	case err == unix.ENOENT:
		return nil
	case err != nil:
		return err
	case w.complete() && replaceable: // the entry at the key itself
		return nil
	case !w.complete() && s.mode.IsDir(): // a folder on the way to the key
		return nil
	case !remove:
		return inTheWay(w.keyOf(len(w.folders)-1) + name)
	}
	return w.change(func(f folder) error { return f.remove(name) })
}

// putFolder creates a folder unless it exists, and gives it the attributes of a write. A top folder
// keeps its mode: like its owner, that belongs to the target.
func (d *directory) putFolder(write Write, entry Entry) (Object, error) {
	if !d.isFolderKey(write.Key) {
		return Object{}, fmt.Errorf(`%w: expected that of a folder, which ends with "/"`, ErrKey)
	}
	w, unlock, err := d.lockWayTo(write.Key)
	if err != nil {
		return Object{}, err
	}
	defer unlock()
	if err := w.clear(write.If == Displace); err != nil {
		return Object{}, err
	}
	o, err := w.owner()
	if err != nil {
		return Object{}, err
	}
	wanted := o.translate(wantedPermissions(write.Key, write.Header))
	if err := w.makeFolders(append(wanted.folders, wanted.file), o); err != nil {
		return Object{}, err
	}
	folders, err := w.permissions()
	if err != nil {
		return Object{}, err
	}
	f := w.last().File
	if d.leadsToNamed(write.Key) {
		err = setTime(f, entry.Modified)
	} else {
		err = setEntry(f, emptyETag, entry, wanted.below(folders[:len(folders)-1]), write.Header)
	}
	if err != nil {
		return Object{}, err
	}
	return describe(f, write.Key)
}

// update gives a file the attributes of a write, if it has the ETag of its condition.
func (d *directory) update(write Write, entry Entry) (Object, error) {
	found, err := d.readWithMode(write.Key)
	if err != nil {
		return Object{}, err
	}
	defer func() { _ = found.Close() }()
	if found.ETag != write.If {
		return Object{}, ErrChanged
	}
	f := found.file
	if f == nil || entry.Mode.Type() != 0 {
		return Object{}, fmt.Errorf("%w: expected a regular file", ErrRejected)
	}
	switch s, err := statusOf(f); {
	case err != nil:
		return Object{}, err
	case s.links > 1: // its other name may be outside of the dataset
		return Object{}, fmt.Errorf("%w: the file has several names", ErrRejected)
	case !s.mayChange():
		return Object{}, fmt.Errorf("%w: the file belongs to another user", ErrRejected)
	}
	etag := found.ETag
	if !found.Hashed() {
		sum := md5.New()
		if _, err := io.Copy(sum, found.reader(Range{})); err != nil {
			return Object{}, err
		}
		etag = hex.EncodeToString(sum.Sum(nil))
	}
	w, unlock, err := d.lockWayTo(write.Key)
	if err != nil {
		return Object{}, err
	}
	defer unlock()
	if err := w.holds(write.If); err != nil {
		return Object{}, err
	}
	o, ownerErr := w.owner()
	folders, err := w.permissions()
	if err := cmp.Or(ownerErr, err); err != nil {
		return Object{}, err
	}
	wanted := o.translate(wantedPermissions(write.Key, write.Header))
	if err := setEntry(f, etag, entry, wanted.below(folders), write.Header); err != nil {
		return Object{}, err
	}
	return describe(f, write.Key)
}

// setEntry gives an existing file or folder the attributes of its source. It keeps its owner and its ACL.
func setEntry(f *os.File, etag string, entry Entry, p permission, header map[string]string) error {
	s, err := statusOf(f)
	if err != nil {
		return err
	}
	if !s.mayChange() { // it is a folder of the application, and this node has no capabilities
		return nil
	}
	before := object("", s, parseRecord(attribute(f, recordAttribute)))
	r := record{etag: etag, size: s.size, modified: entry.Modified, former: s.modified, written: time.Now().UnixNano(), wanted: entry.Mode.Perm()}
	if before.Hashed() {
		r.written = before.Modified.UnixNano()
	}
	mode := s.mode
	if before.Entry.Mode.Perm() != r.wanted { // otherwise it may be the original, whose copy had to be stricter
		mode = p.modeFor(s)
	}
	r.given = mode.Perm()

	path := safepath.Name(f)
	readOnly := s.mode&0o200 == 0 && !CanGiveAway()
	if readOnly { // an attribute needs the permission to write
		_ = os.Chmod(path, s.mode|0o200)
	}
	// The record is valid with both times, so it comes first.
	err = cmp.Or(setHeader(f, header), setAttribute(f, recordAttribute, []byte(r.String())))
	if err == nil {
		err = setExactTime(f, r)
	}
	if mode != s.mode || readOnly {
		err = cmp.Or(err, optional(os.Chmod(path, mode)))
	}
	return err
}

// mayChange reports whether this process can set the mode and the time of an entry.
func (s status) mayChange() bool { return s.user == os.Geteuid() || CanGiveAway() }

// setExactTime sets the time in a record. If the file system rounds it, the record gets the result.
func setExactTime(f *os.File, r record) error {
	if err := setTime(f, r.modified); err != nil {
		return err
	}
	s, err := statusOf(f)
	if err != nil || r.describes(s) {
		return err
	}
	if !(Entry{Modified: s.modified}).HasTimeOf(Entry{Modified: r.modified}) && time.Since(time.Unix(0, s.modified)).Abs() < time.Minute {
		return ErrChanged // another program has just written to it
	}
	r.modified = s.modified
	return setAttribute(f, recordAttribute, []byte(r.String()))
}

// Copy makes a hard link, because this package replaces contents and never changes them. The content of a file that another
// program wrote, or may use, is copied: that program may change it, and a link would change its ctime and so its ETag. New
// folders are private, because the mode of the file may rely on the folders that it had.
func (d *directory) Copy(_ context.Context, from Object, to string) error {
	return d.wrap("copy", from.Key, d.copy(from, to))
}

func (d *directory) copy(from Object, to string) error {
	found, err := d.readWithMode(from.Key)
	if err != nil {
		return err
	}
	defer func() { _ = found.Close() }()
	if found.ETag != from.ETag {
		return ErrChanged
	}
	if found.Entry.Mode.IsDir() != d.isFolderKey(to) {
		return fmt.Errorf("%w: found %q, expected a key of the same type", ErrKey, to)
	}
	if err := d.checkKey(to); err != nil {
		return err
	}
	w, unlock, err := d.lockWayTo(to)
	if err != nil {
		return err
	}
	err = w.makeFolders(nil, ownOwner)
	linked := found.file != nil && found.Hashed() && !d.isInUse(from.Key)
	if err == nil && linked {
		err = d.link(found.file, w)
	}
	unlock()
	if err != nil || linked || found.Entry.Mode.IsDir() {
		return err
	}
	found.Header[EntryHeader] = found.Entry.Header()
	_, err = d.put(Write{Key: to, Body: found.reader(Range{}), Size: found.Size, Header: found.Header})
	return err
}

// link gives an open file another name at the end of a way. It replaces the file that has this name in one step: that can be
// the last name of the same file, if another job has just moved it there.
func (d *directory) link(f *os.File, to *way) error {
	linkIn := func(in folder, name string) error {
		return unix.Linkat(unix.AT_FDCWD, safepath.Name(f), in.fd(), name, unix.AT_SYMLINK_FOLLOW)
	}
	if err := linkIn(to.last(), to.name); err != unix.EEXIST {
		return err
	}
	aside, err := d.makeWayTo(temporary)
	if err != nil {
		return err
	}
	defer aside.close()
	name := rand.Text()
	if err := linkIn(aside.last(), name); err != nil {
		return err
	}
	defer func() { _ = aside.last().remove(name) }() // rename(2) keeps both names of one file
	return unix.Renameat(aside.last().fd(), name, to.last().fd(), to.name)
}

func (d *directory) Delete(_ context.Context, key, etag string) error {
	return d.wrap("delete", key, d.delete(key, etag))
}

func (d *directory) delete(key, etag string) error {
	if err := d.checkKey(key); err != nil {
		return err
	}
	w, unlock, err := d.lockWayTo(key)
	if err != nil {
		return err
	}
	defer unlock()
	now, err := w.find()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case now.ETag != etag:
		return ErrChanged
	case w.name == "" && w.isKept(key):
		return inTheWay(key)
	case w.name == "":
		err = w.removeLast()
	default:
		err = w.change(func(f folder) error { return f.remove(w.name) })
	}
	if err == nil && (d.tree == nil || strings.HasPrefix(key, Folder)) {
		w.removeEmptyFolders()
	}
	return err
}

// isKept reports whether a folder stays if it is empty. A top folder has the owner for later copies.
func (d *directory) isKept(key string) bool { return key == Folder || d.leadsToNamed(key) }

// removeLast removes the innermost open folder, if it is empty, and closes it.
func (w *way) removeLast() error {
	_ = w.last().Close() // nothing is written through it
	w.folders = w.folders[:len(w.folders)-1]
	return w.change(func(f folder) error { return unix.Unlinkat(f.fd(), w.next(), unix.AT_REMOVEDIR) })
}

// removeEmptyFolders removes the open folders from the inside out, as far as they are empty.
func (w *way) removeEmptyFolders() {
	for !w.isKept(w.keyOf(len(w.folders)-1)) && w.removeLast() == nil {
	}
}

// setPartSize records the size of the first part of a file that was uploaded in parts.
func (f file) setPartSize(size int64) error {
	return setAttribute(f.File, partAttribute, strconv.AppendInt(nil, size, 10))
}
