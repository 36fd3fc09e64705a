package replication

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/integration/soak"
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
		stores = append(stores, Location{Name: name, Settings: Settings{Site: name, Shared: true, Dir: w.folders[name]}})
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
		if s.Condition != InSync || s.Kept != nil || s.Foreign != nil {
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

// TestDamagedFormerSource lets the former source return with damage. Nothing of it reaches the new source.
func TestDamagedFormerSource(t *testing.T) {
	t.Parallel()
	var files []string
	for i := range 60 {
		files = append(files, fmt.Sprintf("k%02d=good", i))
	}
	for name, damage := range map[string]func(w *town){
		"new disk": func(w *town) {
			if err := os.RemoveAll(filepath.Join(w.folders["a"], store.Folder, "knowledge")); err != nil {
				w.t.Fatal(err)
			}
			w.remove(w.t, "a", "k00")
		},
		"many deletes": func(w *town) {
			for i := range 30 {
				w.remove(w.t, "a", fmt.Sprintf("k%02d", i))
			}
		},
		"ransomware": func(w *town) {
			for i := range 30 {
				w.put("a", fmt.Sprintf("k%02d=evil", i))
			}
		},
		"file lost with the power": func(w *town) { w.remove(w.t, "a", "last") },
		"file truncated with the power": func(w *town) {
			path := filepath.Join(w.folders["a"], "last")
			info, _ := os.Stat(path)
			w.write(w.t, "a", "last", "")
			_ = os.Chtimes(path, time.Time{}, info.ModTime())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			visit(t, func(t *testing.T, w *town) {
				w.put("a", files...)
				time.Sleep(2 * twoTurns)
				w.put("a", "last=good")
				time.Sleep(twoTurns / 2)
				order(t, w.r, func(o *Orders) { o.Paused = true })
				damage(w)
				w.move("b")
				order(t, w.r, func(o *Orders) { o.Paused = false })
				time.Sleep(twoTurns)
				want := strings.Join(files, " ") + " last=good"
				w.expect(t, "b", want)
				w.expectAll(want)
			})
		})
	}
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

func TestKnowledgeFromTheFuture(t *testing.T) {
	tomorrow := time.Now().AddDate(0, 0, 1)
	k := knowledge{Stores: map[string]writes{"a": {tomorrow, tomorrow}}}.withoutFuture()
	if k.has("b", version{store: "a", id: "1", visible: time.Now().Add(-time.Hour)}) || !k.inUse("a") {
		t.Errorf("found %+v, expected that all files of a are collected", k)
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

// TestRandomMoves moves the service among stores that fail, while clients write, also at the former site. In the end all
// stores have every file that was not deleted, and the last version of each file is current or a conflict.
func TestRandomMoves(t *testing.T) {
	t.Parallel()
	for seed := range uint64(soak.Number(t, "PHAROS_SCHEDULES", 3)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			visit(t, func(_ *testing.T, w *town) { w.wander(rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func (w *town) wander(random *rand.Rand) {
	sites, site, former := []string{"a", "b", "r"}, "a", "a"
	lost := map[string]func(){}
	last, deleted := map[string]string{"anchor": "0"}, map[string]bool{}
	w.put("a", "anchor=0")
	for step := range 60 {
		other, text := sites[random.IntN(len(sites))], fmt.Sprint("v", step)
		files, _ := filepath.Glob(filepath.Join(w.folders[site], "k*"))
		switch n := random.IntN(10); {
		case n < 3:
			at := []string{site, site, former}[n]
			if lost[at] == nil {
				w.put(at, "k"+text+"="+text)
				last["k"+text] = text
			}
		case n < 5 && files != nil:
			key := filepath.Base(files[random.IntN(len(files))])
			current, _ := os.ReadFile(filepath.Join(w.folders[site], key))
			if _, once := deleted[key]; n == 3 && !once {
				w.put(site, key+"="+text)
				last[key] = text
			} else if string(current) == last[key] && w.everywhere(key, last[key]) {
				w.remove(w.t, site, key)
				deleted[key] = true
				delete(last, key)
			}
		case n < 7 && lost[other] == nil && other != site:
			former, site = site, other
			for key := range deleted {
				if _, err := os.Stat(filepath.Join(w.folders[site], key)); err == nil {
					deleted[key] = false // the delete was not copied, and the file may be too young to trust its absence
				}
			}
			w.move(site)
		case lost[other] != nil:
			lost[other]()
			delete(lost, other)
		case other != site:
			lost[other] = w.lose(w.t, other)
		}
		w.t.Log(step, time.Now().Format(time.TimeOnly), site, slices.Sorted(maps.Keys(lost)), last, deleted)
		time.Sleep(time.Duration(random.IntN(20)) * time.Second)
	}
	for _, back := range lost {
		back()
	}
	time.Sleep(3 * twoTurns)
	found := contents(w.t, Place{openDir(w.t, w.folders[site]), ""})
	for key, text := range last {
		if found[key] != text && !slices.Contains(w.hidden("conflicts"), text) {
			trashed, _ := filepath.Glob(filepath.Join(filepath.Dir(w.folders[site]), "*", trashPrefix("photos"), "*", key))
			w.t.Errorf("%s is %q, expected %q; in the trash: %q", key, found[key], text, trashed)
		}
	}
	var all []string
	for _, key := range slices.Sorted(maps.Keys(found)) {
		if all = append(all, key+"="+found[key]); deleted[key] {
			w.t.Errorf("%s was deleted, and is back", key)
		}
	}
	w.expectAll(strings.Join(all, " "))
}

// everywhere reports whether no store has another version of a file.
func (w *town) everywhere(key, text string) bool {
	for _, dir := range w.folders {
		for _, path := range []string{dir, dir + ".lost"} {
			if found, err := os.ReadFile(filepath.Join(path, key)); err == nil && string(found) != text {
				return false
			}
		}
	}
	return true
}
