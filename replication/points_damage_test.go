//go:build !race

package replication

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/meter"
)

func (b *guardBench) verify() (Status, bool, []policy.AlarmStatus) {
	return b.order(Orders{Full: true})
}

// order orders a run, and returns the state after it with its alarms.
func (b *guardBench) order(o Orders) (s Status, complete bool, alarms []policy.AlarmStatus) {
	b.t.Helper()
	numbers, err := b.owner.OrderRun(b.t.Context(), "vms", "", o)
	if err != nil {
		b.t.Fatal(err)
	}
	await(b.t, b.owner, func(s Status) bool { return s.Ended == numbers["there"] })
	s = only(b.t, b.owner)
	return s, s.Complete == numbers["there"], Alarms(b.bench.cfg, []Status{s}, nil, time.Now())
}

func (b *guardBench) removePacks() {
	packs, err := filepath.Glob(filepath.Join(b.dataset.Targets[0].Dir, "vms/p*"))
	for _, pack := range packs {
		err = errors.Join(err, os.Remove(pack))
	}
	if err != nil || len(packs) == 0 {
		b.t.Fatal(packs, err)
	}
}

func TestHealedDamageIsReported(t *testing.T) {
	b := newGuardBench(t)
	b.removePacks()
	s, complete, alarms := b.verify()
	if complete || s.Damage == nil || !s.Damage.Repaired || len(s.Damage.Points) > 0 || len(alarms) != 1 {
		t.Fatalf("found %+v with the alarms %+v, expected damage that is repaired", s.Damage, alarms)
	}
	if s, complete, alarms = b.verify(); !complete || s.Damage != nil || len(alarms) > 0 {
		t.Errorf("the second verification has found %+v, with the alarms %+v", s.Damage, alarms)
	}
}

func TestDamagedPointIsNamedAndAvoided(t *testing.T) {
	b := newGuardBench(t, func(d *Dataset) { d.Points.Retention.Last = 10 })
	first, err := Choose(t.Context(), []Dataset{b.dataset}, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	b.removePacks()
	if err := b.dataset.Try(t.Context(), first[0]); !errors.Is(err, backup.ErrDamaged) {
		t.Errorf("found %v, expected that a trial misses the pack", err)
	}
	if err := os.WriteFile(filepath.Join(b.source, "image"), []byte("other"), 0o600); err != nil {
		t.Fatal(err)
	}
	s, complete, _ := b.verify()
	if complete || s.Damage.of(first[0].Point) != "it has lost image" {
		t.Fatalf("found %q, expected the first recovery point", s.Damage.Lines())
	}
	found, err := b.dataset.Restorable(t.Context(), "", nil)
	if last := len(found.Points) - 1; err != nil || found.Points[last].Verified || found.Points[last].Damage == "" || !found.Points[0].Verified {
		t.Errorf("found %+v, %v, expected that only the first one is damaged", found.Points, err)
	}
	b.run(true, InSync, "")
	if _, complete, alarms := b.verify(); !complete || len(alarms) > 0 {
		t.Errorf("found the alarms %+v about damage that was accepted", alarms)
	}
}

func TestOnlyKnownDamageIsAccepted(t *testing.T) {
	b := newGuardBench(t)
	b.removePacks()
	if s, complete, alarms := b.order(Orders{Full: true, Accept: true}); complete || len(alarms) != 1 {
		t.Errorf("found %+v with the alarms %+v, expected damage that nobody has accepted", s.Damage, alarms)
	}
}

func TestTriedDamageIsAvoided(t *testing.T) {
	b := newGuardBench(t, func(d *Dataset) { d.Points.Retention.Last = 10 })
	b.order(Orders{})
	latest, err := b.owner.Choose(t.Context(), []string{"vms"}, "", time.Time{}, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	earlier, err := b.owner.Choose(t.Context(), []string{"vms"}, "", time.Time{}, time.Time{}, latest...)
	if err != nil || !earlier[0].Point.Before(latest[0].Point) || !earlier[0].Behind {
		t.Errorf("found %+v, %v, expected the recovery point before %s", earlier, err, latest[0].Point)
	}
}

func TestTimeInTheFutureIsAnError(t *testing.T) {
	b := newGuardBench(t)
	_, err := b.dataset.Restore(t.Context(), RestoreRequest{To: t.TempDir(), At: time.Now().Add(time.Hour)}, &meter.Progress{})
	if err == nil || !strings.Contains(err.Error(), "UTC now, and this host has the zone") {
		t.Errorf("found %v, expected the present time and the zone", err)
	}
}

// No run notices the loss here, because the node has stopped.
func TestUnnoticedLossIsNamed(t *testing.T) {
	b := newGuardBench(t, func(d *Dataset) { d.Points.Retention.Last = 10 })
	folder, before := filepath.Join(b.dataset.Targets[0].Dir, "vms"), t.TempDir()
	if err := os.CopyFS(before, os.DirFS(folder)); err != nil {
		t.Fatal(err)
	}
	b.order(Orders{})
	b.stop()
	b.stop = func() {}
	between := time.Now().Add(time.Second)
	objects, _ := filepath.Glob(folder + "/[pqx]*")
	for _, path := range objects {
		if _, err := os.Stat(filepath.Join(before, filepath.Base(path))); err != nil {
			_ = os.Remove(path) // the test fails if the recovery point stays
		}
	}
	d := b.owner.config().Datasets[0]
	if found, err := d.Restorable(t.Context(), "", nil); err != nil || len(found.Points) != 1 || len(found.Lost) != 1 {
		t.Errorf("found %d recovery points, the losses %v and %v, expected one of each", len(found.Points), found.Lost, err)
	}
	if found, err := Choose(t.Context(), []Dataset{d}, time.Time{}); err != nil || !found[0].Behind {
		t.Errorf("found %+v and %v, expected a state that is behind", found, err)
	}
	for _, at := range []time.Time{{}, between} {
		_, restored := d.Restore(t.Context(), RestoreRequest{To: t.TempDir(), At: at}, &meter.Progress{})
		for _, err := range []error{restored, d.List(t.Context(), RestoreRequest{At: at}, 0, func(backup.Entry) {})} {
			if err == nil || !strings.Contains(err.Error(), "is lost: restore to") {
				t.Errorf("at %v: found %v, expected the loss", at, err)
			}
		}
	}
}

func TestDataThatReturnsIsStoredAgain(t *testing.T) {
	b := newGuardBench(t, func(d *Dataset) { d.Points.Retention.Last = 10 })
	b.removePacks()
	for i, content := range []string{"other", "content"} {
		if err := os.WriteFile(filepath.Join(b.source, "image"), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		b.order(Orders{Full: i == 0})
	}
	to := t.TempDir()
	_, err := b.dataset.Restore(t.Context(), RestoreRequest{To: to}, &meter.Progress{})
	if found, _ := os.ReadFile(filepath.Join(to, "image")); err != nil || string(found) != "content" {
		t.Errorf("found %q and %v, expected the data that has returned", found, err)
	}
}
