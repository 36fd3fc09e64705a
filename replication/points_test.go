//go:build !race

// The derivation of keys would take most of a minute under the race detector.

package replication

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/scloudstack/pharos/recovery"
)

// pointRun returns a run for recovery points of a new folder, and the folder.
func pointRun(t *testing.T) (*run, string) {
	t.Helper()
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(t.TempDir(), "key")
	source := t.TempDir()
	if err := errors.Join(os.WriteFile(key, []byte(identity.String()), 0o600), os.WriteFile(filepath.Join(source, "image"), []byte("content"), 0o600)); err != nil {
		t.Fatal(err)
	}
	d := Dataset{
		Name: "vms", Source: Location{Settings: Settings{Dir: source}},
		Points: &Points{KeyFile: key, Retention: recovery.Retention{Daily: 1}},
	}
	to := Place{openDir(t, t.TempDir()), "vms/"}
	return &run{copier: newCopier(Place{}, to, true, newLimiter(0), &Progress{Started: time.Now()}), dataset: d, target: "there", spoolDir: t.TempDir()}, source
}

// points returns the number of recovery points at the target.
func (r *run) points(t *testing.T) int {
	t.Helper()
	o, err := r.dataset.pointOptions(Location{Prefix: r.to.Prefix}, "")
	if err != nil {
		t.Fatal(err)
	}
	o.Store = r.to.Store
	repository, err := recovery.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer repository.Close()
	all, err := repository.Points(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}

func TestRecoveryPoints(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, source := pointRun(t)
	if err := r.do(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := r.points(t); n != 1 {
		t.Errorf("%d recovery points after the first run", n)
	}
	r.full = true
	if err := r.do(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r.progress.DoneObjects.Load() != 3 { // the second run reads, then verifies
		t.Errorf("%d files are done", r.progress.DoneObjects.Load())
	}
	before := r.points(t)
	if err := os.Remove(filepath.Join(source, "image")); err != nil {
		t.Fatal(err)
	}
	for _, reason := range []string{"source is empty", "source is unreadable"} {
		var blocked *BlockedError
		if err := r.do(t.Context()); !errors.As(err, &blocked) || !strings.HasPrefix(blocked.Reason, reason) {
			t.Errorf("got %v, want %q", err, reason)
		}
		if err := os.RemoveAll(source); err != nil {
			t.Fatal(err)
		}
	}
	if n := r.points(t); n != before {
		t.Errorf("%d of %d recovery points are left although the dataset is blocked", n, before)
	}
}

// TestSnapshotCommands logs the commands to a file.
func TestSnapshotCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, source := pointRun(t)
	log := filepath.Join(t.TempDir(), "log")
	say := func(text string) []string { return []string{"/bin/sh", "-c", text} }
	p := r.dataset.Points
	p.Pre, p.Post = say("echo pre >> "+log), say("echo post >> "+log)
	expect := func(want string) {
		t.Helper()
		got, err := os.ReadFile(log)
		if text := strings.Join(strings.Fields(string(got)), " "); err != nil || text != want {
			t.Errorf("commands: %q, want %q, %v", text, want, err)
		}
		if err := os.Remove(log); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.do(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect("pre post")

	p.Pre = say("echo pre >> " + log + "; echo no space left; exit 5")
	if err := r.do(t.Context()); err == nil || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("a failed command: %v", err)
	}
	expect("pre post")

	p.Pre = say("echo pre >> " + log)
	if err := os.RemoveAll(source); err != nil {
		t.Fatal(err)
	}
	if err := r.do(t.Context()); err == nil {
		t.Error("no error without a source")
	}
	expect("pre post")

	// The node was killed while the snapshot existed.
	mark := snapshotMark(r.spoolDir, "vms")
	if err := os.WriteFile(mark, []byte("exists\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := p.removeLeftSnapshot(t.Context(), mark); err != nil {
			t.Fatal(err)
		}
	}
	expect("post")
}

// TestPointsOnSchedule runs the whole job.
func TestPointsOnSchedule(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, _ := pointRun(t)
	d := r.dataset
	d.Incremental, d.RPO = Every(time.Hour), 2*time.Hour
	d.Targets = []Location{{Name: "there", Settings: Settings{Dir: r.to.Store.String()}, Prefix: r.to.Prefix}}
	b := &bench{cfg: Config{Active: true, Folder: t.TempDir(), Datasets: []Dataset{d}}}
	node, stop := b.node(t, "a")
	defer stop()
	await(t, node, func(s Status) bool { return s.Condition == InSync })
	if s := only(t, node); time.Since(s.CompleteTo) > time.Minute || s.Next.Sub(s.Started) != time.Hour {
		t.Errorf("%+v", s)
	}
	if n := r.points(t); n != 1 {
		t.Errorf("%d recovery points", n)
	}
}
