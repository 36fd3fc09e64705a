package store

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

// The extended attributes of a file or folder that Pharos wrote. Those of a link are on its sidecar.
const (
	recordAttribute = "user.pharos.etag" // see record
	headerAttribute = "user.pharos.header"
	partAttribute   = "user.pharos.part" // size of the first part of a multipart upload

	checkedAttribute = "user.pharos.checked" // the last ctime at which the file had the ETag of its record
)

// CopyAttributes returns the extended attributes that mark a file in a directory as a copy.
func CopyAttributes() []string {
	return []string{recordAttribute, headerAttribute, partAttribute, checkedAttribute}
}

// statePrefix begins the ETag of a file that another program wrote or changed. The rest is its size and times.
const statePrefix = "~"

// emptyETag is the MD5 of no bytes, and the ETag of a folder that Pharos wrote.
const emptyETag = "d41d8cd98f00b204e9800998ecf8427e"

// record describes an entry as Pharos left it. Its text is "ETAG SIZE MODIFIED", and for an entry
// with the attributes of its source also " FORMER WRITTEN WANTED GIVEN". All numbers are decimal.
type record struct {
	etag     string
	size     int64
	modified int64

	former  int64       // the modification time before its last update, which a crash may have left
	written int64       // when the content was read from its source; 0 if that is modified
	wanted  fs.FileMode // the permissions of the source
	given   fs.FileMode // those that the entry got, which may be stricter
}

func (r record) String() string {
	text := fmt.Sprintf("%s %d %d", r.etag, r.size, r.modified)
	if r.written != 0 {
		text += fmt.Sprintf(" %d %d %d %d", r.former, r.written, r.wanted, r.given)
	}
	return text
}

// parseRecord returns the record in a text, or the zero value.
func parseRecord(text []byte) record {
	etag, rest, _ := strings.Cut(string(text), " ")
	numbers := make([]int64, 0, 6)
	for field := range strings.FieldsSeq(rest) {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return record{}
		}
		numbers = append(numbers, n)
	}
	switch len(numbers) {
	case 2:
		return record{etag: etag, size: numbers[0], modified: numbers[1], former: numbers[1]}
	case 6:
		return record{etag, numbers[0], numbers[1], numbers[2], numbers[3], fs.FileMode(numbers[4]).Perm(), fs.FileMode(numbers[5]).Perm()}
	}
	return record{}
}

// describes reports whether the entry still has its size and modification time: see also isTouched.
// Its files change a folder, which stays the same one.
func (r record) describes(s status) bool {
	unchanged := r.size == s.size && (r.modified == s.modified || r.former == s.modified)
	return r.etag != "" && (unchanged || s.mode.IsDir())
}

// lastWrite returns the latest time at which another program may have written an entry.
func (s status) lastWrite() time.Time {
	// A date from a camera or an archive can be years ahead. It would outrank all later writes.
	if InFuture(time.Unix(0, s.modified), time.Now()) {
		return time.Unix(0, s.changed)
	}
	return time.Unix(0, max(s.modified, s.changed)) // the content may have changed although its time was reset
}

// object returns the description of an entry with its record, which may be zero or outdated.
func object(key string, s status, r record) Object {
	o := Object{Key: key, Size: s.size}
	o.Entry = Entry{Mode: s.mode & (fs.ModeType | fs.ModePerm), Modified: s.modified, Changed: s.changed, Born: s.born}
	if s.mode.IsDir() {
		o.Size = 0
	}
	o.Modified = s.lastWrite()
	switch {
	case r.describes(s):
		o.ETag = r.etag
		o.Modified = time.Unix(0, cmp.Or(r.written, r.modified))
		o.Entry.Copied = r.wanted
		if r.written != 0 && r.given == s.mode.Perm() {
			o.Entry.Mode = s.mode.Type() | r.wanted
		}
	case s.mode.IsDir():
		o.ETag = fmt.Sprintf("%sfolder-%d", statePrefix, s.inode)
	default:
		o.ETag = fmt.Sprintf("%s%d-%d-%d-%d", statePrefix, s.size, s.modified, s.changed, s.inode)
	}
	return o
}

// describe returns the object of an open file or folder, with its header.
func describe(f *os.File, key string) (Object, error) {
	s, err := statusOf(f)
	if err != nil {
		return Object{}, err
	}
	return describeWith(f, key, s)
}

// describeWith is describe for an entry with a status, whose attributes another file has. That is nil if there is none.
func describeWith(attributes *os.File, key string, s status) (Object, error) {
	o := object(key, s, parseRecord(attribute(attributes, recordAttribute)))
	if header := attribute(attributes, headerAttribute); len(header) > 0 {
		if err := json.Unmarshal(header, &o.Header); err != nil {
			return o, fmt.Errorf("extended attribute %s: %w", headerAttribute, err)
		}
	}
	return o, nil
}

// attribute returns the value of an extended attribute, or nil if the file is nil or has none.
func attribute(f *os.File, name string) []byte {
	if f == nil {
		return nil
	}
	get := func(value []byte) (int, error) {
		size, err := unix.Fgetxattr(int(f.Fd()), name, value)
		if err == unix.EBADF { // it has the flag O_PATH
			return unix.Getxattr(safepath.Name(f), name, value)
		}
		return size, err
	}
	value := make([]byte, 512) // enough for most
	size, err := get(value)
	if err == unix.ERANGE {
		value = make([]byte, 64<<10) // the limit of Linux
		size, err = get(value)
	}
	if err != nil || size == 0 {
		return nil
	}
	return value[:size]
}

// setAttribute sets an extended attribute. Without support for them, the entry looks like one of another program.
func setAttribute(f *os.File, name string, value []byte) error {
	err := unix.Fsetxattr(int(f.Fd()), name, value, 0)
	if err == unix.EBADF { // it has the flag O_PATH
		err = unix.Setxattr(safepath.Name(f), name, value, 0)
	}
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		return fmt.Errorf("extended attribute %s: %w", name, err)
	}
	return nil
}

// setHeader stores the header of an object, without the parts that the entry itself has.
func setHeader(f *os.File, header map[string]string) error {
	header = maps.Clone(header)
	delete(header, ModeHeader)
	delete(header, EntryHeader)
	if len(header) == 0 {
		return nil
	}
	text, err := json.Marshal(header)
	if err != nil {
		return err
	}
	return setAttribute(f, headerAttribute, text)
}

// setTime sets the modification time of an open file or folder.
func setTime(f *os.File, modified int64) error {
	return optional(unix.UtimesNanoAt(unix.AT_FDCWD, safepath.Name(f), modifiedAt(modified), 0))
}

// modifiedAt returns the argument of utimensat(2) that sets only the modification time.
func modifiedAt(modified int64) []unix.Timespec {
	return []unix.Timespec{{Nsec: unix.UTIME_OMIT}, unix.NsecToTimespec(modified)}
}

// optional returns nil if a mode or a time was refused. Some file systems and servers have none, and
// a node without capabilities can't change the folders of its application.
func optional(err error) error {
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.ENOTSUP) {
		return nil
	}
	return err
}
