package store

import (
	"encoding/binary"
	"io/fs"
	"os"
	"slices"
)

// windowsACLAttributes are those in which Samba keeps an ACL. It can deny rights that the mode and the POSIX ACL grant.
var windowsACLAttributes = []string{"security.NTACL", "user.NTACL"}

// account is a user or a group.
type account struct {
	isGroup bool
	number  int
}

// acl has the rights of the group class (acl(5)), as three bits each and without the mask. It includes the owning group.
type acl map[account]fs.FileMode

// parseACL reads the attribute of an entry with a group. The format is that of linux/posix_acl_xattr.h.
func parseACL(value []byte, group int) acl {
	const header, size = 4, 8
	const namedUser, owningGroup, namedGroup = 0x02, 0x04, 0x08
	all := acl{}
	for e := value[min(header, len(value)):]; len(e) >= size; e = e[size:] {
		rights, number := fs.FileMode(e[2]&7), int(binary.LittleEndian.Uint32(e[4:]))
		switch binary.LittleEndian.Uint16(e) {
		case namedUser:
			all[account{false, number}] |= rights
		case owningGroup:
			all[account{true, group}] |= rights
		case namedGroup:
			all[account{true, number}] |= rights
		}
	}
	return all
}

// TopACL is the default ACL of a top folder. A copy gets the counterpart at its target instead of its own ACL.
type TopACL struct {
	entries acl // without a default ACL, only the group of the folder
	exists  bool
	// privileged accounts gain nothing by an entry: they own the copies, or can read all files anyway.
	privileged []account
}

// ReadTopACL returns that of an open top folder.
func ReadTopACL(top *os.File) (TopACL, error) {
	s, err := statusOf(top)
	t := TopACL{entries: acl{{true, s.group}: 7}}
	t.privileged = []account{{false, 0}, {true, 0}, {false, s.user}, {false, os.Geteuid()}, {true, os.Getegid()}}
	if value := attribute(top, defaultACLAttribute); value != nil {
		t.entries, t.exists = parseACL(value, s.group), true
	}
	return t, err
}

// ACLLoss describes the effect of a copy on the ACL of a file or folder.
type ACLLoss struct {
	Windows bool // it has an ACL of Samba, so its copy is private
	Rights  bool // some users have fewer rights to its copy
}

// Loss returns the effect of a copy on an open file or folder below the top folder.
func (t TopACL) Loss(f *os.File) (ACLLoss, error) {
	_, loss, err := t.permissionOf(f)
	return loss, err
}

// permissionOf returns the permission with which a copy of an entry grants no more than the entry does.
func (t TopACL) permissionOf(f *os.File) (permission, ACLLoss, error) {
	s, err := statusOf(f)
	if err != nil {
		return permission{}, ACLLoss{}, err
	}
	value := attribute(f, aclAttribute)
	p := permissionOf(s, value != nil)
	mask, others := p.mode>>3&7, p.mode&7
	own := acl{{true, s.group}: mask}
	switch {
	case slices.ContainsFunc(windowsACLAttributes, func(name string) bool { return attribute(f, name) != nil }):
		p.mode &= 0o700
		return p, ACLLoss{Windows: true, Rights: true}, nil
	case value != nil:
		own = parseACL(value, s.group)
		for _, rights := range own { // without its entry, an account counts among the others
			others &= rights & mask
		}
	case !t.exists: // the mode has all facts
		return p, ACLLoss{}, nil
	}
	safeMask := mask &^ (t.gained(own, s.user) &^ others)
	mode := p.mode&0o700 | safeMask<<3 | others
	loss := ACLLoss{Rights: mode != p.mode || t.lost(own, s)&mask&^others != 0}
	p.mode = mode
	return p, loss, nil
}

// gained returns the rights that some account could gain if t replaced the ACL of an entry with an owner.
func (t TopACL) gained(own acl, owner int) (gained fs.FileMode) {
	var ofGroups fs.FileMode
	for a, rights := range t.entries {
		had, listed := own[a]
		if listed || !t.isPrivileged(a, owner) {
			gained |= rights &^ had
		}
		if a.isGroup {
			ofGroups |= rights
		}
	}
	for a, had := range own {
		// The entry of a user overrides those of its groups, which are not known here.
		if _, kept := t.entries[a]; !kept && !a.isGroup && !t.isPrivileged(a, owner) {
			gained |= ofGroups &^ had
		}
	}
	return gained
}

// lost returns the rights that named accounts would lose if t replaced the ACL of an entry.
func (t TopACL) lost(own acl, s status) (lost fs.FileMode) {
	for a, had := range own {
		if a != (account{true, s.group}) && !t.isPrivileged(a, s.user) {
			lost |= had &^ t.entries[a]
		}
	}
	return lost
}

func (t TopACL) isPrivileged(a account, owner int) bool {
	return a == account{false, owner} || slices.Contains(t.privileged, a)
}
