package node

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// A part that panics raises an alarm and is restarted. The other parts keep running.
func TestOtherPartsSurviveAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &Node{log: slog.New(slog.DiscardHandler)}
		starts := make(chan struct{}, 2)
		p := n.supervised(part{
			name: "plan",
			run: func(ctx context.Context) error {
				if starts <- struct{}{}; len(starts) == 1 {
					panic("bug in run")
				}
				<-ctx.Done()
				return nil
			},
			status: func(*api.Status) { panic("bug in status") },
		})
		wantAlarm := func(detail string) {
			t.Helper()
			if all := p.alarms(); len(all) != 1 || all[0].Code != policy.AlarmPanic || all[0].Cause != "panic/plan" || all[0].Detail != detail {
				t.Errorf("found the alarms %+v, want %q", all, detail)
			}
		}
		failed := make(chan error, 1) // an error here stops all parts
		running := n.startPart(t.Context(), p, failed)
		time.Sleep(time.Minute)
		wantAlarm("bug in run")
		p.status(&api.Status{})
		wantAlarm("bug in status")
		time.Sleep(panicAlarmTime)
		if all := p.alarms(); len(all) > 0 || len(starts) != 2 {
			t.Errorf("found %d starts and the alarms %+v, want two starts and no alarm", len(starts), all)
		}
		if err := running.stop(); err != nil || len(failed) > 0 {
			t.Errorf("stop: %v, %d failures", err, len(failed))
		}
	})
}
