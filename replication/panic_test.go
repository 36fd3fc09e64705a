package replication

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// buggySchedule panics once if a value is sent to it.
type buggySchedule struct {
	Schedule
	bug chan struct{}
}

func (s buggySchedule) Next(t time.Time) time.Time {
	select {
	case <-s.bug:
		panic("bug")
	default:
		return s.Schedule.Next(t)
	}
}

// The job panics while it holds its lease and its mutex. Neither keeps the restarted replicator from copying.
func TestCopiesContinueAfterPanic(t *testing.T) {
	b := newBench(t)
	synctest.Test(t, func(t *testing.T) {
		schedule := buggySchedule{Every(time.Minute), make(chan struct{}, 1)}
		b.cfg.Node, b.cfg.Datasets[0].Incremental = "a", schedule
		log := slog.New(slog.DiscardHandler)
		r, part := New(b.cfg, b.cluster.of("a"), log), supervise.New(log)
		go func() { _ = part.Run(t.Context(), r.Run) }()
		time.Sleep(time.Minute + time.Second)
		schedule.bug <- struct{}{}
		time.Sleep(time.Minute)
		b.put(t, 0, 3, "after the panic")
		time.Sleep(2*time.Minute + 10*time.Second)
		b.expect(t, true)
		if s, panics := only(t, r), part.Panics().Count; s.Condition != InSync || panics != 1 {
			t.Errorf("found %s after %d panics, want in sync after one", s.Condition, panics)
		}
	})
}
