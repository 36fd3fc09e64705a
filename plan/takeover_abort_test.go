package plan

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// runAt returns the runner of a node, and its record of the first run.
func (w *world) runAt(ctx context.Context, node int) (r *Runner, run Run) {
	w.locked(func() { r = w.nodes[node].process.runner })
	if runs, _ := r.Runs(ctx); len(runs) > 0 {
		run = runs[0]
	}
	return r, run
}

// TestAbortDuringTakeover aborts a switchover on edge-b just before or just after edge-r2 takes it over.
// The operator asks for a rollback. The run must be rolled back or completed, and never end without replicas.
func TestAbortDuringTakeover(t *testing.T) {
	const console, successor = 1, 3
	const lost = 26 * time.Second
	beforePromotion := fault{call: "fence", number: 1, effect: "crash", length: lost}
	afterPromotion := fault{call: "verify", number: 1, effect: "cut", length: lost}
	longProtect := fault{call: "redirect", number: 1, effect: "restart", site: "city-a", length: 15 * time.Second}
	for _, tt := range []struct {
		name    string
		faults  []fault       // the first is that of the owner
		delay   time.Duration // edge-b is cut off so long, which delays the abort
		refused bool
		moves   bool
	}{
		{"in time", []fault{beforePromotion}, 0, false, false},
		{"delayed until protect", []fault{beforePromotion, longProtect}, 12 * time.Second, false, true},
		{"after the promotion", []fault{afterPromotion}, 0, true, true},
	} {
		for _, first := range []string{"abort", "takeover"} {
			t.Run(fmt.Sprintf("%s, %s first", tt.name, first), func(t *testing.T) {
				var run Run
				var err error
				protected := false
				s := schedule{engine: database.PostgreSQL, faults: tt.faults}
				w := simulate(t, s, nil, func(ctx context.Context, w *world) {
					await := func(met func() bool) {
						for end := time.Now().Add(5 * time.Minute); !met() && !past(end); {
							time.Sleep(10 * time.Millisecond)
						}
					}
					w.unattended(ctx, 0)
					await(func() (failed bool) {
						w.locked(func() { failed = w.calls[tt.faults[0].call] > 0 })
						return failed
					})
					time.Sleep(voteExpiry + ownerTimeout - time.Second)
					if _, run = w.runAt(ctx, successor); run.Owner != "edge-r1" {
						w.locked(func() { w.violate("%s has taken the run over too early", run.Owner) })
					}
					if first == "takeover" {
						await(func() bool { _, run = w.runAt(ctx, successor); return run.Owner == "edge-r2" })
						time.Sleep(time.Microsecond) // the successor may be in the middle of the steps of this instant
					}
					w.locked(func() { w.nodes[console].cutUntil = time.Now().Add(tt.delay) })
					r, _ := w.runAt(ctx, console)
					err = r.Command(ctx, Command{Run: run.ID, Action: "abort", Author: "ann"})
					time.Sleep(tt.delay - tick)
					if _, run = w.runAt(ctx, successor); tt.delay > 0 && run.Step != StepProtect {
						w.locked(func() { w.violate("the abort arrives in step %s, expected protect", run.Step) })
					}
					await(func() bool { _, run = w.runAt(ctx, console); return run.State.Final() && w.quiet() })
					w.locked(func() { protected = w.judge(run, "city-a") })
				})
				w.expect(t, nil)
				ended := run.State == RolledBack
				if tt.moves { // partially, because a node is unreachable in the step redirect
					ended = !run.Moved.IsZero() && run.record(StepProtect).Result == "ok"
				}
				if !ended || !protected || (err != nil) != tt.refused {
					t.Errorf("the run is %s (%s), replicas: %t, abort: %v\n%s", run.State, run.Problem, protected, err, strings.Join(w.history, "\n"))
				}
			})
		}
	}
}

// A takeover repeats the steps. An abort that was to end only the copies must not move the services back.
func TestAbortOfCopiesIsNoRollback(t *testing.T) {
	m := newMachine(Run{Kind: Failover, Sequence: moveSequence, State: Running, Step: StepProtect}, Plan{})
	m.TakeOver("edge-r2")
	m.Obey(Command{Action: "abort", Step: StepProtect}, policy.Stamp{}, time.Time{})
	if m.State != Running {
		t.Errorf("found a run that is %s, expected that it continues", m.State)
	}
}
