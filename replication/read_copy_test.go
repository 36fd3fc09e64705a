package replication

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestReadCopyFindsUselessCopies(t *testing.T) {
	dir := t.TempDir()
	d := Dataset{Name: "photos", Targets: []Location{{Name: "far", Site: "remote", Dir: dir}}}
	expect := func(want string) {
		t.Helper()
		read, err := d.ReadCopy(t.Context(), "remote", t.TempDir()+"/photos", 0, &meter.Progress{})
		if got := fmt.Sprint(cmp.Or[any](err, fmt.Sprint(read.Unverified, " unverified: ", read.Reason))); !strings.Contains(got, want) {
			t.Errorf("found %q, expected %q", got, want)
		}
	}
	overwrite := func(name string) {
		if err := os.WriteFile(dir+"/"+name, []byte("encrypted"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	expect("has no objects")
	storetest.Put(t, storetest.OpenDir(t, dir), "a", "one")
	storetest.Put(t, storetest.OpenDir(t, dir), "b", "two")
	expect("0 unverified")
	overwrite("a")
	expect("1 unverified: another program")
	overwrite("b")
	expect("changed all files")
}
