package plan

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// slowComparisons take longer than the timeout of a step.
type slowComparisons struct {
	begun, running atomic.Int32
	differ, fail   atomic.Bool
	endless        atomic.Bool
}

const comparisonTime = 2 * time.Minute

func (s *slowComparisons) compare(d Database, ctx context.Context, at policy.SiteID, _ func(database.CompareProgress)) database.Comparison {
	s.begun.Add(1)
	s.running.Add(1)
	defer s.running.Add(-1)
	supervise.Sleep(ctx, comparisonTime)
	if s.endless.Load() {
		<-ctx.Done()
	}
	if s.fail.Load() {
		return database.Comparison{Database: d.Name, Replica: at, Error: "the replica has stopped"}
	}
	found := database.Comparison{Database: d.Name, Replica: at, NotCompared: []database.Omission{{Table: "shop.carts"}}}
	if s.differ.Load() {
		found.Differences = []database.Difference{{Table: "shop.orders", Where: "email = 'private'"}}
	}
	return found
}

func simulateComparisons(t *testing.T, s schedule, night func(context.Context, *world, *slowComparisons)) {
	t.Helper()
	t.Parallel()
	var slow slowComparisons
	w := simulate(t, s, func(w *world) { w.plan.Compare = true }, func(ctx context.Context, w *world) {
		w.locked(func() {
			for _, n := range w.nodes {
				n.process.runner.comparisons.compare = slow.compare
			}
		})
		night(ctx, w, &slow)
	})
	if len(w.violations) > 0 {
		t.Error(w.violations)
	}
}

var comparedSwitchover = Request{Plan: "p", Kind: Switchover, Author: "ann", Reason: "a test"}

func TestDryRunCompares(t *testing.T) {
	simulateComparisons(t, schedule{engine: database.MariaDB}, func(ctx context.Context, w *world, slow *slowComparisons) {
		slow.differ.Store(true)
		r := w.console()
		if f, _ := r.FullDryRun(ctx, Request{Plan: "p", Kind: Failover}); f.Comparing != nil || slow.begun.Load() > 0 {
			t.Errorf("the dry run of a failover compares: %+v", f)
		}
		if f, _ := r.FullDryRun(ctx, comparedSwitchover); f.Comparing == nil || len(f.Obstacles) != 1 {
			t.Errorf("found %q, expected the obstacle that the comparison has not ended", f.Obstacles)
		}
		time.Sleep(comparisonTime)
		f, _ := r.FullDryRun(ctx, comparedSwitchover)
		if text := strings.Join(lines(f.Obstacles), ""); f.Steps[0].Now.Met || !strings.Contains(text, "differs from its primary in shop.orders") || strings.Contains(text, "private") {
			t.Errorf("found %q, expected the table without the key", f.Obstacles)
		}
		if f, _ := r.checkPlan(ctx, w.plan); len(f.Obstacles) != 1 || slow.begun.Load() != 1 {
			t.Errorf("found %q after %d comparisons, expected that regular dry runs only repeat the difference", f.Obstacles, slow.begun.Load())
		}
		if f, _ := r.FullDryRun(ctx, comparedSwitchover); f.Comparing == nil {
			t.Errorf("found %q, expected a new comparison", f.Obstacles)
		}
		if run := w.execute(ctx, Request{Kind: Failover, DataLoss: true}); run.Moved.IsZero() || slow.begun.Load() != 2 || slow.running.Load() != 0 {
			t.Errorf("found a failover that is %s, and %d running comparisons", run.State, slow.running.Load())
		}
	})
}

// TestDifferencesAreRemembered checks that only a complete comparison ends the obstacle, and the warning of a failover.
func TestDifferencesAreRemembered(t *testing.T) {
	simulateComparisons(t, schedule{engine: database.MariaDB}, func(ctx context.Context, w *world, slow *slowComparisons) {
		r := w.console()
		for _, c := range []struct{ differ, fail, remembered bool }{{true, false, true}, {false, true, true}, {false, false, false}} {
			slow.differ.Store(c.differ)
			slow.fail.Store(c.fail)
			_, _ = r.FullDryRun(ctx, comparedSwitchover)
			time.Sleep(comparisonTime)
			_, _ = r.FullDryRun(ctx, comparedSwitchover)
			regular, _ := r.checkPlan(ctx, w.plan)
			failover, _ := r.FullDryRun(ctx, Request{Plan: "p", Kind: Failover})
			for _, found := range [][]string{lines(regular.Obstacles), failover.Steps[0].Now.Warnings} {
				if strings.Contains(strings.Join(found, ""), "differed from its primary") != c.remembered {
					t.Errorf("%+v: found %q", c, found)
				}
			}
		}
	})
}

// TestNoNeedlessComparison checks that production is not read for a run that has other obstacles, or after the operator has left.
func TestNoNeedlessComparison(t *testing.T) {
	simulateComparisons(t, schedule{engine: database.MariaDB}, func(ctx context.Context, w *world, slow *slowComparisons) {
		slow.endless.Store(true)
		r, failback := w.console(), Request{Plan: "p", Kind: Failback, Author: "ann", Reason: "the services have not moved"}
		_, _ = r.FullDryRun(ctx, failback)
		if _, err := r.Start(ctx, failback); err == nil || slow.begun.Load() > 0 {
			t.Errorf("found %v after %d comparisons, expected a refusal without one", err, slow.begun.Load())
		}
		for range 3 {
			_, _ = r.FullDryRun(ctx, comparedSwitchover)
			time.Sleep(comparisonFresh / 2)
		}
		if slow.begun.Load() != 1 || slow.running.Load() != 1 {
			t.Errorf("found %d comparisons, of which %d run, expected one while an operator asks", slow.begun.Load(), slow.running.Load())
		}
		time.Sleep(comparisonFresh)
		if slow.running.Load() != 0 {
			t.Error("the comparison goes on without an operator")
		}
	})
}

func TestRunCompares(t *testing.T) {
	simulateComparisons(t, schedule{engine: database.MariaDB}, func(ctx context.Context, w *world, slow *slowComparisons) {
		for i, want := range []State{Rejected, Done} {
			slow.differ.Store(want == Rejected)
			run, err := w.console().Start(ctx, comparedSwitchover)
			time.Sleep(comparisonTime + time.Minute)
			all, _ := readRecords(ctx, w.console().cluster)
			if run, _ = all.find(run.ID); err != nil || run.State != want || int(slow.begun.Load()) != i+1 {
				t.Errorf("found %s (%s, %v) after %d comparisons, expected %s", run.State, run.Problem, err, slow.begun.Load(), want)
			} else if want == Done && !strings.Contains(run.Steps[0].Evidence, "not completely compared in shop.carts") {
				t.Errorf("found %q, expected the table that was not compared", run.Steps[0].Evidence)
			}
		}
	})
}

// TestComparisonYieldsToEmergency checks that a run that compares holds up neither an automatic promotion nor a failover.
func TestComparisonYieldsToEmergency(t *testing.T) {
	simulateComparisons(t, schedule{engine: database.MariaDB, pair: true}, func(ctx context.Context, w *world, slow *slowComparisons) {
		time.Sleep(20 * time.Second)
		run, err := w.console().Start(ctx, comparedSwitchover)
		time.Sleep(10 * time.Second)
		if err != nil || slow.running.Load() != 1 {
			t.Errorf("found %v and %d comparisons, expected one", err, slow.running.Load())
		}
		rescue := Run{Database: "orders", Site: "city-b", Kind: Failover, To: "city-b"}
		if err := rescue.replaces(&run, w.console().config()); err != nil {
			t.Errorf("a failover within the pair is refused: %v", err)
		}
		w.locked(func() { w.switchOff("city-a") })
		time.Sleep(30 * time.Second)
		w.locked(func() {
			if !w.sites["city-b"].Writable() {
				t.Error("city-b was not promoted")
			}
		})
		if run := w.execute(ctx, Request{Kind: Failover, DataLoss: true}); run.Moved.IsZero() || slow.running.Load() != 0 {
			t.Errorf("found a failover that is %s, and %d running comparisons", run.State, slow.running.Load())
		}
	})
}
