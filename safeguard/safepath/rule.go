package safepath

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// CopiedLinks is the extended attribute of a folder into which Pharos has copied a link. Such a link
// may belong to the node, but the user of another host has chosen its target.
const CopiedLinks = "user.pharos.links"

// LinkError is the error of a path with a link that is not followed. It is an fs.ErrPermission.
type LinkError struct {
	Link   string // its path
	Target string // its text
	Placer string // the users that could have placed it, such as "www-data" or "the group staff"
	Owner  string // of its target; "" if that is missing or can't be reached
}

func (e *LinkError) Error() string { return e.Cause() + ": " + e.Remedy() }

// Cause returns the error without its remedy.
func (e *LinkError) Cause() string {
	target := "belongs to " + e.Owner
	if e.Owner == "" {
		target = "is missing"
	}
	return fmt.Sprintf("refused the link %s to %q, because %s could have placed it, and its target %s", e.Link, e.Target, e.Placer, target)
}

// Remedy returns the next step for an operator.
func (e *LinkError) Remedy() string {
	return "remove the link, or configure the path of its target if you made it"
}

// Is makes the error an fs.ErrPermission.
func (e *LinkError) Is(target error) bool { return target == fs.ErrPermission }

// writers are the unprivileged users that can create or rename an entry on the way to a link.
type writers struct {
	users  []uint32
	groups []uint32
	anyone string // describes further users, which can't all own a target; "" if there are none
}

func (w writers) none() bool { return len(w.users)+len(w.groups) == 0 && w.anyone == "" }

// systemOwner is the owner of the root folder. In a user namespace, the files of root have another number than 0.
var systemOwner = sync.OnceValue(func() uint32 {
	var stat unix.Stat_t
	_ = unix.Stat("/", &stat) // it stays 0
	return stat.Uid
})

func (w *writers) addUser(id uint32) {
	trusted := id == 0 || id == systemOwner() || int(id) == os.Geteuid()
	if !trusted && !slices.Contains(w.users, id) {
		w.users = append(w.users, id)
	}
}

func (w *writers) add(others writers) {
	for _, id := range others.users {
		w.addUser(id)
	}
	w.groups = append(w.groups, others.groups...)
	w.anyone = cmp.Or(w.anyone, others.anyone)
}

// addFolder adds the writers of a folder. They count for all links below it, because they can
// replace a subfolder by another one that has a link of root.
func (w *writers) addFolder(folder int) error {
	var stat unix.Stat_t
	if err := unix.Fstat(folder, &stat); err != nil {
		return err
	}
	w.addUser(stat.Uid)
	switch {
	case stat.Mode&unix.S_ISVTX != 0: // others can move only their own entries, whose owners count anyway
	case stat.Mode&unix.S_IWOTH != 0:
		w.anyone = "any user"
	case stat.Mode&unix.S_IWGRP == 0:
	case hasAttribute(folder, "system.posix_acl_access"): // the bits of the group are its mask
		w.anyone = "a user in the ACL of " + realPath(folder)
	case stat.Gid != 0 && int(stat.Gid) != os.Getegid():
		w.groups = append(w.groups, stat.Gid)
	}
	return nil
}

// hasAttribute reads the list of attributes, because their values need the permission to read the file.
func hasAttribute(fd int, name string) bool {
	const longestList = 64 << 10 // see xattr(7)
	list := make([]byte, longestList)
	n, err := unix.Listxattr(procPath(fd), list)
	if err != nil {
		return err == unix.E2BIG // other attributes must not hide it
	}
	return slices.Contains(strings.Split(string(list[:n]), "\x00"), name)
}

// ofLink returns the users that could have placed a link with an owner and a text.
func (w writers) ofLink(link place, owner uint32, text string) writers {
	var creator writers
	creator.addUser(owner)
	placers := writers{users: slices.Clone(w.users)}
	placers.addUser(owner)
	switch {
	case hasAttribute(link.folder, CopiedLinks):
		placers.anyone = "the source of a copy"
	case !creator.none():
		// Its owner has made it. The other writers of a shared folder could only move it, which leads to files of that owner.
	case filepath.IsLocal(text) && !slices.Contains(strings.Split(text, "/"), ".."):
		// It leads to a neighbor, which they could rename just as well. The volumes of Kubernetes are open to all, and have such links.
	default:
		placers.groups = w.groups
		placers.anyone = w.anyone
	}
	return placers
}

// check returns a *LinkError unless the writers own the end of a link. For a missing target, they
// must own the folder in which it would be created.
func (w writers) check(link place, text string, end place) error {
	if w.none() {
		return nil
	}
	judged := end.file
	if judged < 0 {
		judged = end.folder
	}
	var stat unix.Stat_t
	if err := unix.Fstat(judged, &stat); err != nil {
		return err
	}
	w.users = slices.DeleteFunc(w.users, func(id uint32) bool { return id == stat.Uid })
	// The members of a group gain nothing by a link to a target that they may read and write.
	const shared = unix.S_IRGRP | unix.S_IWGRP
	w.groups = slices.DeleteFunc(slices.Clone(w.groups), func(id uint32) bool { return id == stat.Gid && stat.Mode&shared == shared })
	switch {
	case w.none():
		return nil
	case end.file < 0:
		return w.refusal(link, text, "")
	}
	return w.refusal(link, text, userName(stat.Uid))
}

// refusal returns the error of a link. owner is that of its target, or "" if that is missing.
func (w writers) refusal(link place, text, owner string) error {
	e := &LinkError{Link: filepath.Join(realPath(link.folder), link.name), Target: text, Placer: w.anyone, Owner: owner}
	switch {
	case w.anyone != "":
	case len(w.users) > 0:
		e.Placer = userName(w.users[0])
	default:
		e.Placer = "the group " + groupName(w.groups[0])
	}
	return e
}

func userName(id uint32) string {
	number := strconv.FormatUint(uint64(id), 10)
	if u, err := user.LookupId(number); err == nil {
		return u.Username
	}
	return "user " + number
}

func groupName(id uint32) string {
	number := strconv.FormatUint(uint64(id), 10)
	if g, err := user.LookupGroupId(number); err == nil {
		return g.Name
	}
	return number
}
