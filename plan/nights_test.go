package plan

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// These tests are chosen nights in the world of the simulation.

// TestSitesAreDeclaredLostWithoutARedirection has a service that moves with its database, before the step redirect.
func TestSitesAreDeclaredLostWithoutARedirection(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, func(w *world) { w.follows = true }, func(ctx context.Context, w *world) {
		w.locked(func() { w.switchOff("city-a"); w.switchOff("city-b") })
		time.Sleep(voteExpiry + tick)
		run = w.execute(ctx, Request{Kind: Failover})
	})
	if !slices.ContainsFunc(w.history, func(line string) bool { return strings.Contains(line, "DNS answers with remote") }) || len(w.violations) > 0 {
		t.Errorf("found no order after the confirmations %+v, and the violations %q", run.Confirmed, w.violations)
	}
}

// TestEvidence compares the texts that the steps join from the parts of the resources.
func TestEvidence(t *testing.T) {
	for kind, want := range map[Kind][]string{
		Switchover: {
			"done: ",
			"check ok: no obstacles",
			"start ok: load balancers at remote accept connections",
			"prepare ok: remote has caught up",
			"fence ok: orders accepts no writes at city-a, city-b",
			"sync ok: remote has all data: orders up to N, photos",
			"promote ok: orders accepts writes at remote",
			"verify ok: shop is healthy at remote: 3 of 3 checks passed",
			"redirect ok: 4 of 4 nodes answer shop with remote",
			"protect ok: orders, photos copied from remote",
		},
		Failover: {
			"orders: all changes since 00:00:01. If the source accepted no writes after 00:00:01, that is at most 200ms (RPO goal 5s: met)",
			"photos: all changes since 00:00:00. If the source accepted no writes after 00:00:01, that is at most 1s (RPO goal 1m: met)",
			"There is no quorum, so the run declares city-a, city-b lost",
			"orders at city-a accepts no writes (primary, unreachable since 00:00:01)",
			"orders at city-b accepts no writes (replica, unreachable since 00:00:01)",
			"partially done: ",
			"check ok: no obstacles. Warning: orders at city-a can accept writes after a start, until a node fences it. " +
				"Keep it stopped until the run has ended, and the DNS TTL and the connection timeout of its clients have passed",
			"start ok: load balancers at remote accept connections",
			"fence partial: orders accepts no writes at city-a, city-b, partly by confirmation. Applications there may still run: pause city-a: no route to host\npause city-b: no route to host",
			"sync ok: remote has all data that reached it: orders up to N",
			"promote ok: orders accepts writes at remote",
			"verify ok: shop is healthy at remote: 3 of 3 checks passed",
			"redirect partial: 2 of 4 nodes answer shop with remote; unreachable: edge-a, edge-b",
			"protect ok: orders, photos copied from remote",
		},
	} {
		var got []string
		w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			if kind == Failover {
				w.locked(func() { w.switchOff("city-a"); w.switchOff("city-b") })
				time.Sleep(voteExpiry + tick)
			}
			for _, text := range recordTexts(w.execute(ctx, Request{Kind: kind})) {
				got = append(got, regexp.MustCompile(`up to [0-9:/A-F-]+`).ReplaceAllString(text, "up to N"))
			}
		})
		w.expect(t, nil)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", kind, diff)
		}
	}
}

// TestOwnSequence executes the steps that the record of a run has, and never an unknown step.
func TestOwnSequence(t *testing.T) {
	five := []Step{StepCheck, StepFence, StepSync, StepPromote, StepProtect}
	for _, tt := range []struct{ stored, executed []Step }{{five, five}, {[]Step{StepCheck, StepFence, "drill"}, nil}, {nil, nil}} {
		var executed []Step
		simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			r := w.console()
			_, run, _ := r.newRun(ctx, r.config(), Request{Plan: "p", Kind: Switchover})
			run.ID, run.Owner, run.Sequence = "p-1", "edge-r1", tt.stored
			if err := storeRecord(ctx, r.cluster, policy.KindRun, run.ID, run, run.rank(), "", "", true); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Minute)
			runs, _ := r.Runs(ctx)
			for _, s := range runs[0].Steps {
				if s.Result == "ok" {
					executed = append(executed, s.Step)
				}
			}
		})
		if !slices.Equal(executed, tt.executed) {
			t.Errorf("%s: found the steps %s, expected %s", tt.stored, executed, tt.executed)
		}
	}
}

// TestInterruptedRebuild checks that another owner repeats a rebuild, although the server is stopped by then.
func TestInterruptedRebuild(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.PostgreSQL}, nil, func(ctx context.Context, w *world) {
		w.running.Go(func() {
			for stopped := false; !stopped && supervise.Sleep(ctx, time.Second); {
				w.locked(func() {
					if stopped = !w.sites["city-a"].Up(); stopped {
						w.nodes[2].downUntil = time.Now().Add(time.Hour)
						w.nodes[2].crash()
					}
				})
			}
		})
		run = w.execute(ctx, Request{Kind: Switchover})
	})
	w.expect(t, recordTexts(run), "done: ")
	if run.Owner != "edge-r2" || w.calls["rebuild"] != 2 {
		t.Errorf("found the owner %s and %d rebuilds, expected edge-r2 and 2", run.Owner, w.calls["rebuild"])
	}
}

// TestFailoverReplacesSwitchover loses the source while its writes are blocked.
func TestFailoverReplacesSwitchover(t *testing.T) {
	var texts []string
	stall := fault{call: "fence", number: 1, effect: "stall", site: "remote", length: 20 * time.Second}
	w := simulate(t, schedule{engine: database.PostgreSQL, faults: []fault{stall}}, nil, func(ctx context.Context, w *world) {
		if _, err := w.console().Start(ctx, Request{Plan: "p", Kind: Switchover, Reason: "a drill"}); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
		w.locked(func() { w.switchOff("city-a") })
		time.Sleep(voteExpiry + tick)
		run := w.execute(ctx, Request{Kind: Failover})
		w.locked(func() { w.judge(run, "city-a") })
		runs, _ := w.console().Runs(ctx)
		texts = append(recordTexts(runs[0]), recordTexts(run)...)
	})
	w.expect(t, texts, "replaced: replaced by p-", "promote ok: orders accepts writes at remote", "protect ok")
}

// TestLateRecordOfPrimary freezes the owner just before it records the new primary. The next owner
// rolls the run back, so the record must not cause a fence, or prevent the rollback of a later run.
func TestLateRecordOfPrimary(t *testing.T) {
	faults := []fault{
		{call: "store primary", number: 1, effect: "freeze", length: 30 * time.Second},
		{call: "store primary", number: 1, effect: "abort", length: 10 * time.Second},
	}
	var texts []string
	w := simulate(t, schedule{engine: database.PostgreSQL, faults: faults}, nil, func(ctx context.Context, w *world) {
		run := w.execute(ctx, Request{Kind: Switchover})
		w.locked(func() { w.judge(run, "city-a") })
		if all, _ := readRecords(ctx, w.console().cluster); all.primaries["orders"].Site != "city-a" || all.promoting("orders", "city-a") {
			t.Errorf("found the records %v, expected that city-a is the primary", all.primaries)
		}
		texts = recordTexts(run)
	})
	w.expect(t, texts, "rolled back: aborted by ann")
}

// TestRecordsAtTheHighestRank are those of a hostile node, whose values hide their ranks. A run
// replaces both.
func TestRecordsAtTheHighestRank(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.PostgreSQL}, nil, func(ctx context.Context, w *world) {
		c, rank := w.console().cluster, policy.MaxRank(time.Now())
		forged := Run{ID: "forged", Plan: "p", Kind: Switchover, State: Running, From: allSites[:2], To: "remote"}
		if err := errors.Join(
			storeRecord(ctx, c, policy.KindPrimary, "orders", "invalid", rank, "eve", "", true),
			storeRecord(ctx, c, policy.KindRun, forged.ID, forged, rank, "eve", "", true),
		); err != nil {
			t.Error(err)
		}
		w.locked(func() { w.switchOff("city-a") })
		time.Sleep(voteExpiry + tick)
		texts = recordTexts(w.execute(ctx, Request{Kind: Failover}))
		all, _ := readRecords(ctx, w.console().cluster)
		if forged, _ = all.find("forged"); forged.State != Replaced || all.primaries["orders"].Site != "remote" {
			t.Errorf("found the forged run %s and the records %v, expected that both are replaced", forged.State, all.primaries)
		}
	})
	w.expect(t, texts, "promote ok: orders accepts writes at remote")
}

// TestInvalidRequests are rejected by the node, and not only by the command line.
func TestInvalidRequests(t *testing.T) {
	var texts []string
	stall := fault{call: "fence", number: 1, effect: "stall", site: "remote", length: time.Minute}
	w := simulate(t, schedule{engine: database.PostgreSQL, faults: []fault{stall}}, nil, func(ctx context.Context, w *world) {
		for _, q := range []Request{
			{Kind: Switchover},
			{Kind: Switchover, Unplanned: true, Reason: "r"},
			{Kind: Switchover, Reason: "r"},
			{Kind: Failback, Unplanned: true, Reason: "r"}, // its rollback would leave city-a fenced
		} {
			q.Plan = "p"
			_, err := w.console().Start(ctx, q)
			texts = append(texts, fmt.Sprint(err))
			time.Sleep(10 * time.Second)
		}
	})
	w.expect(t, texts, "a switchover needs a reason", "found an unplanned switchover", "<nil>", "has not promoted remote yet. To return without a loss, run pharos plan abort p-")
}

// TestDeclinedFailover answers the question of a failover with an abort, which must end the run.
func TestDeclinedFailover(t *testing.T) {
	for name, before := range map[string]func(context.Context, *world){
		"it replaces a run that has promoted": func(ctx context.Context, w *world) {
			w.locked(func() {
				w.faults = []fault{{call: "redirect", number: 1, effect: "restart", site: "city-b", length: time.Hour}}
			})
			_, _ = w.console().Start(ctx, Request{Plan: "p", Kind: Switchover, Reason: "r"})
			time.Sleep(30 * time.Second)
			w.locked(func() { w.answer = "city-a" })
		},
		"the source is lost, and the owner has changed": func(_ context.Context, w *world) {
			w.locked(func() { w.faults = []fault{{call: "store run", number: 3, effect: "crash", length: time.Hour}} })
			w.locked(func() { w.switchOff("city-a") })
			time.Sleep(voteExpiry + tick)
		},
	} {
		var last Run
		w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			before(ctx, w)
			run, err := w.console().Start(ctx, Request{Plan: "p", Kind: Failover, Reason: "r", DataLoss: true})
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
			w.abortAfter(30 * time.Second)
			time.Sleep(30 * time.Second)
			all, _ := readRecords(ctx, w.console().cluster)
			last, _ = all.find(run.ID)
		})
		if last.State != RolledBack {
			t.Errorf("%s: found %q, expected a rollback\n%s", name, recordTexts(last), strings.Join(w.history, "\n"))
		}
	}
}

// TestEndedRunStaysEnded ends a run while the loop of its owner has an older record of it.
func TestEndedRunStaysEnded(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.MariaDB}, func(w *world) { w.staleReads = readInterval }, func(ctx context.Context, w *world) {
		w.execute(ctx, Request{Kind: Switchover})
		time.Sleep(10 * time.Second)
		runs, _ := w.console().Runs(ctx)
		run = runs[0]
	})
	if run.State != Done || run.Term != 1 {
		t.Errorf("found the state %s in term %d, expected done in term 1\n%s", run.State, run.Term, strings.Join(w.history, "\n"))
	}
}

// TestSearchIsRecorded claims a search of the former primary only if the run has made it.
func TestSearchIsRecorded(t *testing.T) {
	for _, engine := range database.Engines() {
		for _, byHand := range []bool{false, true} {
			var run Run
			s := schedule{engine: engine, faults: []fault{{call: "redirect", number: 1, effect: "restart", site: "city-a", length: 20 * time.Second}}}
			simulate(t, s, nil, func(ctx context.Context, w *world) {
				if byHand {
					w.running.Go(func() {
						time.Sleep(15 * time.Second)
						w.locked(func() { w.sites["city-a"].Source = "remote" })
					})
				}
				run = w.execute(ctx, Request{Kind: Switchover})
			})
			if run.State != Done || run.Compared() == byHand {
				t.Errorf("%s, made a replica by hand: %t: found %q and the searches %q", engine, byHand, recordTexts(run), run.Searched)
			}
		}
	}
}

// TestFailoverToPromotedMember records a primary that needs no promotion. Otherwise, the alarm about
// a second primary would suggest the run that discards its data.
func TestFailoverToPromotedMember(t *testing.T) {
	var advice string
	w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["city-a"].Fenced, w.sites["remote"].Source, w.sites["remote"].Fenced = true, "", false })
		w.execute(ctx, Request{Kind: Failover})
		advice = w.console().PromotionAdvice(ctx, "orders", []string{"city-a", "remote"})
	})
	w.expect(t, []string{advice}, "city-a was promoted outside a plan")
}

// TestRemedy names the program that repairs a replica with transactions of its own.
func TestRemedy(t *testing.T) {
	var f Forecast
	w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.Commit("remote", false) })
		f, _ = w.console().DryRun(ctx, Request{Plan: "p", Kind: Switchover})
	})
	w.expect(t, lines(f.Obstacles), "orders at remote: it has transactions that the primary lacks. It can't catch up from the log of city-a: run rebuild remote city-a")
}
