package dblog

import (
	"archive/tar"
	"testing"
)

// TestOwner expects the IDs that a user has on this host, and those of the backup if there is no such user.
func TestOwner(t *testing.T) {
	for name, want := range map[string][2]int{"root": {0, 0}, "no-such-user": {4711, 4712}} {
		if uid, gid := owner(&tar.Header{Uname: name, Uid: 4711, Gid: 4712}); uid != want[0] || gid != want[1] {
			t.Errorf("%s: found the IDs %d and %d, want %v", name, uid, gid, want)
		}
	}
}
