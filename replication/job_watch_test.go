package replication

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestAnnouncedOrder starts the second run of a plan at once, although another node has ordered it.
func TestAnnouncedOrder(t *testing.T) {
	b, real := newBench(t), time.Now()
	b.cfg.Datasets[0].Incremental = Every(time.Hour)
	b.cfg.Nodes = []Node{{Name: "a", Site: "far"}, {Name: "b", Site: "far"}}
	newFolders(t, b)
	synctest.Test(t, func(t *testing.T) {
		now(real)
		_, stopOwner := b.node(t, "a")
		defer stopOwner()
		time.Sleep(time.Minute)
		other, stop := b.node(t, "b")
		defer stop()
		time.Sleep(time.Second)
		target := b.cfg.Datasets[0].StoreAt("far")
		for _, within := range []time.Duration{6 * time.Second, 4 * watchInterval} {
			number, err := other.RunNow(t.Context(), "photos", target)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(within)
			if result, err := other.RunResult(t.Context(), "photos", target, number); err != nil || !result.Complete {
				t.Errorf("found %+v, %v, expected a complete run after %s", result, err, within)
			}
		}
	})
}
