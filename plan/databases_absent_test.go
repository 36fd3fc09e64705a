package plan

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// TestMemberDown moves the shop while city-b has no power. Nothing is lost, writes are blocked as
// briefly as ever, and city-b follows the new primary after its return.
func TestMemberDown(t *testing.T) {
	for _, engine := range database.Engines() {
		var run Run
		w := simulate(t, schedule{engine: engine}, nil, func(ctx context.Context, w *world) {
			w.locked(func() { w.switchOff("city-b") })
			time.Sleep(voteExpiry + tick)
			run = w.execute(ctx, Request{Kind: Switchover})
			w.locked(func() {
				if !w.judge(run, "city-a") {
					t.Errorf("%s: expected that all members follow remote", engine)
				}
			})
		})
		w.expect(t, recordTexts(run), "orders at city-b accepts no writes (replica, unreachable since 00:00:01)",
			"partly by confirmation. Applications there may still run: the hook has left out city-b", "protect ok")
		if blocked := run.record(StepPromote).Ended.Sub(run.Blocked); blocked > 5*time.Second || !run.Compared() || len(run.Losses()) > 0 {
			t.Errorf("%s: found writes blocked for %s, the searches %q and the losses %v", engine, blocked, run.Searched, run.Losses())
		}
	}
}

// TestIndispensableMembers are obstacles of a planned run, whatever an operator would confirm.
func TestIndispensableMembers(t *testing.T) {
	for want, fail := range map[string]func(*world){
		"orders at city-a is unreachable": func(w *world) { w.switchOff("city-a") },
		"orders at city-b can't be used: session refused": func(w *world) {
			w.sites["city-b"].Refusal = &database.Error{Fault: database.Refused, Err: context.Canceled}
		},
	} {
		var f Forecast
		w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			w.locked(func() { fail(w) })
			time.Sleep(voteExpiry + tick)
			f, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: Switchover})
		})
		w.expect(t, lines(f.Obstacles), want)
	}
}

// TestRebuiltMemberIsNotAbsent starts no failback to city-b while the switchover rebuilds city-a.
func TestRebuiltMemberIsNotAbsent(t *testing.T) {
	var f Forecast
	w := simulate(t, schedule{engine: database.PostgreSQL}, nil, func(ctx context.Context, w *world) {
		w.running.Go(func() {
			for stopped := false; !stopped && supervise.Sleep(ctx, time.Second); {
				w.locked(func() { stopped = !w.sites["city-a"].Up() })
			}
			f, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: Failback})
		})
		w.execute(ctx, Request{Kind: Switchover})
	})
	w.expect(t, lines(f.Obstacles), "has not finished the rebuild of orders at city-a", "--watch. If it hangs, end it with pharos plan abort p-")
}

// TestMemberDiesLate asks for city-b, which stops while writes are blocked.
func TestMemberDiesLate(t *testing.T) {
	for _, call := range []string{"fence", "store primary"} {
		var run Run
		stop := fault{call: call, number: 1, effect: "restart", site: "city-b", length: 50 * time.Second}
		w := simulate(t, schedule{engine: database.MariaDB, faults: []fault{stop}}, nil, func(ctx context.Context, w *world) {
			run = w.execute(ctx, Request{Kind: Switchover})
			w.locked(func() { w.judge(run, "city-a") })
		})
		w.expect(t, recordTexts(run), "orders at city-b accepts no writes (replica", "promote ok", "protect ok")
	}
}

// TestQuestionKeepsTheFence lets the source lose its fence while the step promote asks for city-b.
func TestQuestionKeepsTheFence(t *testing.T) {
	stop := fault{call: "store primary", number: 1, effect: "restart", site: "city-b", length: 50 * time.Second}
	simulate(t, schedule{engine: database.MariaDB, faults: []fault{stop}}, nil, func(ctx context.Context, w *world) {
		run, err := w.start(ctx, w.console(), toRemote)
		asks := func(r Run) bool { return r.Step == StepPromote && r.Question != nil }
		if run = w.await(ctx, run.ID, asks); err != nil || !asks(run) {
			t.Errorf("found the step %s and the error %v, expected a question in the step promote", run.Step, err)
		}
		w.stopServer("city-a", time.Second)
		w.locked(func() { w.sites["city-a"].Fenced = false })
		time.Sleep(time.Second + refenceTime + maxPause)
		w.locked(func() {
			if source := w.sites["city-a"]; !source.Up() || source.Writable() {
				t.Errorf("found city-a up: %t, and fenced: %t, expected both", source.Up(), source.Fenced)
			}
		})
	})
}

// TestEarlierPrimaryReturns fails back to city-b while city-a, which a failover has replaced, is still down.
// The transaction that only city-a has is no loss of the failback.
func TestEarlierPrimaryReturns(t *testing.T) {
	for _, engine := range database.Engines() {
		var run Run
		w := simulate(t, schedule{engine: engine}, nil, func(ctx context.Context, w *world) {
			w.locked(func() {
				w.Commit("city-a", true)
				w.switchOff("city-a")
				w.sites["city-a"].ShutDown(time.Now().Add(2 * time.Minute))
			})
			time.Sleep(voteExpiry + tick)
			w.running.Go(func() { w.execute(ctx, Request{Kind: Failover}) })
			time.Sleep(time.Minute)
			w.locked(func() { w.sites["city-a"].off = time.Time{} })
			run = w.execute(ctx, Request{Kind: Failback})
		})
		w.expect(t, recordTexts(run), "orders at city-a has returned as an earlier primary, and was not searched")
		if run.To != "city-b" || len(run.Errant) > 0 || !run.Compared() {
			t.Errorf("%s: found a run to %s with the losses %v and the searches %q", engine, run.To, run.Errant, run.Searched)
		}
	}
}

// TestEmptyServerIsNoSource replaces city-b by an empty server, while no node reaches the primary any more.
func TestEmptyServerIsNoSource(t *testing.T) {
	for _, engine := range database.Engines() {
		var f Forecast
		w := simulate(t, schedule{engine: engine}, nil, func(ctx context.Context, w *world) {
			time.Sleep(time.Second)
			w.locked(func() {
				w.sites["city-a"].Hidden = true
				b := w.sites["city-b"]
				b.Log, b.Source, b.Fenced = nil, "", true
			})
			f, _ = w.console().DryRun(ctx, toRemote)
		})
		w.expect(t, lines(f.Obstacles), "orders at city-a is unreachable")
	}
}
