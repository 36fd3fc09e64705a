package replication

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/store"
)

// town is a dataset that follows a service, with a folder at each of the sites a, b and r. Stores have the names of their
// sites.
type town struct {
	folders
	t    *testing.T
	r    *Replicator
	stop func()

	mu      sync.Mutex
	serving Serving
	moving  bool
}

// visit runs a story on a virtual clock. Two runs pass in twoTurns.
func visit(t *testing.T, story func(*testing.T, *town)) {
	w := &town{t: t, folders: folders{}, serving: Serving{"a", true}}
	var stores []Location
	for _, name := range []string{"a", "b", "r"} {
		w.folders[name] = t.TempDir()
		stores = append(stores, Location{Name: name, Site: name, Shared: true, Dir: w.folders[name]})
	}
	cfg := Config{Node: "b", Site: "b", Active: true, Signers: signers("a", "b"), Folder: t.TempDir(), Datasets: []Dataset{{
		Name: "photos", Service: "shop", Incremental: Every(30 * time.Second), Deletes: true, MaxChange: 0.2, Trash: 24 * time.Hour, Source: stores[0], Targets: stores[1:],
	}}}
	real := time.Now()
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour)) // later than the ctime of each file
		cluster := new(fakeCluster).of("b")
		cluster.Serving = func(context.Context, string) Serving {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.serving
		}
		cluster.Moving = func(context.Context, string) bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.moving
		}
		w.t, w.r = t, New(cfg, cluster, slog.New(slog.DiscardHandler))
		w.start()
		defer func() { w.stop() }()
		story(t, w)
	})
}

const twoTurns = 65 * time.Second

func (w *town) start() {
	w.stop = start(w.t.Context(), func(ctx context.Context) { _ = w.r.Run(ctx) })
	time.Sleep(15*time.Second + 2*time.Millisecond) // the story never acts during a run
}

// rest lets time pass without a node.
func (w *town) rest(d time.Duration) {
	w.stop()
	time.Sleep(d)
	w.start()
}

func (w *town) serve(s Serving, moving bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.serving, w.moving = s, moving
}

func (w *town) move(site string) {
	w.serve(Serving{site, true}, false)
	time.Sleep(time.Second)
}

// put writes files, given as KEY=TEXT.
func (w *town) put(site string, files ...string) {
	w.t.Helper()
	for _, file := range files {
		key, text, _ := strings.Cut(file, "=")
		w.write(w.t, site, key, text)
	}
	time.Sleep(time.Second)
}

func (w *town) expectAll(want string) {
	w.t.Helper()
	for name := range w.folders {
		w.expect(w.t, name, want)
	}
	for _, s := range w.r.Status() {
		if s.Condition != InSync || s.Kept != nil || s.Foreign != nil || s.Closed != nil {
			w.t.Errorf("%s to %s: %s: %s", s.Source, s.Target, s.Condition, s.Reason)
		}
	}
}

func (w *town) expectSource(want string) {
	w.t.Helper()
	if d, err := w.r.Direction(w.t.Context(), "photos"); err != nil || d.Source != want {
		w.t.Errorf("the source is %s (%v), expected %s", d.Source, err, want)
	}
}

// hidden returns the contents of the files in a folder of Pharos, from all stores.
func (w *town) hidden(folder string) []string {
	var texts []string
	for _, dir := range w.folders {
		_ = filepath.WalkDir(filepath.Join(dir, store.Folder, folder), func(path string, f fs.DirEntry, err error) error {
			if text, err := os.ReadFile(path); err == nil {
				texts = append(texts, string(text))
			}
			return nil
		})
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

func (w *town) text() string {
	return Followed(w.r.Status())[0].Text(func(t time.Time) string { return time.Since(t).Truncate(time.Minute).String() + " ago" })
}

// TestFilesFollowAFailover loses the serving site while the remote copy is ahead of the other site, and the site ahead of both.
func TestFilesFollowAFailover(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "changed=1", "changed-late=1", "conflict=1", "deleted-at-a=1", "deleted-at-b=1", "same=1")
		time.Sleep(2 * twoTurns)
		w.put("a", "young=1") // b gets it with its last run
		time.Sleep(twoTurns / 2)
		back := w.lose(t, "b")
		w.put("a", "ahead=2", "ahead-deleted=2", "changed=2")
		time.Sleep(twoTurns)
		w.put("a", "changed-late=3", "conflict=at-a", "late=3")
		w.remove(t, "a", "deleted-at-a")
		returns := w.lose(t, "a")
		back()
		w.move("b")
		w.expectSource("b")
		w.put("b", "conflict=at-b", "new=4")
		w.remove(t, "b", "deleted-at-b")
		w.remove(t, "b", "young")
		time.Sleep(twoTurns)
		for _, site := range []string{"b", "r"} {
			w.expect(t, site, "ahead=2 ahead-deleted=2 changed=2 changed-late=1 conflict=at-b deleted-at-a=1 new=4 same=1")
		}
		if got, want := w.text(), "copied from b; files written at a after 2m0s ago are not copied yet"; got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
		w.remove(t, "b", "ahead-deleted")
		returns()
		time.Sleep(2 * twoTurns)
		w.put("a", "stale-client=5")
		time.Sleep(twoTurns)
		const all = "ahead=2 changed=2 changed-late=3 conflict=at-b late=3 new=4 same=1 stale-client=5"
		w.expectAll(all)
		var arrived []string
		for _, s := range w.r.Status() {
			if s.Arrived != nil && s.Target == "a" {
				arrived = slices.Sorted(slices.Values(s.Arrived.First))
			}
		}
		if want := []string{"changed-late", "late", "stale-client"}; !slices.Equal(arrived, want) {
			t.Errorf("found the late files %q, expected %q", arrived, want)
		}
		alarms := Alarms(Config{}, w.r.Status(), nil, time.Now())
		if lost := w.hidden("conflicts"); !slices.Equal(lost, []string{"at-a"}) || len(alarms) != 1 || w.text() != "copied from b" {
			t.Errorf("conflicts %q, alarms %+v, %s", lost, alarms, w.text())
		}

		w.move("a")
		time.Sleep(twoTurns)
		w.expectAll(all)
		if alarms := Alarms(Config{}, w.r.Status(), nil, time.Now()); len(alarms) != 1 {
			t.Errorf("the conflict in the source has the alarms %+v", alarms)
		}
		order(t, w.r, func(o *Orders) { o.Run, o.Discard = o.Run+1, true })
		time.Sleep(twoTurns)
		if alarms := Alarms(Config{}, w.r.Status(), nil, time.Now()); len(alarms) != 0 || w.hidden("conflicts") != nil || !slices.Contains(w.hidden("trash"), "at-a") {
			t.Errorf("after --discard: alarms %+v, conflicts %q", alarms, w.hidden("conflicts"))
		}
	})
}

// TestRenamedFolders renames a folder at each site. The files in it keep their old times.
func TestRenamedFolders(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		rename := func(site, from, to string) {
			if err := os.Rename(filepath.Join(w.folders[site], from), filepath.Join(w.folders[site], to)); err != nil {
				t.Fatal(err)
			}
		}
		w.put("a", "one/x=1", "two/y=2", "z=3")
		time.Sleep(11 * time.Minute)
		w.move("b")
		time.Sleep(twoTurns)
		rename("a", "one", "first")
		rename("b", "two", "second")
		time.Sleep(2 * twoTurns)
		w.expectAll("first/x=1 second/y=2 z=3")
	})
}

// TestFolderReplacesAnother renames a folder over another at the former site. Its file looks deleted, and outdated.
func TestFolderReplacesAnother(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "current/index=1", "next/index=22", "z=3")
		time.Sleep(11 * time.Minute)
		w.move("b")
		time.Sleep(twoTurns)
		a := w.folders["a"]
		if err := errors.Join(os.RemoveAll(a+"/current"), os.Rename(a+"/next", a+"/current")); err != nil {
			t.Fatal(err)
		}
		w.put("b", "z=4")
		time.Sleep(2 * twoTurns)
		w.expectAll("current/index=1 z=4")
		if lost := w.hidden("conflicts"); !slices.Equal(lost, []string{"22"}) {
			t.Errorf("found the conflicts %q, expected the file of the renamed folder", lost)
		}
	})
}

// TestFolderReplacesAnotherInABlockedRun has a run that deletes the former name at the source, but overwrites nothing.
func TestFolderReplacesAnotherInABlockedRun(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		var many []string
		for i := range 50 {
			many = append(many, fmt.Sprintf("many/%d=1", i))
		}
		w.put("a", many...)
		w.put("a", "current/index=1", "next/index=22")
		time.Sleep(twoTurns)
		w.rest(11 * time.Minute)
		w.move("b")
		time.Sleep(twoTurns)
		a := w.folders["a"]
		if err := errors.Join(os.RemoveAll(a+"/current"), os.Rename(a+"/next", a+"/current"), os.RemoveAll(w.folders["b"]+"/many")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(twoTurns)
		if s := w.r.Status()[0]; s.Condition != Blocked {
			t.Fatalf("found %s, expected more deletes than max_change", s.Condition)
		}
		order(t, w.r, func(o *Orders) { o.Run, o.Accept = o.Run+1, true })
		time.Sleep(twoTurns)
		w.expectAll("current/index=1")
		if lost := w.hidden("conflicts"); !slices.Equal(lost, []string{"22"}) {
			t.Errorf("found the conflicts %q, expected the file of the renamed folder", lost)
		}
	})
}

// TestUnfinishedCopies has an object that fails in each run. A file that was collected beside it stays deleted.
func TestUnfinishedCopies(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "anchor=0")
		time.Sleep(twoTurns)
		w.move("b")
		w.put("b", "clash/x=1")
		w.put("a", "clash=2", "late=3")
		time.Sleep(3 * twoTurns)
		w.expect(t, "b", "anchor=0 clash/x=1 late=3")
		w.remove(t, "b", "late")
		time.Sleep(3 * twoTurns)
		w.expect(t, "b", "anchor=0 clash/x=1")
	})
}

// TestSourceThatNoCopyHasReached loses a source before its first run, so that no other store has a trace of its files.
// In the second round, they know it as a source that the clients have left long ago.
func TestSourceThatNoCopyHasReached(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "x=1")
		for _, all := range []string{"x=1 y=2", "x=1 y=2 z=3"} {
			time.Sleep(twoTurns)
			aReturns, bReturns := w.lose(t, "a"), w.lose(t, "b")
			w.move("r")
			w.expectSource("r")
			w.put("r", all[len(all)-3:])
			rReturns := w.lose(t, "r")
			aReturns()
			bReturns()
			w.move("a")
			time.Sleep(twoTurns)
			if got := w.text(); !strings.Contains(got, "files written at r") {
				t.Errorf("before %q: found %q, expected that the files of r are not copied yet", all, got)
			}

			rReturns()
			time.Sleep(2 * twoTurns)
			w.expectAll(all)
			if got := w.text(); got != "copied from a" {
				t.Errorf("with %q: found %q, expected no exception", all, got)
			}
			w.rest(lateWrites)
		}
	})
}

func TestLossJustAfterAMove(t *testing.T) {
	copied := time.Now().Add(-time.Minute)
	s := Status{Target: "r", Lease: "r", CompleteTo: copied, Collected: map[string]time.Time{"a": copied}}
	s.setDirection(Direction{Source: "b", Since: time.Now()})
	if loss := s.Loss(time.Time{}, time.Now()); !s.CompleteTo.IsZero() || !loss.Since.Equal(copied.Truncate(time.Second)) {
		t.Errorf("found %+v, expected the changes since the last run", loss)
	}
}

// TestStrayFiles writes to stores that the service does not use. Those files never reach the source.
func TestStrayFiles(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "x=1", "y=1")
		time.Sleep(twoTurns)
		w.put("r", "stray=r")
		w.move("b")
		time.Sleep(twoTurns)
		w.rest(lateWrites)
		time.Sleep(twoTurns)
		w.put("a", "stray=a")
		w.remove(t, "a", "x")
		time.Sleep(twoTurns)
		w.expect(t, "b", "x=1 y=1")
		w.expect(t, "a", "stray=a x=1 y=1")
		w.expect(t, "r", "stray=r x=1 y=1")
		if s := w.r.Status()[0]; s.Foreign == nil || s.Awaited != nil {
			t.Errorf("%+v", s)
		}
	})
}

func TestWhenTheDirectionFollows(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		expect := func(s Serving, moving bool, source string) {
			t.Helper()
			w.serve(s, moving)
			time.Sleep(2 * followDelay)
			w.expectSource(source)
		}
		expect(Serving{"", true}, false, "a")
		expect(Serving{"b", false}, false, "b") // an override without a quorum
		if err := w.r.CheckSource(t.Context(), "photos", "a"); err == nil {
			t.Error("an operator can reverse it against its service")
		}
		if _, err := w.r.SetSource(t.Context(), "photos", "r"); err != nil {
			t.Fatal(err)
		}
		expect(Serving{"b", false}, false, "r") // the answer of a node that is cut off
		expect(Serving{"b", true}, true, "r")   // a run has not redirected yet
		expect(Serving{"b", true}, false, "b")  // it was aborted
	})
}

// A drain orders a run to the former source as soon as any node reports the reversal.
func TestOrderJustAfterAReversal(t *testing.T) {
	visit(t, func(t *testing.T, w *town) {
		d, _ := w.r.config().Find("photos")
		w.r.trust.learn(t.Context(), d, Direction{Source: "b", Since: time.Now().UTC()}, Direction{})
		if _, err := w.r.OrderRun(t.Context(), "photos", "a", Orders{}); err != nil {
			t.Error(err)
		}
	})
}
