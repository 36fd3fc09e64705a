//go:build !race

package replication

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/storetest"
)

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

// TestRandomMoves moves the service among stores that fail, while clients write, also at the former site. In the end all
// stores have every file that was not deleted, and the last version of each file is current or a conflict.
func TestRandomMoves(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoTest, tier.Seeded)
	t.Parallel()
	for i := range tier.Size(3, 50) {
		seed := uint64(tier.Seed(t) - 1 + i)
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
	writers := map[string]string{} // the site at which each file was created
	w.put("a", "anchor=0")
	for step := range 60 {
		other, text := sites[random.IntN(len(sites))], fmt.Sprint("v", step)
		files, _ := filepath.Glob(filepath.Join(w.folders[site], "k*"))
		switch n := random.IntN(10); {
		case n < 3:
			at := []string{site, site, former}[n]
			if lost[at] == nil {
				w.put(at, "k"+text+"="+text)
				last["k"+text], writers["k"+text] = text, at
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
				// The delete was not copied to the new site, or to the one that the file came from. It may be too young
				// to trust its absence, so the file can come back (docs/replication.md).
				if w.has(site, key) || w.has(writers[key], key) {
					deleted[key] = false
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
	found := contents(w.t, objects.Place{Store: storetest.OpenDir(w.t, w.folders[site])})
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

// has reports whether the store of a site is present and has a file.
func (w *town) has(site, key string) bool {
	_, err := os.Stat(filepath.Join(w.folders[site], key))
	return err == nil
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

// New times at a former site neither reach the site that serves, nor count as damage.
func TestNewTimesAtAFormerSite(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		var files []string
		for i := range 60 {
			files = append(files, fmt.Sprintf("k%02d=good", i))
		}
		w.put("a", files...)
		time.Sleep(2 * twoTurns)
		w.move("b")
		time.Sleep(twoTurns)
		w.put("a", files...)
		time.Sleep(2 * twoTurns)
		w.expectAll(strings.Join(files, " "))
		if saved := append(w.hidden("conflicts"), w.hidden("trash")...); len(saved) > 0 {
			t.Errorf("replaced %q", saved)
		}
	})
}
