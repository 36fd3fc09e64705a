package backup

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestMissingVolumeIsSuspect loses a volume with far less than max_change.
func TestMissingVolumeIsSuspect(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	r, volume, point := b.open(), t.TempDir(), b.source+"/volume"
	expect := func(state string, suspect bool) {
		t.Helper()
		if p := b.guardedBackup(r); (p.Suspect != nil) != suspect {
			t.Errorf("%s: found the change %+v", state, p.Suspect)
		}
	}
	for i := range 20 {
		b.put(fmt.Sprint(i), random(uint64(i), 100))
	}
	check(t, os.Mkdir(point, 0o755))
	check(t, unix.Mount(volume, point, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(point, 0) })
	b.put("volume/x", []byte("x"))
	expect("mounted", false)

	check(t, unix.Unmount(point, 0))
	expect("missing", true)
	b.put("volume/stray", []byte("stray"))
	expect("with a file in the mount point", true)
	check(t, os.RemoveAll(point))
	expect("without its mount point", true)

	b.put("volume/x", []byte("x"))
	check(t, os.Remove(b.source+"/0"))
	expect("moved to the disk of the source", false)
}
