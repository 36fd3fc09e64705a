package plan

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

func TestRounds(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		lengths []time.Duration
		ends    bool // after the last round, and not before
	}{
		"no backlog":                 {[]time.Duration{s / 10}, true},
		"a backlog that shrinks":     {[]time.Duration{50 * s, 5 * s, s / 2}, true},
		"a backlog that grows":       {[]time.Duration{10 * s, 20 * s, 40 * s}, false},
		"slow listings":              {[]time.Duration{50 * s, 9 * s, 9 * s}, true},
		"longer than rollback_after": {[]time.Duration{70 * s, 70 * s, 80 * s}, false},
	} {
		var r rounds
		for i, length := range tt.lengths {
			r.began = time.Unix(1, 0)
			if got, want := r.end(r.began.Add(length), time.Minute), tt.ends && i == len(tt.lengths)-1; got != want {
				t.Errorf("%s: round %d is the last one: found %t, expected %t", name, i+1, got, want)
			}
		}
	}
}

// TestSlowWorkBeforeFence lets the target catch up while the source accepts writes.
func TestSlowWorkBeforeFence(t *testing.T) {
	for name, delay := range map[string]func(*world){
		"dataset": func(w *world) { w.files.backlog = 50 * time.Second },
		"replica": func(w *world) {
			w.faults = []fault{{call: "start", number: 1, effect: "stall", site: "remote", length: 50 * time.Second}}
		},
	} {
		var run Run
		prepare := func(w *world) { delay(w); w.plan.Timeout = time.Minute }
		w := simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
			run = w.execute(ctx, Request{Kind: Switchover})
		})
		w.expect(t, recordTexts(run), "done: ")
		if before, blocked := run.Blocked.Sub(run.Started), run.record(StepPromote).Ended.Sub(run.Blocked); before < 50*time.Second || blocked > 5*tick {
			t.Errorf("%s: found the fence after %s and for %s, expected it after 50s, for two listings and the promotion", name, before, blocked)
		}
	}
}

// TestLongCopyBeforeFence pauses a run only if its copy makes no progress.
func TestLongCopyBeforeFence(t *testing.T) {
	for advances, want := range map[bool]string{true: "done: ", false: "paused: photos is being copied"} {
		var run Run
		prepare := func(w *world) { w.files.backlog, w.files.advances = 2*w.plan.Timeout, advances }
		w := simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
			run = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.State != Running })
		})
		w.expect(t, recordTexts(run), want)
	}
}

// TestRoundsThatNeverShrink pauses a run although each of its copies advances. They last longer than writes may be blocked.
func TestRoundsThatNeverShrink(t *testing.T) {
	var run Run
	prepare := func(w *world) { w.files.each, w.files.advances = w.plan.RollbackAfter+time.Second, true }
	simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
		run = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.State != Running })
	})
	if run.State != Paused || run.Step != StepPrepare {
		t.Errorf("found a run that is %s at %s", run.State, run.Step)
	}
}

// TestNoFenceAfterLateObstacle checks all conditions again after the slow work.
func TestNoFenceAfterLateObstacle(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, func(w *world) { w.files.backlog = 5 * time.Second }, func(ctx context.Context, w *world) {
		if _, err := w.console().Start(ctx, Request{Plan: "p", Kind: Switchover, Reason: "r"}); err != nil {
			t.Error(err)
		}
		time.Sleep(3 * time.Second)
		w.locked(func() { w.sites["remote"].Errant = true })
		time.Sleep(10 * time.Second)
		runs, _ := w.console().Runs(ctx)
		run = runs[0]
	})
	w.expect(t, []string{run.Problem}, "up to 7-3-1")
	if run.Step != StepPrepare || w.calls["fence"]+w.calls["pause"] > 0 {
		t.Errorf("found step %s and the calls %v, expected no fence", run.Step, w.calls)
	}
}

// TestLongTTL does not count the wait for the old TTL against the timeout.
func TestLongTTL(t *testing.T) {
	now := time.Unix(1, 0)
	m := newMachine(Run{Sequence: preparedSequence, State: Running, Step: StepPrepare, Started: now, Outage: Outage{OldTTL: time.Hour}}, Plan{Timeout: time.Minute})
	for _, tt := range []struct {
		after time.Duration
		want  State
	}{{0, Running}, {time.Hour, Running}, {time.Hour + time.Minute, Paused}} {
		m.Checked(Condition{}, now.Add(tt.after))
		if m.State != tt.want {
			t.Errorf("after %s: found %s, expected %s", tt.after, m.State, tt.want)
		}
	}
}

// TestDryRunSeesRebuild starts no planned run while an earlier run rebuilds a member.
func TestDryRunSeesRebuild(t *testing.T) {
	var during, after Forecast
	var refused error
	w := simulate(t, schedule{engine: database.PostgreSQL}, nil, func(ctx context.Context, w *world) {
		back := Request{Plan: "p", Kind: Failback, Reason: "r"}
		w.running.Go(func() {
			for stopped := false; !stopped && supervise.Sleep(ctx, time.Second); {
				w.locked(func() { stopped = !w.sites["city-a"].Up() })
			}
			time.Sleep(2 * tick)
			during, _ = w.console().DryRun(ctx, back)
			_, refused = w.console().Start(ctx, back)
		})
		w.execute(ctx, Request{Kind: Switchover})
		time.Sleep(time.Second)
		after, _ = w.console().DryRun(ctx, back)
	})
	w.expect(t, lines(during.Obstacles), "has not finished the rebuild of orders at city-a: wait for it with pharos plan status p-")
	if refused == nil || len(after.Obstacles) > 0 {
		t.Errorf("found the error %v, and later the obstacles %q, expected only an error", refused, after.Obstacles)
	}
}

// TestCheckSeesLaterFailures names the faults that would stop a later step. None of them stops a failover.
func TestCheckSeesLaterFailures(t *testing.T) {
	copyState := func(s replication.State) func(*world, *execution) {
		return func(_ *world, x *execution) {
			s.CompleteTo = time.Now()
			x.cluster.Copies = func() []replication.Status {
				return []replication.Status{{Dataset: "photos", Target: "remote", State: s}}
			}
		}
	}
	for want, cause := range map[string]func(*world, *execution){
		"plans.p.hooks.fence.undo can't be run: no such file: install continue": func(w *world, _ *execution) { w.missing = "continue" },
		"192.0.2.3:443 does not accept connections: start that load balancer":   func(_ *world, x *execution) { x.plan.Start = Hook{} },
		"photos is paused, so it would not be copied back":                      copyState(replication.State{Condition: replication.Paused}),
		"a copy of photos without changes takes 1m":                             copyState(replication.State{Took: time.Minute}),
		"edge-a has another configuration and other answers": func(_ *world, x *execution) {
			state := x.cluster.State
			x.cluster.State = func(ctx context.Context) (policy.Status, error) {
				s, err := state(ctx)
				s.Members[0].SameAnswers = false
				return s, err
			}
		},
	} {
		simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			for _, kind := range []Kind{Switchover, Failover} {
				x := w.console().dryExecution(w.plan, &Run{Kind: kind, From: w.plan.From, To: "remote"})
				cause(w, x)
				found := strings.Join(lines(x.step(StepCheck).check(ctx).Obstacles), "\n")
				if strings.Contains(found, want) != (kind == Switchover) {
					t.Errorf("%s: found the obstacles %q, expected %q only in a switchover", kind, found, want)
				}
				x.close()
			}
		})
	}
}

// TestLateCopyIsNoObstacle leaves a copy that misses its RPO to the step prepare.
func TestLateCopyIsNoObstacle(t *testing.T) {
	simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		x := w.console().dryExecution(w.plan, &Run{Kind: Switchover, From: w.plan.From, To: "remote"})
		defer x.close()
		x.cluster.Copies = func() []replication.Status {
			return []replication.Status{{Dataset: "photos", Target: "remote", Goal: time.Minute, CompleteTo: time.Now().Add(-time.Hour)}}
		}
		if c := x.step(StepCheck).check(ctx); !c.Met || !strings.Contains(c.Text, "(RPO goal 1m): the run copies them before it blocks writes") {
			t.Errorf("found %+v, expected only a warning", c)
		}
	})
}

// TestStandbyThatDoesNotListen finishes a run whose application starts only after the promotion.
func TestStandbyThatDoesNotListen(t *testing.T) {
	for _, kind := range []Kind{Switchover, Failover} {
		var waiting, ended Run
		mute := func(w *world) { w.plan.Start.Exec[0] = "mute" } // the hook succeeds, but nothing listens
		w := simulate(t, schedule{engine: database.MariaDB}, mute, func(ctx context.Context, w *world) {
			waiting = w.follow(ctx, Request{Kind: kind}, func(r Run) bool { return r.Step == StepStart && r.State == Paused })
			if err := w.console().Command(ctx, Command{Run: waiting.ID, Action: "skip", Author: "ann"}); err != nil {
				t.Error(err)
			}
			ended = w.followUntil(ctx, waiting, func(r Run) bool { return r.State == Partial })
		})
		w.expect(t, recordTexts(waiting), "run pharos plan resume "+waiting.ID+" --skip, and start it after the step promote")
		w.expect(t, recordTexts(ended), "start skipped", "promote ok", "verify ok")
	}
}

func TestVerifyRecallsASkippedStart(t *testing.T) {
	inRescue(t, func(ctx context.Context, _ *world, x *execution) {
		x.run.record(StepStart).Result = "skipped"
		if c := x.step(StepVerify).check(ctx); !strings.Contains(c.Text, "start the application now") {
			t.Errorf("found %+v", c)
		}
	})
}
