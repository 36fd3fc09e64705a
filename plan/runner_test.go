package plan

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// TestConfirmDuringCheck confirms a failover at each moment of the checks that repeat its question. The servers are busy,
// so a check that had to open its session at the target again would find it unreachable.
func TestConfirmDuringCheck(t *testing.T) {
	for pause := time.Duration(0); pause < 3*time.Second; pause += 150 * ms {
		var run Run
		var err error
		busy := func(w *world) { w.latency = 300 * ms }
		simulate(t, schedule{engine: database.MariaDB}, busy, func(ctx context.Context, w *world) {
			w.locked(func() { w.switchOff("city-a"); w.switchOff("city-b") })
			time.Sleep(voteExpiry + tick)
			run, err = w.start(ctx, w.console(), failoverToRemote)
			run = w.await(ctx, run.ID, func(r Run) bool { return r.Question != nil })
			time.Sleep(pause)
			err = errors.Join(err, w.console().Command(ctx, Command{Run: run.ID, Action: "confirm", Question: run.Question}))
			run = w.await(ctx, run.ID, func(r Run) bool { return ended(r) || !r.Moved.IsZero() })
		})
		if err != nil || run.Moved.IsZero() {
			t.Errorf("after %s: found the error %v, and the run %s in the step %s: %s", pause, err, run.State, run.Step, run.Problem)
		}
	}
}

// TestDeclineDuringCheck declines a question while the run checks it again, which takes seconds if a site is lost. The
// result of the interrupted check must not replace the question.
func TestDeclineDuringCheck(t *testing.T) {
	q := statement("orders")
	decline := entry(t, policy.KindRunCommand, Command{Run: "p-1", Action: "abort", Question: q})
	decline.Stamp.Wall = 1
	r := New(Config{}, Cluster{
		Entries: func(context.Context) ([]policy.Entry, error) { return []policy.Entry{decline}, nil },
		State: func(ctx context.Context) (policy.Status, error) {
			<-ctx.Done()
			return policy.Status{}, ctx.Err()
		},
	}, nil)
	m := newMachine(Run{ID: "p-1", Kind: Failover, State: Running, Step: StepCheck, Question: q}, Plan{})
	r.execute(t.Context(), m, r.dryExecution(Plan{}, &m.Run), Task{Do: Check, Step: StepCheck})
	if m.Question == nil {
		t.Errorf("the question was lost: %+v", m.Run)
	}
}

func TestLateAnswersHaveNoEffect(t *testing.T) {
	q := *statement("orders")
	run := Run{ID: "p-1", State: Running, Step: StepProtect, Promoting: time.Unix(1, 0)} // another operator has confirmed it
	for _, action := range []string{"confirm", "abort"} {
		if run.Permits(Command{Action: action, Question: &q}) == nil {
			t.Errorf("%s: the run accepted the answer to an earlier question", action)
		}
	}
	if run.Permits(Command{Action: "pause"}) == nil {
		t.Error("the run accepted an unknown command")
	}
	if verifying := (Run{State: Running, Step: StepVerify}); verifying.Permits(Command{Action: "skip", Step: StepStart}) == nil {
		t.Error("the run accepted a skip of an earlier step")
	}
	if err := run.Permits(Command{Action: "abort"}); err != nil {
		t.Error(err)
	}
}

// A run whose owner panics is continued by the restarted runner: the locks in the servers are free again, and an
// interrupted action is repeated.
func TestRunContinuesAfterPanic(t *testing.T) {
	for call, number := range map[string]int{"store run": 5, "lock": 2, "pause": 1, "fence": 1, "promote": 1, "follow": 1, "rebuild": 1} {
		var run Run
		s := schedule{engine: database.PostgreSQL, faults: []fault{{call: call, number: number, effect: "panic"}}}
		w := simulate(t, s, nil, func(ctx context.Context, w *world) {
			run = w.execute(ctx, Request{Kind: Switchover})
			w.locked(func() { w.judge(run, "city-a") })
		})
		if w.calls[call] <= number || run.State != Done || len(w.violations) > 0 {
			t.Errorf("panic in %q: the run is %s\n%s", call, run.State, w.report())
		}
	}
}
