package store_test

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestCopyGrantsNoMoreThanAnACL copies the file a/f between top folders of the group 50.
func TestCopyGrantsNoMoreThanAnACL(t *testing.T) {
	tier.System(t)
	const shared = "default u::7 u:61:7 g::7 m::7 o::0"
	for _, tc := range []struct {
		name, from, to, folder, file string // ACLs
		group                        int
		want                         fs.FileMode // 0 if its folder is closed
	}{
		{"inherited", shared, shared, "", "", 50, 0o660},
		{"one more writer", shared, shared, "", "u::6 u:61:6 u:62:6 g::6 m::6 o::0", 50, 0o660},
		{"the mask is not the group", shared, shared, "", "u::6 u:61:6 g::0 m::6 o::0", 50, 0o600},
		{"the group only reads", shared, shared, "", "u::6 u:61:6 g::4 m::6 o::0", 50, 0o640},
		{"a member is denied", shared, shared, "", "u::6 u:61:6 u:62:0 g::6 m::6 o::0", 50, 0o600},
		{"an entry is removed", shared, shared, "", "u::6 g::6 m::6 o::0", 50, 0o600},
		{"the ACL is removed", shared, shared, "", "u::6 g::6 o::0", 50, 0o600},
		{"another group", shared, shared, "", "", 51, 0o600},
		{"the group is named", shared, shared, "", "u::6 u:61:6 g::6 g:50:6 m::6 o::0", 51, 0o660},
		{"Samba", shared, shared, "", "windows", 50, 0o600},
		{"a closed folder", shared, shared, "u::7 u:61:7 u:62:0 g::7 m::7 o::0", "", 50, 0},
		{"all but one may read", "", "", "", "u::6 u:62:0 g::4 m::4 o::4", 50, 0o600},
		{"all may read", "", "", "", "u::6 u:62:6 g::4 m::6 o::4", 50, 0o644},
		{"a default ACL only at the target", "", shared, "", "u::6 u:62:6 g::0 m::6 o::0", 50, 0o600},
	} {
		from, to := t.TempDir(), t.TempDir()
		storetest.SetACL(t, from, tc.from)
		storetest.SetACL(t, to, tc.to)
		err := errors.Join(os.Chmod(from, 0o775), os.Chown(from, 0, 50), os.Chmod(to, 0o775), os.Chown(to, 0, 50),
			os.Mkdir(from+"/a", 0o775), os.Chown(from+"/a", 0, 50), os.WriteFile(from+"/a/f", nil, 0o664), os.Chown(from+"/a/f", 0, tc.group))
		storetest.SetACL(t, from+"/a", tc.folder)
		storetest.SetACL(t, from+"/a/f", tc.file)

		source, sourceErr := storetest.OpenDir(t, from).Stat(t.Context(), "a/f")
		target := storetest.OpenDir(t, to)
		_, putErr := target.Put(t.Context(), store.Write{Key: "a/f", Body: strings.NewReader(""), Header: source.Header})
		copied, copyErr := target.Stat(t.Context(), "a/f")
		if err := errors.Join(err, sourceErr, putErr, copyErr); err != nil {
			t.Fatal(err)
		}
		modes := storetest.ModesIn(t, to)
		if modes["a/"]&0o011 == 0 {
			modes["a/f"] = 0
		}
		if modes["a/f"] != tc.want || store.MoreOpen(copied, source, "a/f") {
			t.Errorf("%s: found %04o, expected %04o; source: %v, copy: %v", tc.name, modes["a/f"], tc.want, source.Header, copied.Header)
		}
	}
}
