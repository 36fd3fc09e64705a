package replication

import (
	"testing"
	"testing/synctest"
	"time"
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
