//go:build !race

// The derivation of keys would take most of a minute under the race detector.

package replication

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

// pointRig makes recovery points without a lease.
type pointRig struct {
	*job
	request
	progress *meter.Progress
}

func (r *pointRig) do(ctx context.Context) error {
	return r.dataset.method().run(ctx, r.job, r.request, r.progress).err
}

// newPointRig returns a rig for recovery points of a new folder, and the folder.
func newPointRig(t *testing.T) (*pointRig, string) {
	t.Helper()
	key := filepath.Join(t.TempDir(), "key")
	source := t.TempDir()
	if err := errors.Join(os.WriteFile(key, []byte(testkit.NewRecoveryKey()), 0o600), os.WriteFile(filepath.Join(source, "image"), []byte("content"), 0o600)); err != nil {
		t.Fatal(err)
	}
	d := Dataset{
		Name: "vms", Source: Location{Settings: Settings{Dir: source}},
		Points: &Points{KeyFile: key, Retention: backup.Retention{Daily: 1}},
	}
	d.trust = Config{}.readOnly()
	to := objects.Place{Store: storetest.OpenDir(t, t.TempDir()), Prefix: "vms/"}
	d.Targets = []Location{{Name: "there", Dir: to.Store.String(), Prefix: to.Prefix}}
	j := newJob(Config{Folder: t.TempDir()}, d, d.Targets[0], slog.New(slog.DiscardHandler))
	return &pointRig{j, request{home: target{Place: to}}, &meter.Progress{Started: time.Now()}}, source
}

// points returns the number of recovery points at the target.
func (r *pointRig) points(t *testing.T) int {
	t.Helper()
	found, err := r.dataset.Restorable(t.Context(), "", nil)
	if err != nil {
		t.Fatal(err)
	}
	return len(found.Points)
}

func TestRecoveryPoints(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, source := newPointRig(t)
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
	if r.progress.DoneObjects.Load() != 2 { // the second run reads the file again
		t.Errorf("%d files are done", r.progress.DoneObjects.Load())
	}
	before := r.points(t)
	if err := os.Remove(filepath.Join(source, "image")); err != nil {
		t.Fatal(err)
	}
	for _, reason := range []string{"source is empty", "source is unreadable"} {
		var blocked *objects.BlockedError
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
	r, source := newPointRig(t)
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
	mark := snapshotMark(r.cfg.Folder, "vms")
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
	r, _ := newPointRig(t)
	d := r.dataset
	d.Incremental, d.RPO = Every(time.Hour), 2*time.Hour
	b := &bench{cluster: &fakeCluster{}, cfg: Config{Active: true, Folder: t.TempDir(), Datasets: []Dataset{d}}}
	node, stop := b.node(t, "a")
	defer stop()
	await(t, node, func(s Status) bool { return s.Condition == InSync && !s.Next.IsZero() }) // the next run is planned a moment later
	if s := only(t, node); time.Since(s.CompleteTo) > time.Minute || s.Next.Sub(s.Started) != time.Hour {
		t.Errorf("%+v", s)
	}
	if n := r.points(t); n != 1 {
		t.Errorf("%d recovery points", n)
	}
}

// TestRestorePoint restores a recovery point without the command line. As a base backup of an unknown engine, it is rejected.
func TestRestorePoint(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, _ := newPointRig(t)
	d := r.dataset
	d.Targets[0].Prefix, r.home.Prefix = baseFolder, baseFolder
	if err := r.do(t.Context()); err != nil {
		t.Fatal(err)
	}
	to := t.TempDir()
	result, err := d.Restore(t.Context(), RestoreRequest{To: to}, &meter.Progress{})
	if content, _ := os.ReadFile(filepath.Join(to, "image")); err != nil || result.Files.Files != 1 || string(content) != "content" {
		t.Errorf("restored %q, %v", content, err)
	}
	d.Targets[0].Prefix, d.Points.Database = "", &Database{Engine: database.Engine{Name: "mysql"}}
	if _, err := d.Restore(t.Context(), RestoreRequest{To: t.TempDir()}, &meter.Progress{}); !errors.Is(err, database.ErrUnknownEngine) {
		t.Errorf("found %v, want %v", err, database.ErrUnknownEngine)
	}
}

// TestLeftSnapshot starts a node that was killed while a snapshot existed. It removes the snapshot without any store.
func TestLeftSnapshot(t *testing.T) {
	folder := t.TempDir()
	mark, removed := snapshotMark(folder, "vms"), filepath.Join(folder, "removed")
	if err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o700), os.WriteFile(mark, []byte("exists\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	d := Dataset{Name: "vms", Points: &Points{Post: []string{"/usr/bin/touch", removed}}}
	r := New(Config{Active: true, Folder: folder, Datasets: []Dataset{d}}, Cluster{}, slog.New(slog.DiscardHandler))
	defer start(t.Context(), func(ctx context.Context) { _ = r.Run(ctx) })()
	testkit.Eventually(t, func() error {
		_, err := os.Stat(removed)
		return err
	})
}

// TestNoRecoveryPointYet expects no time in the error, because the operator has named none.
func TestNoRecoveryPointYet(t *testing.T) {
	if _, err := (pointMethod{}).choose(storedPoints{}, RestoreRequest{}); !errors.Is(err, backup.ErrNone) {
		t.Errorf("found %v, want %v", err, backup.ErrNone)
	}
}

// fullStore has no room for further blocks.
type fullStore struct{ store.Store }

func (s fullStore) Put(ctx context.Context, w store.Write) (store.Object, error) {
	if strings.HasPrefix(filepath.Base(w.Key), "p") {
		return store.Object{}, store.ErrFull
	}
	return s.Store.Put(ctx, w)
}

func TestFullTargetAppliesShorterRetention(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	r, source := newPointRig(t)
	r.dataset.Points.Retention = backup.Retention{Last: 2}
	if err := errors.Join(r.do(t.Context()), r.do(t.Context())); err != nil {
		t.Fatal(err)
	}
	testkit.WriteFiles(t, source, map[string]string{"new": "data"})
	r.home.Store, r.dataset.Points.Retention = fullStore{r.home.Store}, backup.Retention{Last: 1}
	if err := r.do(t.Context()); !errors.Is(err, store.ErrFull) || r.points(t) != 1 {
		t.Errorf("found %v and %d recovery points, expected a full store with one", err, r.points(t))
	}
}
