package node

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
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
			if all := p.alarms(); len(all) != 1 || all[0].Code != policy.AlarmPanic || all[0].Cause != "panic/plan" || all[0].Error != detail {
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

func TestRepeatedPanicsAreCritical(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := supervise.New(slog.New(slog.DiscardHandler))
		for i, pause := range []time.Duration{0, time.Second, 10 * time.Minute, panicAlarmTime} {
			time.Sleep(pause)
			s.Call(t.Context(), func(context.Context) { panic("bug") })
			a, want := panicAlarm("plan", s.Panics())[0], i == 2
			if (a.Severity == policy.Critical) != want || strings.Contains(a.Remedy, "stop this node") != want {
				t.Errorf("panic %d: found %+v", i+1, a)
			}
			if a := panicAlarm("promotion", s.Panics())[0]; (a.Severity == policy.Critical) != want {
				t.Errorf("panic %d of a voter: found %+v", i+1, a)
			}
			if a := panicAlarm("api", s.Panics())[0]; a.Severity != policy.Warning {
				t.Errorf("panic %d of a request: found %+v", i+1, a)
			}
		}
	})
}

func TestPanicOfAQueryReachesItsCaller(t *testing.T) {
	l := &loop{requests: make(chan func(time.Time))}
	defer close(l.requests)
	go func() {
		for f := range l.requests {
			f(time.Time{})
		}
	}()
	var log strings.Builder
	s := supervise.New(slog.New(slog.NewTextHandler(&log, nil)))
	s.Call(t.Context(), func(ctx context.Context) {
		_, _ = l.query(ctx, func(*loop, time.Time) int { panic("bug") })
	})
	if s.Panics().Value != "bug" || !strings.Contains(log.String(), "supervise.Catch") {
		t.Errorf("found %+v, want the panic with the stack of the loop:\n%s", s.Panics(), &log)
	}
	if got, err := l.query(t.Context(), func(*loop, time.Time) int { return 7 }); got != 7 || err != nil {
		t.Errorf("the next query returned %d, %v", got, err)
	}
}
