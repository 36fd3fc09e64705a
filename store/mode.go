package store

import (
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// ModeHeader is the metadata with the permissions of a file and of the folders above it, from the root of its store:
// "755:0 750:33 640:33". Each has a mode and a group. A directory reads them from its files; a bucket only keeps them.
const ModeHeader = metaPrefix + "Pharos-Mode"

// permission is the mode of a file or folder, without setuid, setgid and sticky bits.
type permission struct {
	mode  fs.FileMode
	group int // noGroup if the bits of the group are the mask of an ACL
}

const noGroup = -1

var (
	privateFile   = permission{0o600, noGroup}
	privateFolder = permission{0o700, noGroup}
)

func permissionOf(s status, hasACL bool) permission {
	p := permission{s.mode.Perm(), s.group}
	if hasACL {
		p.group = noGroup
	}
	if s.mode&fs.ModeSticky != 0 { // without the bit, all writers could replace all files
		p.mode &^= 0o022
	}
	return p
}

// in returns the mode for a copy that has this group. In another group, the members of both groups change their class.
// Both classes then get only the rights that both had.
func (p permission) in(group int) fs.FileMode {
	if group == p.group && group != noGroup {
		return p.mode
	}
	common := p.mode >> 3 & p.mode & 0o007
	return p.mode&0o700 | common<<3 | common
}

// entry returns the bits of the group and of others that may enter this folder, for a file of a group.
func (p permission) entry(group int) fs.FileMode { return p.in(group) & 0o011 }

// permissions are those of a file, and of its folders from the outside in.
type permissions struct {
	folders []permission
	file    permission
}

// String returns the value of ModeHeader.
func (p permissions) String() string {
	const most = 64 // folders; S3 limits the size of metadata
	folders := p.folders
	if len(folders) > most {
		folders = slices.Concat([]permission{privateFolder}, folders[len(folders)-most:])
	}
	var texts []string
	for _, one := range slices.Concat(folders, []permission{p.file}) {
		texts = append(texts, fmt.Sprintf("%o:%d", uint32(one.mode), one.group))
	}
	return strings.Join(texts, " ")
}

// parsePermissions reads ModeHeader, and reports whether it is valid. The store that sent it is not trusted, so that it
// can't ask for a setuid file.
func parsePermissions(header map[string]string) (p permissions, valid bool) {
	var all []permission
	for text := range strings.FieldsSeq(header[ModeHeader]) {
		var one permission
		if _, err := fmt.Sscanf(text, "%o:%d", &one.mode, &one.group); err != nil {
			return p, false
		}
		one.mode &= fs.ModePerm
		all = append(all, one)
	}
	if len(all) == 0 {
		return p, false
	}
	return permissions{all[:len(all)-1], all[len(all)-1]}, true
}

// below returns the permission for a copy of the file in other folders. If a folder of the source keeps users out and
// none of these does, the copy itself keeps them out.
func (p permissions) below(folders []permission) permission {
	file := p.file
	for _, own := range p.folders {
		asStrict := func(other permission) bool { return other.mode&0o011&^own.entry(other.group) == 0 }
		if !slices.ContainsFunc(folders, asStrict) {
			file.mode &= 0o700 | own.entry(file.group)*0o7
		}
	}
	return file
}

// regrouped returns the permissions for another top folder, which is depth folders above that of the file. Its group
// stands for that of the source's top folder. If it has a default ACL, that stands for the ACLs of the source.
func (p permissions) regrouped(depth, group int, hasACL bool) permissions {
	all := append(slices.Clone(p.folders), p.file)
	top := len(p.folders) - depth - 1
	if top < 0 {
		return p
	}
	former := all[top].group
	for i := top; i < len(all); i++ {
		coveredByACL := all[i].group == noGroup && hasACL
		inFormerGroup := all[i].group != noGroup && all[i].group == former
		if coveredByACL || inFormerGroup {
			all[i].group = group
		}
	}
	return permissions{all[:len(all)-1], all[len(all)-1]}
}

// MoreOpen reports whether a copy gives other users a right that its source does not give them. Both need their Header.
// name is their key without the top folder.
func MoreOpen(copied, source Object, name string) bool {
	has, known := parsePermissions(copied.Header)
	want, wanted := parsePermissions(source.Header)
	if !known || !wanted || copied.Header[ModeHeader] == source.Header[ModeHeader] {
		return false
	}
	const ofTopFolder = -2 // stands for the group class of a copy with the ACL of its top folder
	hasACL := has.file.group == noGroup
	if hasACL {
		has.file.group = ofTopFolder
	}
	want = want.regrouped(strings.Count(name, "/"), has.file.group, hasACL)
	return has.file.mode&0o077&^want.below(has.folders).in(has.file.group) != 0
}
