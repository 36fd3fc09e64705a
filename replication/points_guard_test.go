//go:build !race

package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/store/storetest"
)

// guardBench runs a dataset with recovery points on one node at a time.
type guardBench struct {
	*bench
	*pointRig
	t      *testing.T
	source string
	owner  *Replicator
	stop   func()
}

func newGuardBench(t *testing.T, changes ...func(*Dataset)) *guardBench {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, source := newPointRig(t)
	d := r.dataset
	d.Incremental, d.MaxChange = Every(time.Hour), 0.2
	for _, change := range changes {
		change(&d)
	}
	cfg := Config{Active: true, Signers: signers("a", "b"), Folder: t.TempDir(), Datasets: []Dataset{d}}
	b := &guardBench{bench: &bench{cluster: &fakeCluster{}, cfg: cfg}, pointRig: r, t: t, source: source}
	b.write("good")
	b.owner, b.stop = b.node(t, "a")
	t.Cleanup(func() { b.stop() })
	await(t, b.owner, func(s Status) bool { return s.Condition == InSync })
	return b
}

func (b *guardBench) write(text string) {
	for i := range 20 {
		if err := os.WriteFile(filepath.Join(b.source, fmt.Sprint(i)), fmt.Append(nil, text, i), 0o600); err != nil {
			b.t.Fatal(err)
		}
	}
}

// run orders a run, and compares the condition and the alarm after it.
func (b *guardBench) run(accept bool, want Condition, alarm policy.AlarmCode) Status {
	b.t.Helper()
	await(b.t, b.owner, func(s Status) bool { return s.Owner == b.owner.config().Node })
	var order uint64
	if err := b.owner.Order(b.t.Context(), "vms", "", func(o *Orders) { o.Run++; o.Accept, order = accept, o.Run }); err != nil {
		b.t.Fatal(err)
	}
	await(b.t, b.owner, func(s Status) bool { return s.Ended == order })
	s := only(b.t, b.owner)
	var got policy.AlarmCode
	for _, a := range Alarms(b.bench.cfg, []Status{s}, nil, time.Now()) {
		if got += a.Code; (a.Severity == policy.Critical) != (a.Code == policy.AlarmPointsLost) {
			b.t.Errorf("%s is %s", a.Code, a.Severity)
		}
	}
	if s.Condition != want || got != alarm || (s.Complete == order) != (want == InSync) {
		b.t.Fatalf("found the alarm %q and %+v, expected %q and %s", got, s, alarm, want)
	}
	return s
}

func TestDamagedSourceDisplacesNothing(t *testing.T) {
	b := newGuardBench(t)
	b.write("encrypted")
	good := b.run(false, Suspect, policy.AlarmPointSuspect).Suspect.Good

	b.stop() // the next owner knows nothing, not even the state
	if err := os.Remove(filepath.Join(b.dataset.Targets[0].Dir, leaseKey("vms"))); err != nil {
		t.Fatal(err)
	}
	b.bench.cfg.Folder = t.TempDir()
	b.owner, b.stop = b.node(t, "b")
	b.run(false, Suspect, policy.AlarmPointSuspect)
	to := t.TempDir()
	_, err := b.dataset.Restore(t.Context(), RestoreRequest{To: to, At: good}, &meter.Progress{})
	if content, _ := os.ReadFile(filepath.Join(to, "7")); err != nil || string(content) != "good7" {
		t.Errorf("restored %q, %v", content, err)
	}

	b.run(true, InSync, "")
	b.run(false, InSync, "")
}

func TestLostRepositoryWaitsForAccept(t *testing.T) {
	b := newGuardBench(t)
	store, aside := b.dataset.Targets[0].Dir, filepath.Join(t.TempDir(), "vms")
	folder := filepath.Join(store, "vms")
	if err := os.Rename(folder, aside); err != nil {
		t.Fatal(err)
	}
	if _, known := b.run(false, Blocked, policy.AlarmPointsLost).RPO(time.Now()); known {
		t.Error("the RPO is known without recovery points")
	}
	if err := os.Rename(aside, folder); err != nil {
		t.Fatal(err)
	}
	b.run(false, InSync, "")

	b.stop() // the state in the store is lost too
	if err := errors.Join(os.RemoveAll(store), os.Mkdir(store, 0o700)); err != nil {
		t.Fatal(err)
	}
	b.owner, b.stop = b.node(t, "a")
	b.run(false, Blocked, policy.AlarmPointsLost)
	if _, err := b.dataset.Restorable(t.Context(), "", nil); !errors.Is(err, backup.ErrNone) {
		t.Errorf("found %v, expected no new repository", err)
	}
	b.run(true, InSync, "")
	if result, err := b.dataset.Restore(t.Context(), RestoreRequest{To: t.TempDir()}, &meter.Progress{}); err != nil || result.Files.Files != 21 {
		t.Errorf("restored %+v, %v", result.Files, err)
	}
}

func TestLostRepositoryIsNoticedBetweenRuns(t *testing.T) {
	r, _ := newPointRig(t)
	r.state = State{Condition: InSync, Stored: 1}
	for _, key := range []string{"vms/kopia.repository", "vms/xn0"} {
		storetest.Put(t, r.home.Store, key, "content")
	}
	synctest.Test(t, func(t *testing.T) {
		defer start(t.Context(), func(ctx context.Context) { pointMethod{}.watchRepository(ctx, r.job, r.home.Place) })()
		for _, lost := range []bool{false, true} {
			time.Sleep(repositoryInterval + time.Second)
			if s := r.status(); s.Lost != lost {
				t.Errorf("found %+v, expected lost: %v", s, lost)
			}
			if err := os.RemoveAll(filepath.Join(r.dataset.Targets[0].Dir, "vms/xn0")); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestRestoreUsesThePointThatWasMadeLast(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, source := newPointRig(t)
	for _, years := range []int{1, 0} {
		want := fmt.Sprint("years ahead: ", years)
		r.clock = func() (time.Time, bool) { return time.Now().AddDate(years, 0, 0), true }
		if err := errors.Join(os.WriteFile(filepath.Join(source, "image"), []byte(want), 0o600), r.do(t.Context())); err != nil {
			t.Fatal(err)
		}
		to := t.TempDir()
		_, err := r.dataset.Restore(t.Context(), RestoreRequest{To: to}, &meter.Progress{})
		if got, _ := os.ReadFile(filepath.Join(to, "image")); err != nil || string(got) != want {
			t.Errorf("restored %q, %v, expected %q", got, err, want)
		}
	}
}
