package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/store/exclude"
)

// setExclude reloads a node with other patterns for its dataset.
func setExclude(t *testing.T, r *Replicator, lines ...string) {
	t.Helper()
	cfg := r.config()
	d := cfg.Datasets[0]
	d.Exclude = nil
	for _, line := range lines {
		p, err := exclude.Parse(line)
		if err != nil {
			t.Fatal(err)
		}
		d.Exclude = append(d.Exclude, p)
	}
	cfg.Datasets = []Dataset{d}
	r.Reconfigure(cfg)
	time.Sleep(time.Second)
}

// TestIncludedAgainAfterAMove has files that a site lacks only because they were excluded. Nobody has deleted them.
func TestIncludedAgainAfterAMove(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "other=1", "videos/freed=1")
		time.Sleep(2 * twoTurns)
		setExclude(t, w.r, "/videos/")
		w.put("a", "videos/both=at-a", "videos/never-copied=2")
		time.Sleep(11 * time.Minute)
		w.move("b")
		w.put("b", "videos/both=at-b")
		w.remove(t, "a", "videos/freed")
		setExclude(t, w.r, "/videos/", "*.tmp")
		time.Sleep(twoTurns)
		setExclude(t, w.r)
		time.Sleep(2 * twoTurns)
		w.expectAll("other=1 videos/both=at-b videos/freed=1 videos/never-copied=2")
		if lost := w.hidden("conflicts"); len(lost) != 1 || lost[0] != "at-a" {
			t.Errorf("found the conflicts %q, expected the version of a", lost)
		}

		w.remove(t, "b", "videos/never-copied")
		time.Sleep(2 * twoTurns)
		w.expectAll("other=1 videos/both=at-b videos/freed=1")
	})
}

// TestIncludedAgainWithoutAMove deletes an excluded file at the site that has always served. Its copies must not bring it back.
func TestIncludedAgainWithoutAMove(t *testing.T) {
	t.Parallel()
	visit(t, func(t *testing.T, w *town) {
		w.put("a", "other=1", "videos/deleted=1")
		time.Sleep(twoTurns)
		setExclude(t, w.r, "/videos/")
		time.Sleep(twoTurns)
		w.remove(t, "a", "videos/deleted")
		setExclude(t, w.r)
		time.Sleep(twoTurns)
		w.expectAll("other=1")
	})
}

// TestIncludedAgainAtATarget has files at targets that no run has compared with the present source.
func TestIncludedAgainAtATarget(t *testing.T) {
	t.Parallel()
	b, real := newBench(t), time.Now()
	f := newFolders(t, b)
	synctest.Test(t, func(t *testing.T) {
		now(real.Add(time.Hour))
		f.writeNow(t, "here", "other", "1")
		f.writeNow(t, "here", "videos/deleted", "1")
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(twoRuns)

		// The copies of a source that has never changed follow it.
		setExclude(t, r, "/videos/")
		time.Sleep(twoRuns)
		f.remove(t, "here", "videos/deleted")
		setExclude(t, r)
		time.Sleep(twoRuns)
		f.expect(t, "there", "other=1")

		f.writeNow(t, "here", "videos/freed", "1")
		time.Sleep(twoRuns)
		setExclude(t, r, "/videos/")
		f.writeNow(t, "here", "videos/never-copied", "2")
		f.remove(t, "there", "videos/freed")
		time.Sleep(twoRuns)
		setSource(t, r, "there")
		time.Sleep(twoRuns)
		setExclude(t, r)
		time.Sleep(2 * twoRuns)
		f.expect(t, "here", "other=1 videos/freed=1 videos/never-copied=2")
		expectKept(t, r, "here in sync {2 [- videos/freed - videos/never-copied]} none; cloud in sync {1 [- videos/freed]} none")

		// The kept files do not hold back the delete of a later one.
		f.writeNow(t, "there", "videos/later", "3")
		time.Sleep(twoRuns)
		f.remove(t, "there", "videos/later")
		time.Sleep(twoRuns)
		f.expect(t, "here", "other=1 videos/freed=1 videos/never-copied=2")

		order(t, r, func(o *Orders) { o.Run, o.Discard = o.Run+1, true })
		time.Sleep(twoRuns)
		f.expect(t, "here", "other=1")
		expectKept(t, r, "here in sync none none; cloud in sync none none")
	})
}
