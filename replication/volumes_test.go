package replication

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/tier"
)

// mountVolume mounts a new volume at a folder of a store. After unmount, mount brings it back with its files.
func (f folders) mountVolume(t *testing.T, in, folder string) (unmount, mount func()) {
	t.Helper()
	volume, point := t.TempDir(), filepath.Join(f[in], folder)
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	mount = func() { must(unix.Mount(volume, point, "", unix.MS_BIND, "")) }
	unmount = func() { must(unix.Unmount(point, 0)) }
	must(os.Mkdir(point, 0o755))
	mount()
	t.Cleanup(func() { _ = unix.Unmount(point, 0) })
	return unmount, mount
}

func TestMissingVolumeOfSource(t *testing.T) {
	tier.System(t)
	visit(t, func(t *testing.T, w *town) {
		unmount, mount := w.mountVolume(t, "a", "volume")
		w.put("a", "other=1", "volume/x=1", "volume/y=1")
		time.Sleep(twoTurns)
		unmount()
		w.put("a", "volume/stray=2") // the application uses the mount point
		w.rest(time.Minute)
		time.Sleep(twoTurns)
		for _, s := range w.r.Status() {
			w.expect(t, s.Target, "other=1 volume/stray=2 volume/x=1 volume/y=1")
			if s.Condition != Blocked || !strings.Contains(s.Reason, "volume/ is no longer mounted") {
				t.Errorf("the copy in %s is %s: %s", s.Target, s.Condition, s.Reason)
			}
		}

		mount()
		w.remove(t, "a", "volume/y")
		time.Sleep(twoTurns)
		w.expectAll("other=1 volume/x=1")

		// Its files move to the disk of the store.
		unmount()
		w.remove(t, "a", "volume/stray")
		w.put("a", "volume/x=1")
		time.Sleep(twoTurns)
		w.remove(t, "a", "volume/x")
		time.Sleep(twoTurns)
		w.expectAll("other=1")
	})
}

func TestMissingVolumeHidesNoOtherDamage(t *testing.T) {
	text := ChangeText(&backup.Change{Unmounted: "archive", Files: 110, OfFiles: 115})
	if !strings.Contains(text, "archive/") || !strings.Contains(text, "110 of 115 files") {
		t.Errorf("found %q, expected the volume and all changed files", text)
	}
}

// TestMissingVolumeOfFormerSource restarts a drained site without a volume. Its files were not deleted there.
func TestMissingVolumeOfFormerSource(t *testing.T) {
	tier.System(t)
	visit(t, func(t *testing.T, w *town) {
		unmount, _ := w.mountVolume(t, "a", "volume")
		w.put("a", "other=1", "volume/x=1")
		time.Sleep(3 * twoTurns)
		w.move("b")
		unmount()
		time.Sleep(2 * twoTurns)
		w.expectAll("other=1 volume/x=1")
	})
}

// TestExcludedVolumeIsNotMissing follows the advice of the doctor after a move. Late changes must still be collected.
func TestExcludedVolumeIsNotMissing(t *testing.T) {
	tier.System(t)
	visit(t, func(t *testing.T, w *town) {
		w.mountVolume(t, "a", "volume")
		w.put("a", "other=1", "volume/x=1")
		time.Sleep(3 * twoTurns)
		w.move("b")
		setExclude(t, w.r, "/volume/")
		w.put("a", "other=late")
		time.Sleep(2 * twoTurns)
		w.expectAll("other=late volume/x=1")
	})
}
