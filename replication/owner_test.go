package replication

import (
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestRestartWithoutTarget starts a node while the target is down. The RPO keeps growing.
func TestRestartWithoutTarget(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		time.Sleep(90 * time.Second)
		complete := only(t, r).CompleteTo
		stop()
		target := b.cfg.Datasets[0].Targets[0].Dir
		if err := os.Rename(target, target+"-lost"); err != nil {
			t.Fatal(err)
		}
		r, stop = b.node(t, "a")
		defer stop()
		time.Sleep(5 * time.Minute)
		if s := only(t, r); s.Condition != Failing || complete.IsZero() || !s.CompleteTo.Equal(complete) || !s.Missed(time.Now()) || s.Read.IsZero() {
			t.Errorf("complete to %v before, then %+v", complete, s)
		}
	})
}

// TestOwnerWithoutSource has an owner on which the directory of the source is not mounted. Another node copies until it is.
func TestOwnerWithoutSource(t *testing.T) {
	b := newBench(t)
	datasets := b.cfg.Datasets
	synctest.Test(t, func(t *testing.T) {
		b.put(t, 0, 3, "good")
		mounted := datasets[0].Source.Dir + "-mounted"
		b.cfg.Datasets = slices.Clone(datasets)
		b.cfg.Datasets[0].Source.Dir = mounted
		first, stopFirst := b.node(t, "a")
		defer stopFirst()
		time.Sleep(time.Second)
		b.cfg.Datasets = datasets
		second, stopSecond := b.node(t, "b")
		time.Sleep(10*time.Minute + 30*time.Second) // between two runs
		b.expect(t, true)
		if s := only(t, second); s.Owner != "b" || s.Condition != InSync {
			t.Errorf("the other node: %+v", s)
		}
		if err := os.Symlink(datasets[0].Source.Dir, mounted); err != nil {
			t.Fatal(err)
		}
		stopSecond()
		b.put(t, 3, 4, "new")
		time.Sleep(3 * time.Minute)
		b.expect(t, true)
		if s := only(t, first); s.Owner != "a" || s.Condition != InSync {
			t.Errorf("after the repair: %+v", s)
		}
	})
}
