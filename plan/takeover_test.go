package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// oneNodeAtTarget keeps the second node at remote down. Runs pause early, which saves time in tests.
func oneNodeAtTarget(w *world) {
	w.nodes[3].downUntil, w.plan.Timeout = time.Now().Add(24*time.Hour), 8*time.Second
}

// unattended starts a switchover, and returns its record at city-a after some time without an operator.
func (w *world) unattended(ctx context.Context, d time.Duration) Run {
	time.Sleep(voteExpiry)
	r := w.console()
	if _, err := r.Start(ctx, Request{Plan: "p", Kind: Switchover, Reason: "r"}); err != nil {
		w.locked(func() { w.violate("%v", err) })
		return Run{}
	}
	time.Sleep(d)
	runs, _ := r.Runs(ctx)
	return runs[0]
}

// TestSourceRollsBack loses the only node at the target while writes are blocked. The source must accept
// writes in time, and stay the only primary when that node continues.
func TestSourceRollsBack(t *testing.T) {
	const lost = 70 * time.Second
	stall := fault{call: "fence", number: 1, effect: "stall", site: "remote", length: 5 * time.Second}
	for i, faults := range [][]fault{
		{{call: "store primary", number: 1, effect: "crash", length: lost}},
		{{call: "store primary", number: 1, effect: "freeze", length: lost}},
		{{call: "store primary", number: 1, effect: "cut", length: lost}}, // it still reaches the servers
		{{call: "store primary", number: 1, effect: "isolate", site: "remote", length: lost}},
		{{call: "fence", number: 1, effect: "cut", length: lost}, stall}, // the record of the fence does not arrive
	} {
		engine := database.Engines()[i%2]
		t.Run(fmt.Sprint(faults[0].effect, " before ", faults[0].call), func(t *testing.T) {
			var texts []string
			w := simulate(t, schedule{engine: engine, faults: faults}, oneNodeAtTarget, func(ctx context.Context, w *world) {
				w.unattended(ctx, w.plan.RollbackAfter+15*time.Second)
				w.locked(func() {
					if !w.sites["city-a"].Writable() || w.calls["fence"] == 0 {
						w.violate("found %d fences, expected a fence that has ended", w.calls["fence"])
					}
				})
				time.Sleep(35 * time.Second)
				runs, _ := w.console().Runs(ctx)
				w.locked(func() { w.judge(runs[0], "city-a") })
				texts = recordTexts(runs[0])
			})
			w.expect(t, texts, "rolled back: edge-r1 is unreachable, and no other node at remote could continue the run within 40s")
		})
	}
}

// TestSourceStaysClosed leaves the decision to an operator if the target may accept writes.
func TestSourceStaysClosed(t *testing.T) {
	for name, faults := range map[string][]fault{
		"the promotion has started": {{call: "promote", number: 1, effect: "isolate", site: "remote", length: time.Hour}},
		"there is no quorum": {
			{call: "store primary", number: 1, effect: "crash", length: time.Hour},
			{call: "store primary", number: 1, effect: "isolate", site: "city-b", length: time.Hour},
		},
	} {
		var run Run
		w := simulate(t, schedule{engine: database.PostgreSQL, faults: faults}, oneNodeAtTarget, func(ctx context.Context, w *world) {
			run = w.unattended(ctx, w.plan.RollbackAfter+20*time.Second)
		})
		w.expect(t, nil)
		if w.sites["city-a"].Writable() || run.Owner != "edge-r1" {
			t.Errorf("%s: found %q of %s, expected that city-a stays fenced", name, recordTexts(run), run.Owner)
		}
	}
}

// TestFenceThatEnds tells the operator of a failover at the isolated target that the fence is no proof.
func TestFenceThatEnds(t *testing.T) {
	var texts []string
	cut := fault{call: "store primary", number: 1, effect: "isolate", site: "remote", length: time.Hour}
	w := simulate(t, schedule{engine: database.MariaDB, faults: []fault{cut}}, oneNodeAtTarget, func(ctx context.Context, w *world) {
		w.unattended(ctx, 28*time.Second)
		var target *Runner
		w.locked(func() { target = w.nodes[2].process.runner })
		for _, a := range w.console().Alarms(ctx) {
			texts = append(texts, a.Headline()+". "+a.Remedy)
		}
		if _, err := target.Start(ctx, Request{Plan: "p", Kind: Failover, Reason: "r", DataLoss: true}); err != nil {
			t.Error(err)
		}
		time.Sleep(15 * time.Second)
		runs, _ := target.Runs(ctx)
		if q := runs[len(runs)-1].Question; q != nil {
			texts = append(texts, q.Sentences()...)
		}
	})
	w.expect(t, texts, "Otherwise, a node at city-a, city-b rolls it back at 00:00:", "the server must be stopped: a node there can lift the fence of p-")
}

// TestReplacedRunEnds ends a run whose record has overwritten that of its replacement.
func TestReplacedRunEnds(t *testing.T) {
	var runs []Run
	stall := fault{call: "fence", number: 1, effect: "stall", site: "remote", length: time.Minute}
	simulate(t, schedule{engine: database.MariaDB, faults: []fault{stall}}, nil, func(ctx context.Context, w *world) {
		first := w.unattended(ctx, 5*time.Second)
		later := first
		later.ID, later.Replaces, later.State = "p-later", []string{first.ID}, Done
		if err := storeRecord(ctx, w.console().cluster, policy.KindRun, later.ID, later, later.rank(), "", "", true); err != nil {
			t.Error(err)
		}
		time.Sleep(3 * time.Second)
		runs, _ = w.console().Runs(ctx)
	})
	if !slices.ContainsFunc(runs, func(r Run) bool { return r.State == Replaced && strings.HasSuffix(r.Problem, "p-later") }) {
		t.Errorf("found %+v, expected a replaced run", runs)
	}
}

// TestRollbackBesidePromotedMember promotes the target by hand, where the node at the source can't reach it.
func TestRollbackBesidePromotedMember(t *testing.T) {
	var texts []string
	crash := fault{call: "store primary", number: 1, effect: "crash", length: time.Hour}
	w := simulate(t, schedule{engine: database.MariaDB, faults: []fault{crash}}, oneNodeAtTarget, func(ctx context.Context, w *world) {
		w.unattended(ctx, 10*time.Second)
		w.locked(func() {
			remote := w.sites["remote"]
			remote.Source, remote.Fenced, remote.Refusal = "", false, serverFull
		})
		time.Sleep(w.plan.RollbackAfter + evidenceInterval)
		runs, _ := w.console().Runs(ctx)
		texts = recordTexts(runs[0])
	})
	w.expect(t, texts, "orders at city-a must not accept writes, because orders at remote was promoted outside the run")
}
