package objects

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/store/storetest"
)

func TestWrongClockKeepsTheTrash(t *testing.T) {
	source, target := Place{storetest.OpenTree(t, t.TempDir()), ""}, Place{storetest.OpenTree(t, t.TempDir()), ""}
	run := func(now time.Time, trusted bool) []string {
		t.Helper()
		if err := pass(t, source, target, func(r *Pass) { r.opts.Clock = func() (time.Time, bool) { return now, trusted } }); err != nil {
			t.Fatal(err)
		}
		return storetest.Keys(t, target.Store, trashPrefix("photos"))
	}
	noon := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	storetest.Put(t, source.Store, "a", "first")
	run(noon, true)
	storetest.Put(t, source.Store, "a", "second")
	if trash := run(noon, true); len(trash) != 1 || trash[0] != trashPrefix("photos")+"20261201T120000Z/a" {
		t.Errorf("found the trash %q, expected a with the date of the node's clock", trash)
	}
	if trash := run(noon.AddDate(2, 0, 0), false); len(trash) != 1 {
		t.Errorf("with a wrong clock: found the trash %q, expected a", trash)
	}
	if trash := run(noon.AddDate(2, 0, 0), true); len(trash) != 0 {
		t.Errorf("after two years: found the trash %q, expected none", trash)
	}
}
