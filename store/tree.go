package store

import (
	"fmt"
	"io/fs"
	"time"

	"github.com/scloudstack/pharos/store/exclude"
)

// Tree has the settings of a directory that shows the folder of an application as it is (ADR 68):
//
//   - A symbolic link is an object whose content is its target. It is never followed.
//   - A folder is an empty object whose key ends with "/". It stays when its last file is deleted.
//   - Listings also have the folder of their prefix, and sockets, pipes and devices, which can't be read.
//   - A listing has an UnlistedError with ErrNotFound for each entry that vanished while it was listed.
type Tree struct {
	Top     []byte           `json:",omitempty"` // the folder to which Exclude is relative; empty, or ends with "/"
	Exclude exclude.Patterns `json:",omitempty"` // listings leave these entries out
	// InUse reports that an application may write there. A copy with a new ctime then keeps its ETag
	// only after a listing has checked its content. Otherwise, such a change counts as damage.
	InUse bool `json:",omitzero"`
}

// AsTree returns a directory, of this node or another, as a tree. It returns a bucket unchanged.
func AsTree(s Store, t Tree) Store {
	switch s := s.(type) {
	case *directory:
		view := *s
		view.tree = &t
		return &view
	case *remote:
		view := *s
		view.tree = &t
		return &view
	}
	return s
}

// Entry has the attributes of a file, folder or link. It is zero for an object in a bucket.
// Its times are nanoseconds since 1970, by the clock of its file system.
type Entry struct {
	// Mode has the type and the permissions. For a copy that was made stricter, they are those of its source.
	Mode     fs.FileMode `json:",omitempty"`
	Modified int64       `json:",omitempty"` // mtime, which programs can set
	Changed  int64       `json:",omitempty"` // ctime, which also a rename sets
	Born     int64       `json:",omitempty"` // of its inode; Modified if the file system does not keep that time
	// Copied has the permissions that Pharos last copied to it; zero if it is no copy. After chmod, Mode has others.
	Copied fs.FileMode `json:",omitzero"`

	// Only listings set these.
	Recent  bool `json:",omitempty"` // it may have changed after the listing began
	Empty   bool `json:",omitempty"` // it is a folder without entries
	Mounted bool `json:",omitzero"`  // it is a folder at which a volume is mounted; never before Linux 5.8
}

// IsLink reports whether it is a symbolic link.
func (e Entry) IsLink() bool { return e.Mode.Type() == fs.ModeSymlink }

// IsSpecial reports whether it is a socket, a pipe or a device.
func (e Entry) IsSpecial() bool { return !e.Mode.IsRegular() && !e.Mode.IsDir() && !e.IsLink() }

// HasTimeOf reports whether a copy has the modification time of its source, as exactly as its file system can.
func (e Entry) HasTimeOf(source Entry) bool {
	// Those of ext4, NTFS, some servers of NFS, ext3 and FAT.
	for _, unit := range []time.Duration{1, 100, time.Microsecond, time.Second, 2 * time.Second} {
		if e.Modified == source.Modified-source.Modified%int64(unit) {
			return true
		}
	}
	return false
}

// EntryHeader is the header of a write that gives an object in a tree its type and its modification time.
// Its value is Entry.Header. No store keeps it, and other stores must not get it.
const EntryHeader = "Pharos-Entry"

// Header returns the value of EntryHeader.
func (e Entry) Header() string { return fmt.Sprintf("%o %d", uint32(e.Mode), e.Modified) }

// parseEntry reads EntryHeader, and reports whether it is valid.
func parseEntry(header map[string]string) (e Entry, valid bool) {
	text, found := header[EntryHeader]
	if !found {
		return Entry{}, false
	}
	_, err := fmt.Sscanf(text, "%o %d", &e.Mode, &e.Modified)
	e.Mode &= fs.ModeType | fs.ModePerm
	if err != nil || e.IsSpecial() {
		return Entry{}, false
	}
	return e, true
}
