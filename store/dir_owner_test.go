package store

import (
	"encoding/binary"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// aclWith returns an ACL with all rights for the owner, the group and one more user, in the format of Linux.
func aclWith(user uint32) []byte {
	acl := []byte{2, 0, 0, 0}
	for _, e := range [][3]uint32{{0x01, 7, 0}, {0x02, 7, user}, {0x04, 7, 0}, {0x10, 7, 0}, {0x20, 0, 0}} {
		acl = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(acl, e[0]|e[1]<<16), e[2])
	}
	return acl
}

func TestCopiesTakeTheOwnerOfTheTopFolder(t *testing.T) {
	tier.System(t)
	const user, group, colleague = 33, 34, 35
	for _, tc := range []struct {
		name, source string // the source has other numbers
		acl          bool
		folder, file fs.FileMode
	}{
		{"the group of the top folder", "755:0 750:1001 2770:1001 4660:1001", false, 0o770, 0o660},
		{"another group", "755:0 755:1001 775:7 664:7", false, 0o755, 0o644},
		{"an ACL at the source only", "755:0 755:1001 770:-1 660:-1", false, 0o700, 0o600},
		{"ACLs at both", "755:0 770:-1 770:-1 660:-1", true, 0o770, 0o660},
	} {
		d := check(newDirectory(t.TempDir(), []string{"images/"}))
		top := filepath.Join(d.root, "images")
		err := os.Mkdir(top, 0o750)
		if err == nil && tc.acl {
			err = unix.Setxattr(top, defaultACLAttribute, aclWith(colleague), 0)
		}
		if err != nil || os.Chown(top, user, group) != nil {
			t.Fatal(err)
		}
		source := Object{Header: map[string]string{ModeHeader: tc.source}}
		if _, err := d.Put(t.Context(), Write{Key: "images/a/b", Body: strings.NewReader(""), Header: source.Header}); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]fs.FileMode{"a": tc.folder, "a/b": tc.file} {
			var stat syscall.Stat_t
			_ = syscall.Stat(filepath.Join(top, name), &stat)
			size, _ := unix.Getxattr(filepath.Join(top, name), aclAttribute, nil)
			if got := modeOf(t, top, name); got != want || stat.Uid != user || stat.Gid != group || size > 0 != tc.acl {
				t.Errorf("%s: %s has %v, %d:%d and an ACL of %d bytes, expected %v", tc.name, name, got, stat.Uid, stat.Gid, size, want)
			}
		}
		if copied, err := d.Stat(t.Context(), "images/a/b"); err != nil || MoreOpen(copied, source, "a/b") {
			t.Errorf("%s: each full run would copy it again: %v, %v", tc.name, copied.Header, err)
		} else if err := d.Delete(t.Context(), copied.Key, copied.ETag); err != nil || modeOf(t, top) != 0o750 {
			t.Errorf("%s: the top folder must outlast its last file: %v", tc.name, err)
		}
	}
}
