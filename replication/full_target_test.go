package replication

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// TestFullTarget copies to a file system that is full, and later read-only. Each time the copy continues after the repair.
func TestFullTarget(t *testing.T) {
	tier.System(t)
	b := newBench(t)
	dir := b.cfg.Datasets[0].Targets[0].Dir
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=2m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	remount := func(flags uintptr, size string) {
		t.Helper()
		if err := unix.Mount("", dir, "", unix.MS_REMOUNT|flags, "size="+size); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"a", "b", "c"} {
		storetest.Put(t, b.source, key, strings.Repeat(key, 1<<20))
	}
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		expect := func(want Condition, reason string) {
			t.Helper()
			time.Sleep(5 * time.Minute)
			var s Status
			for range 60 { // another attempt may be under way
				time.Sleep(time.Second)
				if s = only(t, r); s.Condition == want && strings.Contains(s.Reason, reason) {
					return
				}
			}
			t.Errorf("%s: %q, want %s: %q", s.Condition, s.Reason, want, reason)
		}
		expect(Failing, "the store is full")
		remount(0, "20m")
		expect(InSync, "")
		b.expect(t, true)
		remount(unix.MS_RDONLY, "20m")
		storetest.Put(t, b.source, "d", "new")
		expect(Failing, "the store is read-only")
		remount(0, "20m")
		expect(InSync, "")
		b.expect(t, true)
	})
}
