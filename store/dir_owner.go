package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/safepath"
)

const defaultACLAttribute = "system.posix_acl_default"

// owner has the user, the group and the ACL of the top folder of a dataset. New files take them, so its application can
// use the files. The source does not choose them: users have other numbers there, and it is not trusted.
type owner struct {
	user, group int    // unchanged: it stays that of this process
	acl         []byte // the default ACL; nil if there is none
	depth       int    // number of folders between the top folder and the file
}

const unchanged = -1

// ownOwner is the owner of the objects in Folder.
var ownOwner = owner{user: unchanged, group: unchanged}

// CanGiveAway reports whether this process can give files to other users, and then still read, replace and delete them.
func CanGiveAway() bool {
	const needed = 1<<unix.CAP_CHOWN | 1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_FOWNER
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err == nil && sets[0].Effective&needed == needed
}

// OpenTopFolder opens a folder, or the nearest one above it that exists. New files below the folder take its owner.
func OpenTopFolder(path string) (*os.File, error) {
	for path = filepath.Clean(path); ; path = filepath.Dir(path) {
		f, err := safepath.OpenFolder(path)
		if !errors.Is(err, fs.ErrNotExist) || path == filepath.Dir(path) {
			return f, err
		}
	}
}

// HasDefaultACL reports whether new files in an open folder get an ACL.
func HasDefaultACL(folder *os.File) bool { return attribute(folder, defaultACLAttribute) != nil }

// top returns the key of the top folder of a way, and its index in the open folders. It is the named folder above the key,
// or else the root. If that is missing, the index is that of the nearest one above it.
func (w *way) top() (named string, index int) {
	for _, other := range w.named {
		if strings.HasPrefix(w.key, other) && len(other) > len(named) {
			named = other
		}
	}
	return named, min(strings.Count(named, "/"), len(w.folders)-1)
}

// owner returns the owner for the key of a way.
func (w *way) owner() (owner, error) {
	if strings.HasPrefix(w.key, Folder) {
		return ownOwner, nil
	}
	named, index := w.top()
	top := w.folders[index]
	s, err := statusOf(top.File)
	if err != nil {
		return ownOwner, err
	}
	o := ownOwner
	o.depth = strings.Count(strings.TrimSuffix(w.key[len(named):], "/"), "/")
	o.acl = attribute(top.File, defaultACLAttribute)
	if s.user != 0 && s.user != os.Geteuid() && CanGiveAway() { // a source must not place files that root trusts
		o.user = s.user
	}
	if s.group != 0 {
		o.group = s.group
	}
	return o, nil
}

// translate returns the permissions of a source for a copy with this owner.
func (o owner) translate(p permissions) permissions {
	switch {
	case o.group != unchanged:
		return p.regrouped(o.depth, o.group, o.acl != nil)
	case o.acl != nil: // the bits of the group are its mask
		return p.regrouped(o.depth, os.Getegid(), true)
	}
	return p
}

// setACL replaces the ACL that a file has inherited from the folder in which it was created.
func (o owner) setACL(f *os.File, isFolder bool) error {
	fd := int(f.Fd())
	if o.acl == nil {
		if !isFolder {
			_ = unix.Fremovexattr(fd, aclAttribute) // most files have none
		}
		return nil
	}
	if isFolder {
		if err := unix.Fsetxattr(fd, defaultACLAttribute, o.acl, 0); err != nil {
			return err
		}
	}
	return unix.Fsetxattr(fd, aclAttribute, o.acl, 0)
}
