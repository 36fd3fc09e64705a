package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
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

// TopFolder returns a folder, or the nearest one above it that exists. New files below the folder take its owner.
func TopFolder(folder string) (string, fs.FileInfo, error) {
	for folder = filepath.Clean(folder); ; folder = filepath.Dir(folder) {
		info, err := os.Stat(folder)
		if !errors.Is(err, fs.ErrNotExist) || folder == filepath.Dir(folder) {
			return folder, info, err
		}
	}
}

// HasDefaultACL reports whether new files in a folder get an ACL.
func HasDefaultACL(folder string) bool {
	size, _ := unix.Getxattr(folder, defaultACLAttribute, nil)
	return size > 0
}

// ownerOf returns the owner for a key. Its top folder is the named folder above it, or else the root.
func (d *directory) ownerOf(key string) (owner, error) {
	if strings.HasPrefix(key, Folder) {
		return ownOwner, nil
	}
	top := ""
	for _, named := range d.named {
		if strings.HasPrefix(key, named) && len(named) > len(top) {
			top = named
		}
	}
	path, info, err := TopFolder(filepath.Join(d.root, top))
	if err != nil {
		return ownOwner, err
	}
	o, stat := ownOwner, info.Sys().(*syscall.Stat_t)
	o.depth = strings.Count(key[len(top):], "/")
	if stat.Uid != 0 && int(stat.Uid) != os.Geteuid() && CanGiveAway() { // a source must not place files that root trusts
		o.user = int(stat.Uid)
	}
	if stat.Gid != 0 {
		o.group = int(stat.Gid)
	}
	if size, _ := unix.Getxattr(path, defaultACLAttribute, nil); size > 0 {
		o.acl = make([]byte, size)
		_, err = unix.Getxattr(path, defaultACLAttribute, o.acl)
	}
	return o, err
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
