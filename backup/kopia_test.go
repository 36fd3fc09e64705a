package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/maintenance"
	"github.com/kopia/kopia/snapshot/policy"
	"github.com/kopia/kopia/snapshot/snapshotmaintenance"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestMaintenanceAfterTakeover expects that another node continues the maintenance.
func TestMaintenanceAfterTakeover(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put("a", []byte("a"))
	b.backup(b.open(), false)
	if err := b.open().Expire(t.Context(), Retention{Daily: 1}); err != nil {
		t.Fatal(err)
	}
	b.options.Folder = t.TempDir() // of another node
	r := b.open()
	if err := r.Expire(t.Context(), Retention{Daily: 1}); err != nil {
		t.Fatal(err)
	}
	if mine, err := maintenance.IsOwnedByThisUser(t.Context(), r.kopia); err != nil || !mine {
		t.Errorf("the other node may not maintain the repository: %v, %v", mine, err)
	}
	if name := r.kopia.ClientOptions().UsernameAtHost(); name != "pharos@pharos" { // the same on all nodes
		t.Errorf("the owner of the maintenance is %s, want pharos@pharos", name)
	}
	schedule, err := maintenance.GetSchedule(t.Context(), r.kopia)
	if err != nil || len(schedule.Runs) == 0 {
		t.Errorf("maintenance: %+v, %v", schedule, err)
	}
}

// maintain runs a full maintenance, also if none is due.
func maintain(r *Repository, safety maintenance.SafetyParameters) error {
	return r.write(context.Background(), func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		// kopia stamps contents in seconds, and each new version with a later second than the one before. So
		// after quick changes a stamp lies in the future, and the maintenance would skip that content as too new.
		err := w.ContentReader().IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(c content.Info) error {
			time.Sleep(time.Until(c.Timestamp()))
			return nil
		})
		if err != nil {
			return err
		}
		return snapshotmaintenance.Run(ctx, w, maintenance.ModeFull, true, safety)
	})
}

// TestSuspendedOwnerContinues runs the maintenance of a new owner while the former one is still making a recovery point.
func TestSuspendedOwnerContinues(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put("image", random(1, 50<<20))
	from, err := OpenSource(b.source)
	if err != nil {
		t.Fatal(err)
	}
	maintain := func() {
		next := *b
		next.options.Folder = t.TempDir()
		if err := maintain(next.open(), safety); err != nil {
			t.Error(err)
		}
	}
	former := b.open()
	p, err := former.Backup(t.Context(), from, false, &touching{after: 30 << 20, change: maintain})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(tree(t, b.source), tree(t, b.restore(p))); diff != "" {
		t.Errorf("(-source +restored):\n%s", diff)
	}
}

// TestKopiaDeletesNothing applies the retention rules of kopia, as its own program does.
func TestKopiaDeletesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	b := newBench(t)
	b.put("a", []byte("a"))
	r := b.open()
	const count = 12 // kopia keeps 10 of the same hour
	for range count {
		b.backup(r, false)
	}
	err := r.write(t.Context(), func(ctx context.Context, w repo.DirectRepositoryWriter) error {
		_, err := policy.ApplyRetentionPolicy(ctx, w, source, true)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if points, err := r.Points(t.Context()); err != nil || len(points) != count {
		t.Errorf("%d of %d recovery points are left, %v", len(points), count, err)
	}
	if err := r.Expire(t.Context(), Retention{Hourly: 1}); err != nil {
		t.Fatal(err)
	}
	if points, err := r.Points(t.Context()); err != nil || len(points) > 2 {
		t.Errorf("%d recovery points are left, %v", len(points), err)
	}
}

// TestBlockDevice copies one device to another.
func TestBlockDevice(t *testing.T) {
	tier.System(t)
	const size = 4 << 20
	device := func(data []byte) string {
		t.Helper()
		path := filepath.Join(t.TempDir(), "disk")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command("losetup", "--find", "--show", path).CombinedOutput()
		if err != nil {
			t.Fatalf("losetup: %v: %s", err, out)
		}
		name := strings.TrimSpace(string(out))
		t.Cleanup(func() {
			if out, err := exec.Command("losetup", "--detach", name).CombinedOutput(); err != nil {
				t.Errorf("losetup: %v: %s", err, out)
			}
		})
		return name
	}
	want := append(random(1, size/2), make([]byte, size/2)...)
	b := newBench(t)
	b.source = device(want)
	to := device(random(2, size))
	r := b.open()
	p := b.backup(r, false)
	if _, err := r.Restore(t.Context(), p, RestoreOptions{To: to}, &counts{}); !errors.Is(err, ErrDevice) {
		t.Errorf("without overwrite: %v", err)
	}
	refused := func(to, reason string) {
		t.Helper()
		before, _ := os.ReadFile(to)
		_, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{})
		if after, _ := os.ReadFile(to); !errors.Is(err, ErrUnfit) || !strings.Contains(err.Error(), reason) || string(before) != string(after) {
			t.Errorf("found %v, want %q and an unchanged device", err, reason)
		}
	}
	refused(device(random(3, size/2)), "expected at least 4194304")
	user, err := os.OpenFile(to, os.O_EXCL, 0) // as a mount does
	if err != nil {
		t.Fatal(err)
	}
	refused(to, "is mounted or in use")
	_ = user.Close()
	if _, err := r.Restore(t.Context(), p, RestoreOptions{To: to, Overwrite: true}, &counts{}); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(to); err != nil || string(got) != string(want) {
		t.Errorf("the devices differ: %v", err)
	}
	if err := os.Truncate(b.packs()[0], size/4); err != nil {
		t.Fatal(err)
	}
	b.options.Folder = "" // without the cache
	r = b.open()
	refused(device(random(4, size)), "is damaged at the target")
}

func TestRetention(t *testing.T) {
	at := func(text string) Point {
		when, err := time.Parse("2006-01-02 15:04", text)
		if err != nil {
			t.Fatal(err)
		}
		return Point{Time: when, End: when}
	}
	points := []Point{
		at("2026-12-17 16:30"), at("2026-12-17 16:00"), at("2026-12-17 15:00"), at("2026-12-16 23:00"), at("2026-12-16 01:00"),
		at("2026-12-14 00:00"), at("2026-12-13 23:59"), at("2026-11-30 12:00"), at("2025-12-31 12:00"),
	}
	inconsistent := at("2026-12-17 16:40")
	inconsistent.Changed = []string{"a"}
	gap := at("2026-12-17 15:30").Time
	for _, tc := range []struct {
		keep   Retention
		points []Point
		want   []int // indexes of the expired ones
		gaps   []time.Time
	}{
		{Retention{Hourly: 2}, points, []int{1, 3, 4, 5, 6, 7, 8}, nil},
		{Retention{Daily: 3}, points, []int{1, 2, 4, 6, 7, 8}, nil},
		{Retention{Weekly: 2}, points, []int{1, 2, 3, 4, 5, 7, 8}, nil},
		{Retention{Monthly: 2, Yearly: 2}, points, []int{1, 2, 3, 4, 5, 6}, nil},
		{Retention{Hourly: 1}, []Point{inconsistent, points[0], points[1]}, []int{2}, nil},
		{Retention{Daily: 3}, points, []int{1, 4, 6, 7, 8}, []time.Time{gap}},
		{Retention{Daily: 1}, points, []int{1, 3, 4, 5, 6, 7, 8}, []time.Time{gap}},
		{Retention{Hourly: 1}, nil, nil, nil},
	} {
		var want []Point
		for _, i := range tc.want {
			want = append(want, tc.points[i])
		}
		if diff := cmp.Diff(want, tc.keep.expired(tc.points, tc.gaps, inconsistent.End), cmp.AllowUnexported(Point{}), cmp.Comparer(func(a, b Point) bool { return a.Time.Equal(b.Time) })); diff != "" {
			t.Errorf("%+v (-want +got):\n%s", tc.keep, diff)
		}
	}
}

// TestDamageThatStopsMaintenance loses a block that the source no longer has. No space is freed while a recovery point needs
// that block, and each run says so. Afterwards the maintenance works again.
func TestDamageThatStopsMaintenance(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	safety = maintenance.SafetyNone
	defer func() { safety = maintenance.SafetyFull }()
	b := newBench(t)
	b.put("a", random(1, 100_000))
	p := b.backup(b.open(), false)
	check(t, os.Remove(b.packs()[0]))
	if err := verify(t, b.open(), p); !errors.Is(err, ErrDamaged) {
		t.Fatal(err)
	}
	b.put("a", random(2, 100_000))
	b.backup(b.open(), true)
	r := b.open()
	for range 2 {
		if err := r.Expire(t.Context(), Retention{Last: 2}); !errors.Is(err, ErrNotFreed) {
			t.Errorf("found %v, expected %v", err, ErrNotFreed)
		}
	}
	_ = r.Expire(t.Context(), Retention{Last: 1}) // the maintenance is not due
	check(t, maintain(r, maintenance.SafetyNone))
	check(t, r.Expire(t.Context(), Retention{Last: 1}))
}

// TestListsInManyPacks restores a tree whose folders have their lists in more packs than the cache holds.
func TestListsInManyPacks(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	const packs, folders = 4, 120
	defer func(usual int) { mostListed = usual }(mostListed)
	mostListed = 1
	b := newBench(t)
	r := b.open()
	var p Point
	for pack := range packs {
		for i := pack; i < folders; i += packs {
			check(t, os.MkdirAll(fmt.Sprintf("%s/%03d/%d", b.source, i, i), 0o700))
		}
		b.put("file", nil)
		p = b.backup(r, false)
	}
	counted := &requests{Store: b.options.Store}
	b.options.Store = counted
	b.restore(p)
	if counted.whole.Load() > 10*packs {
		t.Errorf("%d objects were read as a whole", counted.whole.Load())
	}
}
