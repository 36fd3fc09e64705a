package replication

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/store/storetest"
)

// newLongBench has objects whose comparison takes 2.5 s each. 16 at a time take 40 s.
func newLongBench(t *testing.T, objects int) *bench {
	b := newBench(t)
	b.cfg.Datasets[0].Bandwidth = 800_000 // bits per second
	for i := range objects {
		storetest.Put(t, b.source, fmt.Sprintf("k%02d", i), strings.Repeat("x", 250_000))
	}
	return b
}

// TestLongFullRun has a full run that takes longer than the goal of the RPO. New objects still arrive in time.
func TestLongFullRun(t *testing.T) {
	b := newLongBench(t, 80)
	d := &b.cfg.Datasets[0]
	d.Full = Every(time.Hour)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		begin := time.Now()
		time.Sleep(58*time.Minute + 30*time.Second)
		storetest.Damage(t, filepath.Join(d.Targets[0].Dir, "k79"))
		order(t, r, func(o *Orders) { o.Run, o.Full = o.Run+1, true })
		ordered := time.Now()
		for s := only(t, r); s.Ended == 0 || s.FullOrder > 0; s = only(t, r) {
			if s.Missed(time.Now()) || s.Endangered(time.Now()) {
				t.Fatalf("after %v: %+v", time.Since(ordered), s)
			}
			time.Sleep(time.Second)
		}
		if took := time.Since(ordered); took < 3*time.Minute || took > 6*time.Minute {
			t.Errorf("the full run took %v", took)
		}
		if s := only(t, r); s.Complete != 1 || s.Remainder != nil || s.Full.Before(begin.Add(58*time.Minute)) {
			t.Errorf("after the full run: %+v", s)
		}
		b.expect(t, true)
	})
}

// TestInterruptedFullRun orders a full run, which continues after a restart of the node and after another order. That does not
// wait. A paused dataset is compared in one run, until it is resumed.
func TestInterruptedFullRun(t *testing.T) {
	b := newLongBench(t, 20)
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		time.Sleep(2 * time.Minute)
		full := func(o *Orders) { o.Run, o.Full = o.Run+1, true }
		repaired := func(order uint64) {
			t.Helper()
			if s := only(t, r); s.Complete != order || s.FullOrder != 0 || s.Remainder != nil {
				t.Errorf("after the full run: %+v", s)
			}
			b.expect(t, true)
		}
		last := filepath.Join(b.cfg.Datasets[0].Targets[0].Dir, "k19")
		storetest.Damage(t, last)
		order(t, r, full)
		stop()
		r, stop = b.node(t, "a")
		defer func() { stop() }()
		time.Sleep(time.Second)
		order(t, r, func(o *Orders) { o.Run, o.Full = o.Run+1, false })
		if s := only(t, r); s.FullOrder != 1 || s.Ended != 2 {
			t.Errorf("after the interruption: %+v", s)
		}
		time.Sleep(4 * time.Minute)
		repaired(2)
		order(t, r, func(o *Orders) { o.Paused = true })
		storetest.Damage(t, last)
		order(t, r, full)
		time.Sleep(4 * time.Minute)
		repaired(3)
		order(t, r, full)
		time.Sleep(10 * time.Second)
		resumed := time.Now()
		order(t, r, func(o *Orders) { o.Paused = false })
		if s := only(t, r); s.CompleteTo.Before(resumed) || s.Remainder == nil {
			t.Errorf("after the dataset was resumed: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Paused = true })
		order(t, r, full)
		stop()
		r, stop = b.node(t, "a")
		time.Sleep(time.Second)
		if s := only(t, r); s.Condition != Paused || s.Done != 5 {
			t.Errorf("after a restart: %+v", s)
		}
	})
}

// TestBlockedFullRun damages so many copies that the full run is blocked, until an operator accepts the changes.
func TestBlockedFullRun(t *testing.T) {
	b := newBench(t)
	b.put(t, 0, 60, "good")
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(time.Second)
		for i := range 20 {
			storetest.Damage(t, filepath.Join(b.cfg.Datasets[0].Targets[0].Dir, fmt.Sprintf("k%02d", i)))
		}
		order(t, r, func(o *Orders) { o.Run, o.Full = o.Run+1, true })
		time.Sleep(10 * time.Minute)
		if s := only(t, r); s.Condition != Blocked || s.Overwrites != 20 || !s.Full.IsZero() {
			t.Errorf("after the full run: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Run, o.Full, o.Accept = o.Run+1, false, true })
		if s := only(t, r); s.Condition != InSync || s.Complete != 2 || s.Remainder != nil {
			t.Errorf("after the changes were accepted: %+v", s)
		}
		b.expect(t, true)
	})
}

// TestBlockedPart has a full run whose first parts find few damaged copies compared to all objects, but many compared to
// those of the part. After they were accepted, a later part with even more is not blocked.
func TestBlockedPart(t *testing.T) {
	before := mostCompared
	mostCompared = 60
	defer func() { mostCompared = before }()
	b := newBench(t)
	for i := range 200 {
		storetest.Put(t, b.source, fmt.Sprintf("%03d", i), "good")
	}
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		defer stop()
		time.Sleep(time.Second)
		for i := range 180 {
			if i%2 == 0 || i >= 120 {
				storetest.Damage(t, filepath.Join(b.cfg.Datasets[0].Targets[0].Dir, fmt.Sprintf("%03d", i)))
			}
		}
		order(t, r, func(o *Orders) { o.Run, o.Full = o.Run+1, true })
		if s := only(t, r); s.Reason != "the contents of 30 of 60 compared objects differ, more than max_change 20%" || s.Overwrites != 30 {
			t.Errorf("after the first part: %+v", s)
		}
		order(t, r, func(o *Orders) { o.Run, o.Full, o.Accept = o.Run+1, false, true })
		time.Sleep(time.Second)
		if s := only(t, r); s.Condition != InSync || s.Remainder != nil {
			t.Errorf("after the changes were accepted: %+v", s)
		}
		b.expect(t, true)
	})
}

// TestRunAfterBlockedRun checks that the cause of the alarm is published during the next run, also
// after a restart.
func TestRunAfterBlockedRun(t *testing.T) {
	b := newLongBench(t, 0)
	storetest.Put(t, b.target, "old", "x")
	synctest.Test(t, func(t *testing.T) {
		r, stop := b.node(t, "a")
		time.Sleep(time.Second)
		storetest.Put(t, b.source, "new", strings.Repeat("x", 2_000_000)) // takes 20 s
		order(t, r, func(o *Orders) { o.Run++ })
		stop()
		r, stop = b.node(t, "a")
		defer stop()
		time.Sleep(time.Second)
		if s := only(t, r); s.Condition != Copying || s.Previous != Blocked || s.Reason == "" || s.Troubled.IsZero() {
			t.Errorf("during the run: %+v", s)
		}
		time.Sleep(40 * time.Second)
		if s := only(t, r); s.Condition != InSync || s.Previous != "" {
			t.Errorf("after the run: %+v", s)
		}
	})
}
