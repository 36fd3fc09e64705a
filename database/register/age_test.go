package register

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
)

// A pair fails over on each of 400 days, and its voters restart, lose their disks and miss changes.
// The time between the days is left out, because an idle group writes nothing.
func TestAgeOfTheLog(t *testing.T) {
	tier.Soak(t, 15*time.Second, tier.Seeded)
	w := newWorld(t, uint64(tier.Seed(t)), "abc")
	want := w.commit(w.awaitGroup(), read).register
	change := func(voter policy.NodeID, c Change) {
		r := w.commit(voter, c)
		if want = r.register; r.err != nil {
			t.Fatalf("at %s: %+v: %v", w.now, c, r.err)
		}
	}
	var largestFile, longestLog int
	for day := 1; day <= 400; day++ {
		leader, away := w.awaitGroup(), w.followers()[w.rand.IntN(2)]
		w.stop(away)
		for range 1 + w.rand.IntN(keptEntries) { // on some days, the absent voter needs a snapshot
			change(leader, release(want.Token))
			change(leader, claim("city-b"))
		}
		if day%30 == 0 {
			w.loseDisk(away)
		} else {
			w.start(away)
		}
		w.awaitGroup()
		w.run(time.Second)
		for _, name := range w.voters {
			n := w.node(name)
			first, _ := n.replica.storage.FirstIndex() // it never fails
			largestFile, longestLog = max(largestFile, len(n.file)), max(longestLog, int(n.replica.lastIndex()+1-first))
			w.start(name)
		}
		if got := w.commit(w.awaitGroup(), read).register; got != want {
			t.Fatalf("day %d: found %+v after a restart of all voters, expected %+v", day, got, want)
		}
		if day == 1 || day%100 == 0 {
			t.Logf("RESULT day %d: index %d, raft.db at most %d bytes, at most %d entries in memory", day, want.Token.Index, largestFile, longestLog)
		}
	}
	if largestFile > 512 || longestLog > keptEntries {
		t.Errorf("found a file of %d bytes and a log of %d entries, expected at most 512 and %d", largestFile, longestLog, keptEntries)
	}
	w.run(time.Second)
	before := w.node("a").writes
	w.run(time.Hour)
	if w.node("a").writes != before {
		t.Errorf("found %d writes in an idle hour, expected none", w.node("a").writes-before)
	}
}
