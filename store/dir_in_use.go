package store

import (
	"cmp"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// A program can change a copy and keep its size and modification time. Only the ctime shows that, but
// so it shows chown. A tree that is in use therefore reads such a file once, and notes the result.

const (
	// checkedWithin is the time between the ctime in checkedAttribute and the write of that attribute.
	checkedWithin = 250 * time.Millisecond
	// largestChecked is the size of the largest file that a listing reads. A larger file could stall it.
	largestChecked = 1 << 30
)

// InUse returns a tree with Tree.InUse. It returns other stores unchanged, unless they wrap a tree
// and have a method InUse.
func InUse(s Store) Store {
	var tree *Tree
	switch s := s.(type) {
	case *directory:
		tree = s.tree
	case *remote:
		tree = s.tree
	case interface{ InUse() Store }:
		return s.InUse()
	}
	if tree == nil {
		return s
	}
	used := *tree
	used.InUse = true
	return AsTree(s, used)
}

// isInUse reports whether an application may write to a key.
func (d *directory) isInUse(key string) bool {
	return d.tree != nil && d.tree.InUse && !strings.HasPrefix(key, Folder)
}

// hasOwnChangeTime reports whether the ctime of a file is that of the write with this record.
func (r record) hasOwnChangeTime(s status) bool {
	return time.Duration(s.changed-cmp.Or(r.written, r.modified)).Abs() <= timeResolution
}

// isCheckedAt reports whether a file has not changed since it got a value of checkedAttribute.
func isCheckedAt(value []byte, s status) bool {
	checked, err := strconv.ParseInt(string(value), 10, 64)
	return err == nil && time.Duration(s.changed-checked).Abs() <= checkedWithin
}

// isTouched reports whether a file fits its record, but has a ctime that Pharos did not cause.
func isTouched(f *os.File, s status, r record) bool {
	return r.describes(s) && !r.hasOwnChangeTime(s) && !isCheckedAt(attribute(f, checkedAttribute), s) && mayNote(f)
}

// mayNote reports whether this process can note the check of a file. Other files keep their record:
// each listing would read them, and they are seldom changed in place.
func mayNote(f *os.File) bool {
	return unix.Faccessat(unix.AT_FDCWD, safepath.Name(f), unix.W_OK, unix.AT_EACCESS) == nil
}

// noteChecked notes that a file has the content of its record now. After a failure, it stays touched.
func noteChecked(f *os.File) {
	if setAttribute(f, checkedAttribute, []byte("0")) != nil { // it reads the clock of the file system
		return
	}
	if s, err := statusOf(f); err == nil {
		_ = setAttribute(f, checkedAttribute, strconv.AppendInt(nil, s.changed, 10))
	}
}

// describeFile is describe for a regular file. In a tree that is in use, a touched file counts as
// one of another program.
func (d *directory) describeFile(f *os.File, key string) (Object, error) {
	s, err := statusOf(f)
	if err != nil {
		return Object{}, err
	}
	o, err := describeWith(f, key, s)
	if d.isInUse(key) && isTouched(f, s, parseRecord(attribute(f, recordAttribute))) {
		changed := object(key, s, record{})
		changed.Header = o.Header
		return changed, err
	}
	return o, err
}

// checkFile returns the object of a listed file with a record and another ctime. It reads a touched
// file, so that the record is either confirmed or removed.
func (l *listing) checkFile(in folder, name, key string, listed status, r record) Object {
	n, _ := unix.Lgetxattr(safepath.Name(in.File)+"/"+name, checkedAttribute, l.attribute)
	if isCheckedAt(l.attribute[:max(n, 0)], listed) {
		return object(key, listed, r)
	}
	f, err := in.openFile(name, os.O_RDONLY)
	if err != nil { // its copy reports the error
		return object(key, listed, record{})
	}
	defer func() { _ = f.Close() }()
	checkContent(l.ctx, f, r)
	o, err := l.describeFile(f, key)
	if err != nil {
		return object(key, listed, record{})
	}
	o.Header = nil
	return o
}

// recordIn returns the record of an entry in a folder. Files of other programs have none.
func recordIn(in folder, name string, buffer []byte) record {
	n, _ := unix.Lgetxattr(safepath.Name(in.File)+"/"+name, recordAttribute, buffer)
	return parseRecord(buffer[:max(n, 0)])
}

// checkContent confirms the record of a file that has its ETag, and removes that of another file.
// If it can do neither, the file stays touched.
func checkContent(ctx context.Context, f *os.File, r record) {
	before, err := statusOf(f)
	if err != nil || before.size > largestChecked || !mayNote(f) {
		return
	}
	etag, err := contentETag(ctx, f, before.size)
	after, statErr := statusOf(f)
	switch {
	case err != nil, statErr != nil, after.changed != before.changed:
	case etag == r.etag:
		noteChecked(f)
	default:
		_ = unix.Fremovexattr(int(f.Fd()), recordAttribute) // otherwise the next listing repeats this
	}
}

// contentETag returns the ETag that a write of a file, or an upload in its parts, has returned.
func contentETag(ctx context.Context, f *os.File, size int64) (string, error) {
	sumOf := func(offset, length int64) ([]byte, error) {
		sum := md5.New()
		_, err := io.Copy(sum, io.NewSectionReader(f, offset, length))
		return sum.Sum(nil), cmp.Or(err, ctx.Err())
	}
	partSize, _ := strconv.ParseInt(string(attribute(f, partAttribute)), 10, 64) // 0 without parts
	if partSize <= 0 {
		sum, err := sumOf(0, size)
		return fmt.Sprintf("%x", sum), err
	}
	all, parts := md5.New(), 0
	for offset := int64(0); offset < size; offset += min(partSize, size) {
		sum, err := sumOf(offset, partSize)
		if err != nil {
			return "", err
		}
		all.Write(sum)
		parts++
	}
	return fmt.Sprintf("%x-%d", all.Sum(nil), parts), nil
}

// checkLink returns the object of a link with a target. In a tree that is in use, a link with the
// size and the time of a copy, but with another target, is one of another program.
func (d *directory) checkLink(o Object, target string, s status) Object {
	if d.isInUse(o.Key) && o.Hashed() && o.ETag != fmt.Sprintf("%x", md5.Sum([]byte(target))) {
		return object(o.Key, s, record{})
	}
	return o
}
