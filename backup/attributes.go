package backup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// attributes are the properties of a file that a restore sets after it has made the file.
type attributes struct {
	mode        fs.FileMode
	user, group int
	modified    time.Time
	extended    []xattr // sorted by name
}

// xattr is an extended attribute (xattr(7)). ACLs and capabilities are such attributes.
type xattr struct {
	Name  []byte `json:"name"`
	Value []byte `json:"value"`
}

func (x xattr) equal(y xattr) bool {
	return bytes.Equal(x.Name, y.Name) && bytes.Equal(x.Value, y.Value)
}

const accessACL = "system.posix_acl_access"

func (a attributes) equal(b attributes) bool {
	return a.sameAccess(b) && a.modified.Equal(b.modified) && slices.EqualFunc(a.extended, b.extended, xattr.equal)
}

// sameAccess reports whether only the time and the labels of the system can differ.
func (a attributes) sameAccess(b attributes) bool {
	own := func(list []xattr) []xattr {
		return slices.DeleteFunc(slices.Clone(list), func(x xattr) bool { return isLabel(string(x.Name)) })
	}
	sameOwner := a.user == b.user && a.group == b.group
	return sameOwner && a.mode == b.mode && slices.EqualFunc(own(a.extended), own(b.extended), xattr.equal)
}

// without returns the attributes without the extended ones of some names.
func (a attributes) without(names []string) attributes {
	a.extended = slices.DeleteFunc(slices.Clone(a.extended), func(x xattr) bool { return slices.Contains(names, string(x.Name)) })
	return a
}

// describe returns all properties of a file but its path and content.
func (h handle) describe() (file, error) {
	info, err := h.Stat()
	if err != nil {
		return file{}, err
	}
	s := info.Sys().(*syscall.Stat_t)
	f := file{
		mode: info.Mode(), user: int(s.Uid), group: int(s.Gid), modified: info.ModTime(),
		inode: inode{Volume: s.Dev, Number: s.Ino, Changed: s.Ctim.Nano(), Shared: s.Nlink > 1 && !info.IsDir()},
	}
	switch info.Mode().Type() {
	case 0:
		f.size = info.Size()
	case fs.ModeSymlink:
		to := make([]byte, unix.PathMax)
		n, err := unix.Readlinkat(h.fd(), "", to)
		if err != nil {
			return f, err
		}
		f.link = string(to[:n])
	case fs.ModeDevice, fs.ModeDevice | fs.ModeCharDevice:
		f.device = s.Rdev
	}
	f.extended, err = h.xattrs()
	return f, err
}

func (h handle) xattrs() ([]xattr, error) {
	names, err := sized(func(b []byte) (int, error) { return unix.Listxattr(h.path(), b) })
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the extended attributes: %w", err)
	}
	var all []xattr
	for name := range bytes.FieldsFuncSeq(names, func(r rune) bool { return r == 0 }) {
		value, err := sized(func(b []byte) (int, error) { return unix.Getxattr(h.path(), string(name), b) })
		if err == nil {
			all = append(all, xattr{name, value})
		} else if err != unix.ENODATA && err != unix.EOPNOTSUPP { // removed meanwhile, or listed by a server that can't return it
			return nil, fmt.Errorf("read the attribute %q: %w", name, err)
		}
	}
	slices.SortFunc(all, func(a, b xattr) int { return bytes.Compare(a.Name, b.Name) })
	return all, nil
}

// sized returns the result of a system call that tells the size of its result if it gets no buffer.
func sized(call func([]byte) (int, error)) ([]byte, error) {
	for {
		n, err := call(nil)
		if err != nil || n == 0 {
			return nil, err
		}
		result := make([]byte, n)
		if n, err = call(result); err != unix.ERANGE { // otherwise it has grown
			return result[:max(n, 0)], err
		}
	}
}

// set sets all attributes that it can, and returns an error that names the others. Those never widen the access to the file.
func (h handle) set(a attributes) error {
	var missed []string
	failed := func(what string, err error) bool {
		if err != nil {
			missed = append(missed, fmt.Sprintf("%s: %v", what, cause(err)))
		}
		return err != nil
	}
	mode := a.mode
	// The owner comes first, because a new owner removes the setuid bit and the capabilities.
	if err := unix.Fchownat(h.fd(), "", a.user, a.group, unix.AT_EMPTY_PATH); err != nil {
		failed(fmt.Sprintf("owner %d:%d", a.user, a.group), err)
		mode = withoutOwner(mode, unix.Fchownat(h.fd(), "", -1, a.group, unix.AT_EMPTY_PATH) == nil)
	}
	now, err := h.xattrs()
	failed("former attributes", err)
	for _, x := range now { // of a file that was there, or inherited from the folder
		if name := string(x.Name); !isLabel(name) && !slices.ContainsFunc(a.extended, func(y xattr) bool { return string(y.Name) == name }) {
			failed("remove "+name, unix.Removexattr(h.path(), name))
		}
	}
	for _, x := range slices.Backward(a.extended) { // user.* needs the right to write, which an ACL can remove
		if slices.ContainsFunc(now, x.equal) { // the file may be read-only by now
			continue
		}
		if name := string(x.Name); failed(name, unix.Setxattr(h.path(), name, x.Value, 0)) && name == accessACL {
			mode = withoutACL(mode, x.Value)
		}
	}
	if mode.Type() != fs.ModeSymlink {
		failed("mode", os.Chmod(h.path(), mode))
	}
	at := unix.Timespec{Sec: a.modified.Unix(), Nsec: int64(a.modified.Nanosecond())}
	failed("time", unix.UtimesNano(h.path(), []unix.Timespec{at, at}))
	if missed == nil {
		return nil
	}
	return errors.New(strings.Join(missed, "; "))
}

// isLabel reports whether the system gives an attribute to each file, such as the label of SELinux. It can't be removed.
func isLabel(name string) bool {
	ours := []string{"user.", "trusted.", "system.posix_acl_", "security.capability"}
	return !slices.ContainsFunc(ours, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// withoutOwner returns the mode of a restored file whose owner could not be set. The file must not
// run as the restoring user. If its group differs too, group and others get only their common rights.
func withoutOwner(mode fs.FileMode, hasGroup bool) fs.FileMode {
	if hasGroup {
		return mode &^ fs.ModeSetuid
	}
	common := mode >> 3 & mode & 0o007
	return mode&^(fs.ModeSetuid|fs.ModeSetgid|0o077) | common<<3 | common
}

// withoutACL returns the mode of a restored file whose ACL could not be set. With an ACL, the bits of the group are a mask
// for several entries, and an entry can deny a user the rights of others (acl(5)). So group and others keep only the rights
// that each entry grants.
func withoutACL(mode fs.FileMode, acl []byte) fs.FileMode {
	const header, size, owner, others = 4, 8, 0x01, 0x20 // linux/posix_acl_xattr.h
	for e := acl[min(header, len(acl)):]; len(e) >= size; e = e[size:] {
		if tag := binary.LittleEndian.Uint16(e); tag != owner && tag != others {
			denied := fs.FileMode(^e[2] & 7)
			mode &^= denied<<3 | denied
		}
	}
	return mode
}
