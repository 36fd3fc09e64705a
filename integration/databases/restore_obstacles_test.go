package databases

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// testObstacles starts restores in place that can't work, while a customer writes. None of its requests may fail.
func testObstacles(t *testing.T, e restorable) {
	r := startRestoring(t, e, strings.NewReplacer(
		"start: [/bin/sh, DIR/start, city-a]", "start: [DIR/shell, DIR/start, city-a]",
		"to: city-a, services", "to: city-a, hooks: {fence: {exec: [/bin/false]}, start: {exec: [/bin/true]}}, services",
	).Replace(restoreConfig), "remote")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r.write("first")
	r.awaitStored()
	pieces := r.objects("log/*/*")
	r.write("second")
	r.awaitStored()
	later := slices.DeleteFunc(r.objects("log/*/*"), func(path string) bool { return slices.Contains(pieces, path) })
	at := r.write("third").UTC().Format(time.DateTime)
	r.write("fourth")
	r.awaitStored()

	var failed atomic.Bool
	connect := e.at("city-a")
	writes := startLoad(t, "checker-load", 1, func(errors int) client {
		failed.Store(errors > 0)
		return connect(errors)
	})
	refused := func(answers, at string, texts ...string) {
		t.Helper()
		out, err := r.pharos("city-b", answers, "restore", "orders", "--at", at, "--reason", "INC-12")
		for _, text := range texts {
			if err == nil || !strings.Contains(out, text) {
				t.Errorf("found %v, expected %q in\n%s", err, text, out)
			}
		}
		writes.more(t)
		if failed.Load() {
			t.Fatalf("a request of the customer has failed during\n%s", out)
		}
	}
	hidden := func(path string) (undo func()) {
		must(os.Rename(path, r.dir+"/hidden"))
		return func() { must(os.Rename(r.dir+"/hidden", path)) }
	}

	refused("yes\n", at, "the node can't run stop or start")
	must(os.Symlink("/bin/sh", r.dir+"/shell"))

	refused("yes\n", time.Now().UTC().Add(time.Hour).Format(time.DateTime), "in the future", "UTC now")

	volume := filepath.Join(e.dir, "city-a", "volume")
	must(errors.Join(os.Mkdir(volume, 0o755), syscall.Mount("tmpfs", volume, "tmpfs", 0, "")))
	t.Cleanup(func() { _ = syscall.Unmount(volume, syscall.MNT_DETACH) }) // after a failure
	refused("yes\n", at, "has volumes inside", volume)
	must(errors.Join(syscall.Unmount(volume, 0), os.Remove(volume)))

	undo := hidden(later[0])
	refused("yes\n", at, "the log has a gap", "restore to ")
	undo()

	undo = hidden(r.objects("base/p*")[0])
	refused("yes\n", at, "is damaged", "no earlier one is intact")
	undo()

	refused("no\n", at, "Data loss", "not confirmed")
	refused("yes\nno\n", at, "hooks.fence has failed", "rolled back")
	writes.stop()
	must(writes.missing(e.rows("city-a")))
}

// objects returns the paths in the vault that match a pattern.
func (r *restoring) objects(pattern string) []string {
	all, err := filepath.Glob(filepath.Join(r.dir, "vault/orders", pattern))
	if len(all) == 0 {
		r.t.Fatalf("found no %s in the vault (%v)", pattern, err)
	}
	return all
}
