package replication

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store/storetest"
)

// folders are the directories of a dataset, by the name of the store.
type folders map[string]string

// write writes a file with the time of the clock, which may be virtual.
func (f folders) write(t *testing.T, in, key, text string) {
	t.Helper()
	path := filepath.Join(f[in], key)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, time.Time{}, time.Now())); err != nil {
		t.Fatal(err)
	}
}

func (f folders) remove(t *testing.T, in, key string) {
	t.Helper()
	if err := os.Remove(filepath.Join(f[in], key)); err != nil {
		t.Fatal(err)
	}
}

// lose makes a store unreachable until the returned function is called.
func (f folders) lose(t *testing.T, name string) (restore func()) {
	t.Helper()
	move := func(from, to string) {
		if err := os.Rename(from, to); err != nil {
			t.Error(err)
		}
	}
	move(f[name], f[name]+".lost")
	return func() { move(f[name]+".lost", f[name]) }
}

func (f folders) expect(t *testing.T, name, want string) {
	t.Helper()
	got := ""
	for o, err := range storetest.OpenDir(t, f[name]).List(t.Context(), "", "") {
		if err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(f[name], o.Key))
		if err != nil {
			t.Fatal(err)
		}
		got += o.Key + "=" + string(text) + " "
	}
	if diff := cmp.Diff(want, strings.TrimSpace(got)); diff != "" {
		t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}

// twoRuns is the time in which each job of the bench runs twice.
const twoRuns = 2*time.Minute + 7*time.Second

// newFolders adds a third store to the bench.
func newFolders(t *testing.T, b *bench) folders {
	d := &b.cfg.Datasets[0]
	d.Targets = append(d.Targets, Location{Name: "cloud", Site: "far", Dir: t.TempDir()})
	b.cfg.Site = "far"
	f := folders{}
	for _, l := range d.Stores() {
		f[l.Name] = l.Dir
	}
	return f
}

// now moves the virtual clock to the time of the files.
func now(real time.Time) { time.Sleep(time.Until(real) + time.Second) }

func setSource(t *testing.T, r *Replicator, name string) {
	t.Helper()
	d, err := r.SetSource(t.Context(), "photos", name)
	if err != nil || d.Source != name {
		t.Fatalf("%+v, %v", d, err)
	}
	time.Sleep(twoRuns)
}

func states(r *Replicator) string {
	text := ""
	for _, s := range r.Status() {
		text += fmt.Sprintf("%s to %s %s, ", s.Source, s.Target, s.Condition)
	}
	return strings.TrimSuffix(text, ", ")
}

// TestFailoverOfDataset loses the source, continues with one of two targets, and returns.
func TestFailoverOfDataset(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	for _, key := range []string{"a", "b", "c"} {
		f.write(t, "here", key, "1")
	}
	synctest.Test(t, func(t *testing.T) {
		now(real)
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(twoRuns)
		f.expect(t, "cloud", "a=1 b=1 c=1")

		f.write(t, "here", "b", "never copied")
		f.write(t, "here", "lost", "1")
		restore := f.lose(t, "here")
		setSource(t, r, "there")
		f.write(t, "there", "a", "2")
		f.write(t, "there", "new", "2")
		f.remove(t, "there", "c")
		time.Sleep(2 * twoRuns)
		f.expect(t, "cloud", "a=2 b=1 new=2")
		if got, want := states(r), "there to here failed, there to cloud in sync"; got != want {
			t.Errorf("without the former source: %s, want %s", got, want)
		}
		restore()
		time.Sleep(2 * twoRuns)
		f.expect(t, "there", "a=2 b=1 new=2")
		f.expect(t, "here", "a=2 b=never copied c=1 lost=1 new=2")
		want := &objects.Kept{Count: 3, First: []string{"* b", "- c", "- lost"}}
		if diff := cmp.Diff(want, r.Status()[0].Kept); diff != "" {
			t.Errorf("kept (-want +got):\n%s", diff)
		}
		order(t, r, func(o *Orders) { o.Run, o.Accept = o.Run+1, true })
		f.expect(t, "here", "a=2 b=never copied c=1 lost=1 new=2")
		order(t, r, func(o *Orders) { o.Run, o.Accept, o.Discard = o.Run+1, false, true })
		f.expect(t, "here", "a=2 b=1 new=2")
		f.expect(t, "cloud", "a=2 b=1 new=2")

		f.remove(t, "there", "b") // deletes are propagated again
		time.Sleep(twoRuns)
		f.expect(t, "here", "a=2 new=2")
		setSource(t, r, "here")
		setSource(t, r, "here") // it is repeatable
		f.write(t, "here", "a", "3")
		time.Sleep(twoRuns)
		f.expect(t, "there", "a=3 new=2")
		f.expect(t, "cloud", "a=3 new=2")
		if got, want := states(r), "here to there in sync, here to cloud in sync"; got != want {
			t.Errorf("after the failback: %s, want %s", got, want)
		}
	})
}

// TestLostSuccessor returns to the first source while the store with the lease is down.
func TestLostSuccessor(t *testing.T) {
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	f.write(t, "here", "a", "1")
	synctest.Test(t, func(t *testing.T) {
		now(real)
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(twoRuns)
		setSource(t, r, "there")
		f.write(t, "there", "a", "2")
		time.Sleep(twoRuns)
		restore := f.lose(t, "there")
		setSource(t, r, "here")
		f.write(t, "here", "a", "3")
		restore()
		time.Sleep(2 * twoRuns)
		for _, name := range []string{"here", "there", "cloud"} {
			f.expect(t, name, "a=3")
		}
		if d, err := r.Direction(t.Context(), "photos"); err != nil || d.Source != "here" {
			t.Errorf("%+v, %v", d, err)
		}
	})
}

// TestReturnAfterAMissedFailover starts a node whose entries, source and target are all from before a failover. Its
// first run must not call that target complete.
func TestReturnAfterAMissedFailover(t *testing.T) {
	b, real := newBench(t), time.Now()
	b.cfg.Datasets[0].Incremental = Every(time.Hour)
	f := newFolders(t, b)
	f.write(t, "here", "a", "1")
	synctest.Test(t, func(t *testing.T) {
		now(real)
		_, stop := b.node(t, "a")
		time.Sleep(time.Minute)
		stop()
		here, there := f.lose(t, "here"), f.lose(t, "there")
		b.cluster, b.cfg.Folder = &fakeCluster{}, t.TempDir()
		survivor, stop := b.node(t, "b")
		setSource(t, survivor, "cloud")
		f.write(t, "cloud", "new", "2")
		stop()
		time.Sleep(2 * time.Hour)
		here()
		there()

		b.cluster, b.cfg.Folder = &fakeCluster{}, t.TempDir()
		b.cfg.Node = "a"
		r := New(b.cfg, b.cluster.of("a"), slog.New(slog.DiscardHandler))
		cfg := r.config()
		j := newJob(cfg, cfg.Datasets[0], cfg.Datasets[0].Targets[0], r.log) // the other job would find the direction too
		j.clock = r.Clock
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		j.run(ctx)
		if s := j.status(); s.Source != "cloud" {
			t.Errorf("%s to %s is %s and complete to %s, expected the source cloud", s.Source, s.Target, s.Condition, s.CompleteTo)
		}
	})
}

// TestRunResult waits until a run finds nothing to copy, as a planned switchover does.
func TestRunResult(t *testing.T) {
	b, real := newBench(t), time.Now()
	b.cfg.Datasets[0].Incremental = Every(time.Hour)
	newFolders(t, b)
	storetest.Put(t, b.source, "a", "1")
	synctest.Test(t, func(t *testing.T) {
		now(real)
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(time.Minute)
		storetest.Put(t, b.source, "b", "1")
		target := b.cfg.Datasets[0].StoreAt("far")
		copied := []int64{}
		for range 2 {
			number, err := r.RunNow(t.Context(), "photos", target)
			if err != nil {
				t.Fatal(err)
			}
			if result, err := r.RunResult(t.Context(), "photos", target, number); err != nil || result.Complete {
				t.Errorf("before the run: %+v, %v", result, err)
			}
			time.Sleep(time.Second)
			result, err := r.RunResult(t.Context(), "photos", target, number)
			if err != nil || !result.Complete {
				t.Errorf("after the run: %+v, %v", result, err)
			}
			copied = append(copied, result.Copied)
		}
		if diff := cmp.Diff([]int64{1, 0}, copied); diff != "" {
			t.Errorf("copied objects (-want +got):\n%s", diff)
		}
	})
}

// TestOrderForSomeTargets gives orders on nodes that can't use all stores of the dataset.
func TestOrderForSomeTargets(t *testing.T) {
	b := newBench(t)
	newFolders(t, b)
	b.cfg.Nodes = []Node{{Name: "a", Site: "far"}, {Name: "b", Site: "near"}}
	pause := func(o *Orders) { o.Paused = true }
	synctest.Test(t, func(t *testing.T) {
		all, stopAll := b.node(t, "a")
		defer stopAll()
		time.Sleep(time.Second)
		b.cfg.Site = "near"
		some, stopSome := b.node(t, "b")
		defer stopSome()
		time.Sleep(10 * time.Second)
		if err := some.Order(t.Context(), "photos", "", pause); !errors.Is(err, ErrPartial) || !strings.HasSuffix(err.Error(), "with --to cloud on a") {
			t.Errorf("found %v", err)
		}
		time.Sleep(10 * time.Second)
		if got, want := states(all), "here to there paused, here to cloud in sync"; got != want {
			t.Errorf("found %s, expected %s", got, want)
		}
		b.cfg.Active = false
		b.cfg.Datasets = slices.Clone(b.cfg.Datasets)
		d := &b.cfg.Datasets[0]
		d.Targets = slices.Clone(d.Targets)
		d.Targets[0].Dir = t.TempDir() // not mounted
		none, stopNone := b.node(t, "c")
		defer stopNone()
		for _, target := range []string{"", "here"} { // perhaps the direction was changed
			if err := none.Order(t.Context(), "photos", target, pause); !errors.Is(err, ErrElsewhere) || !strings.HasSuffix(err.Error(), "repeat the command on a or b") {
				t.Errorf("found %v", err)
			}
		}
	})
}
