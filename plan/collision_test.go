package plan

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// TestTwoOperatorsStartTheSameRun starts a run on two nodes, with each delay that is shorter than its first check.
// One run must move the services. The other must not stay open: it would raise an alarm, and block later runs.
func TestTwoOperatorsStartTheSameRun(t *testing.T) {
	busy := func(w *world) { w.latency = 300 * ms }
	for _, kind := range []Kind{Switchover, Failover} {
		for delay := time.Duration(0); delay < time.Second; delay += 100 * ms {
			q := Request{Kind: kind, Plan: "p", Author: "ann", Reason: "a drill"}
			var runs []Run
			w := simulate(t, schedule{engine: database.MariaDB}, busy, func(ctx context.Context, w *world) {
				var operators sync.WaitGroup
				for _, r := range []*Runner{w.at("edge-a"), w.at("edge-r1")} {
					operators.Go(func() { startAndConfirm(ctx, t, w, r, q) })
					time.Sleep(delay)
				}
				operators.Wait()
				runs, _ = w.console().Runs(ctx)
			})
			shown := WithoutDuplicates(runs)
			if last := shown[len(shown)-1]; last.State != Done {
				t.Errorf("%s after %s: the last run is shown as %s", kind, delay, last.State)
			}
			states := map[State]int{}
			for _, run := range runs {
				states[run.State]++
			}
			if states[Done] != 1 || states[Rejected]+states[Replaced] != len(runs)-1 || len(w.violations) > 0 {
				t.Errorf("%s after %s: found the runs %v, expected that one is done, and any other rejected or replaced\n%s", kind, delay, states, w.violations)
			}
		}
	}
}

// TestRunStartsDuringTheCheckOfAnother starts a run while the first check of an earlier request is still waiting.
// That request must not pause the run, which may have blocked the writes by then.
func TestRunStartsDuringTheCheckOfAnother(t *testing.T) {
	for _, kind := range []Kind{Switchover, Failover} {
		q := Request{Kind: kind, Plan: "p", Author: "ann", Reason: "a drill"}
		var slow error
		var runs []Run
		simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			var operators sync.WaitGroup
			first := w.slowAt("edge-a", time.Second)
			operators.Go(func() { _, slow = first.Start(ctx, q) })
			time.Sleep(100 * ms)
			startAndConfirm(ctx, t, w, w.at("edge-r1"), q)
			operators.Wait()
			runs, _ = w.console().Runs(ctx)
		})
		if !errors.Is(slow, ErrConflict) || len(runs) != 1 || runs[0].State != Done {
			t.Errorf("%s: found the error %v and %d runs, the last one %s; expected a conflict, and one run that is done", kind, slow, len(runs), runs[len(runs)-1].State)
		}
	}
}

// TestFailoverInheritsAFenceFromDuringItsCheck lets a switchover block the writes while a failover is checked, and then
// declines that failover. It has replaced the switchover, so only its rollback can open the source again.
// Both start at the owner: another node can miss the record of the fence, as docs/known-issues.md says.
func TestFailoverInheritsAFenceFromDuringItsCheck(t *testing.T) {
	q := Request{Kind: Switchover, Plan: "p", Author: "ann", Reason: "a drill"}
	for check := time.Second; check < 3*time.Second; check += 250 * ms {
		busy := func(w *world) { w.latency = 100 * ms }
		simulate(t, schedule{engine: database.MariaDB}, busy, func(ctx context.Context, w *world) {
			if _, err := w.at("edge-r1").Start(ctx, q); err != nil {
				t.Error(err)
			}
			time.Sleep(2 * tick)
			rescue := q
			rescue.Kind = Failover
			run, err := w.slowAt("edge-r1", check).Start(ctx, rescue)
			if err == nil {
				run = w.await(ctx, run.ID, func(r Run) bool { return ended(r) || r.Question != nil })
				_ = w.console().Command(ctx, Command{Run: run.ID, Action: "abort", Question: run.Question}) // it may be too late for that
			}
			time.Sleep(time.Minute)
			runs, _ := w.console().Runs(ctx)
			open := slices.ContainsFunc(runs, func(r Run) bool { return !r.State.Final() })
			w.locked(func() {
				if !open && !w.sites["city-a"].Writable() && !w.sites["remote"].Writable() {
					t.Errorf("after a check of %s: all runs have ended, but no server accepts writes", check)
				}
			})
		})
	}
}

// slowAt returns a runner for requests at a node, whose checks take longer.
func (w *world) slowAt(name policy.NodeID, delay time.Duration) *Runner {
	r := w.at(name)
	slow := New(r.config(), r.cluster, r.log)
	slow.host = r.host
	slow.kinds = append(slices.Clone(r.kinds), func(*execution) resource {
		time.Sleep(delay)
		return nil
	})
	return slow
}

// startAndConfirm starts a run and confirms its questions, until it ends or pauses. A conflict is no error.
func startAndConfirm(ctx context.Context, t *testing.T, w *world, r *Runner, q Request) {
	run, err := r.Start(ctx, q)
	for err == nil && run.State == Running {
		run = w.await(ctx, run.ID, func(r Run) bool { return ended(r) || r.State == Paused || r.Question != nil })
		if run.Question != nil {
			err = r.Command(ctx, Command{Run: run.ID, Action: "confirm", Question: run.Question})
			time.Sleep(time.Second)
		}
	}
	if err != nil && !errors.Is(err, ErrConflict) {
		t.Error(err)
	}
}
