package replication

import (
	"encoding/json"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/store"
)

func TestIdleOwner(t *testing.T) {
	b := newBench(t)
	b.cfg.Datasets[0].Incremental, b.cfg.Datasets[0].RPO = Every(time.Hour), 70*time.Minute
	synctest.Test(t, func(t *testing.T) {
		stored := func() Status { return ReadStatus(t.Context(), b.cfg)[0] }
		b.put(t, 0, 3, "one")
		first, stopFirst := b.node(t, "a")
		time.Sleep(time.Second)
		second, stopSecond := b.node(t, "b")
		time.Sleep(time.Minute)
		before := stored()
		time.Sleep(8 * time.Minute)
		if s := stored(); !s.Idle || !s.Read.Equal(before.Read) {
			t.Errorf("the record was written without work: %+v", s)
		}
		for _, s := range []Status{only(t, first), only(t, second)} {
			if s.Owner != "a" || s.Condition != InSync || time.Since(s.Read) > ownerSilence || len(Alarms(b.cfg, []Status{s}, nil, time.Now())) > 0 {
				t.Errorf("while idle: %+v", s)
			}
		}

		b.put(t, 0, 60, "two")
		order(t, second, func(o *Orders) { o.Run, o.Accept = o.Run+1, true })
		time.Sleep(5 * time.Second)
		b.expect(t, true)
		b.put(t, 60, 61, "scheduled")
		time.Sleep(time.Hour + time.Minute)
		b.expect(t, true)
		if s := stored(); s.Owner != "a" || !s.Idle {
			t.Errorf("after an order and a scheduled run: %+v", s)
		}

		stopSecond()
		stopFirst()
		time.Sleep(2 * time.Hour)
		if s := stored(); s.Idle || !s.Missed(time.Now()) {
			t.Errorf("without nodes: %+v", s)
		}
	})
}

// TestIdleStoreIsLost loses a store together with the node that has read its record last.
func TestIdleStoreIsLost(t *testing.T) {
	b := newBench(t)
	b.cfg.Datasets[0].Incremental = Every(time.Hour)
	synctest.Test(t, func(t *testing.T) {
		first, stop := b.node(t, "a")
		defer stop()
		time.Sleep(time.Minute + time.Second)
		dead := only(t, first)
		dead.Read = time.Now()
		target := b.cfg.Datasets[0].Targets[0].Dir
		if err := os.Rename(target, target+"-lost"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if s := Newest(first.Status(), []Status{dead})[0]; !dead.Idle || s.Condition != Failing {
			t.Errorf("found %+v after %+v", s, dead)
		}
	})
}

func TestIdleOwnerWithAnotherClock(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		j := newJob(b.cfg, b.cfg.Datasets[0], b.cfg.Datasets[0].Targets[0], slog.New(slog.DiscardHandler))
		there := time.Now().Add(-10 * time.Minute)
		state, _ := json.Marshal(State{Condition: InSync, Next: there.Add(5 * time.Minute)})
		j.seen(store.LeaseRecord{Owner: "b", Renewal: "1", Released: "1", Renewed: there, State: state}, nil)
		early := j.due()
		time.Sleep(5 * time.Minute)
		if early || !j.due() {
			t.Errorf("due at once: %t, after 5 minutes: %t", early, j.due())
		}
	})
}

func TestIdleOwnerDiedLongAgo(t *testing.T) {
	b := newBench(t)
	j := newJob(b.cfg, b.cfg.Datasets[0], b.cfg.Datasets[0].Targets[0], slog.New(slog.DiscardHandler))
	died := time.Now().Add(-2 * time.Hour)
	state, _ := json.Marshal(State{Condition: InSync, Next: died.Add(time.Hour)})
	j.seen(store.LeaseRecord{Owner: "b", Renewal: "1", Released: "1", Renewed: died, State: state}, nil)
	if !j.due() {
		t.Error("a run that is an hour late is not due")
	}
}

func TestIdleStandbyWithAnOldState(t *testing.T) {
	now := time.Now()
	owner := Status{Owner: "a", Idle: true, Read: now.Add(-time.Minute), Condition: InSync, CompleteTo: now.Add(-time.Hour)}
	standby := Status{Owner: "a", Idle: true, Read: now.Add(-unreadFor), Condition: Failing, CompleteTo: now.Add(-72 * time.Hour)}
	if s := Newest([]Status{standby}, []Status{owner})[0]; s.Condition != Failing || !s.CompleteTo.Equal(owner.CompleteTo) {
		t.Errorf("found %s and %s, expected the error of the standby and the time of the owner", s.Condition, s.CompleteTo)
	}
}

func TestDNSNodeLeavesBackupsToOthers(t *testing.T) {
	nodes := []Node{{Name: "edge", DNS: true}, {Name: "backup"}}
	for _, c := range []struct {
		node    string
		dataset Dataset
		waits   bool
	}{
		{"edge", Dataset{Points: &Points{}}, true},
		{"backup", Dataset{Points: &Points{}}, false},
		{"edge", Dataset{Points: &Points{}, RunOn: "edge"}, false},
		{"edge", Dataset{}, false},
	} {
		c.dataset.Targets = []Location{{Name: "vault"}}
		j := newJob(Config{Node: c.node, Nodes: nodes}, c.dataset, c.dataset.Targets[0], slog.New(slog.DiscardHandler))
		if got := j.delay(); got > 0 != c.waits {
			t.Errorf("%+v: found the delay %v", c, got)
		}
	}
}
