package plan

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// withSpare gives the member at remote replica: false.
func withSpare(w *world) {
	withDatabase(w)
	w.plan.Databases[0].Members[2].RestoreOnly = true
}

// TestAbortedRepair fences the primary at the target, and opens it again.
func TestAbortedRepair(t *testing.T) {
	w := simulate(t, schedule{engine: database.PostgreSQL}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		w.locked(func() { w.vault.takes = time.Hour })
		run := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepSync })
		expect := func(writable bool) {
			w.locked(func() {
				if w.sites["city-a"].Writable() != writable {
					w.violate("found that city-a is writable: %t", !writable)
				}
			})
		}
		expect(false)
		if err := w.console().Command(ctx, Command{Run: run.ID, Action: "abort", Author: "ann"}); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
		expect(true)
	})
	w.expect(t, nil)
}

// TestFormerDataStaysFenced restores with programs that stop and start another server.
func TestFormerDataStaysFenced(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.PostgreSQL}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["city-a"].Kept = true })
		run = w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.State != Running })
		w.locked(func() {
			if w.sites["city-a"].Writable() {
				w.violate("the former data was opened")
			}
		})
	})
	w.expect(t, recordTexts(run), "it still has its former data. That server must run with /a on the host of edge-a")
}

// TestIdleMember is stopped. No run asks for it, waits for it or rebuilds it, also after it was the primary.
func TestIdleMember(t *testing.T) {
	done := func(r Run) bool { return r.State == Done }
	for _, engine := range database.Engines() {
		w := simulate(t, schedule{engine: engine}, inPlace(withSpare), func(ctx context.Context, w *world) {
			run := w.follow(ctx, Request{Kind: Failover}, done)
			if asked := run.Accepted().Statements; len(asked) > 0 {
				t.Errorf("%s: found the statements %v, expected none", engine, asked)
			}
		})
		w.expect(t, nil)
		w = simulate(t, schedule{engine: engine}, withSpare, func(ctx context.Context, w *world) {
			w.follow(ctx, Request{Kind: Switchover}, done)
			if back := w.follow(ctx, Request{Kind: Failback}, done); !back.Compared() {
				t.Errorf("%s: the former primary was not searched", engine)
			}
			time.Sleep(5 * time.Second)
			r := w.console()
			all, _ := readRecords(ctx, r.cluster)
			alarms := all.unprotected(r.config(), nil)
			w.locked(func() {
				if s := w.sites["remote"]; s.Source != "" || s.Writable() || len(alarms) > 0 {
					w.violate("remote follows %q, is writable: %t, and has the alarms %v", s.Source, s.Writable(), alarms)
				}
			})
		})
		w.expect(t, nil)
	}
}

// TestWritePassesFenceOfRestore commits at the source after the choice of the state, and restarts the owner.
func TestWritePassesFenceOfRestore(t *testing.T) {
	for passes, want := range map[bool]string{false: "done: ", true: "rolled back: "} {
		var run Run
		w := simulate(t, schedule{engine: database.MariaDB}, withDatabase, func(ctx context.Context, w *world) {
			w.locked(func() { w.vault.takes = 15 * time.Second })
			run = w.follow(ctx, Request{Kind: Switchover}, func(r Run) bool { return r.Restores[0].chosen() })
			var fenced string
			w.locked(func() {
				if fenced = w.Position("city-a").String(); passes {
					w.Commit("city-a", true)
				}
				w.nodes[2].crash()
			})
			run = w.followUntil(ctx, run, func(r Run) bool { return r.State.Final() })
			w.locked(func() {
				if got := w.sites["remote"].Adopted; !passes && got != fenced {
					w.violate("remote was adopted at %q, expected %q", got, fenced)
				}
				if w.sites["city-a"].Writable() != passes {
					w.violate("found that city-a is writable: %t", !passes)
				}
			})
		})
		w.expect(t, recordTexts(run), want)
	}
}

// TestSecondRepairIsNotRolledBack replaces a run that has begun to install, and has opened nothing.
func TestSecondRepairIsNotRolledBack(t *testing.T) {
	var refused error
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["city-a"].Kept = true })
		w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.State == Paused })
		w.locked(func() { w.sites["city-a"].Kept = false })
		run := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepSync })
		refused = w.console().Command(ctx, Command{Run: run.ID, Action: "abort", Author: "ann"})
		w.followUntil(ctx, run, func(r Run) bool { return r.promoted() })
	})
	w.expect(t, []string{fmt.Sprint(refused)}, "can't be rolled back")
}

// TestSecondRepairIsDeclined must leave the first one as it is, and restore nothing.
func TestSecondRepairIsDeclined(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB}, inPlace(withDatabase), func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["city-a"].Kept = true })
		first := w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.State == Paused })
		w.locked(func() { w.sites["city-a"].Kept = false })
		second := w.follow(ctx, Request{Kind: Failover}, func(Run) bool { return true })
		w.reply(ctx, second.ID, "abort", anyQuestion)
		if a, b := w.stateOf(ctx, first.ID), w.stateOf(ctx, second.ID); a != Paused || b != RolledBack {
			t.Errorf("the runs are %s and %s, expected that only the second one has ended", a, b)
		}
		w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.promoted() })
	})
	w.expect(t, nil)
}

// TestAdviceForReplicasRestoresNothing has the advice after the last failed rebuild.
func TestAdviceForReplicasRestoresNothing(t *testing.T) {
	for from, want := range map[policy.SiteID]string{"remote": "did not help", "city-a": `pharos failover p --reason "plan p"`} {
		run := &Run{Plan: "p", Kind: Failover, At: time.Now(), To: "remote"}
		r := databases{execution: &execution{plan: Plan{From: []policy.SiteID{from}, To: "remote"}, run: run}}
		if got := r.replicationProblem(&member{Member: &replicaset.Member{Database: &Database{}}, rejoin: &replicaset.Rejoin{Err: replicaset.ErrWasted}}).String(); !strings.HasSuffix(got, want) {
			t.Errorf("found %q, expected the end %q", got, want)
		}
	}
}

// TestCheckOfRepair has the questions and obstacles of a run in place.
func TestCheckOfRepair(t *testing.T) {
	for want, change := range map[string]func(*world, *Request){
		"orders at city-a accepts no writes (primary, but the server runs and answers": func(w *world, _ *Request) {
			w.sites["city-a"].Refusal = &database.Error{Fault: database.Refused, Err: io.EOF}
		},
		"obstacle: orders at city-a: Patroni controls it": func(w *world, _ *Request) {
			w.sites["city-a"].Obstacles = []words.Obstacle{words.NewObstacle("Patroni controls it", "stop it").VitalIf(true)}
		},
		"orders gets the accounts and passwords of that time": func(w *world, q *Request) { q.At = w.second(1) },
		"orders at remote accepts no writes": func(w *world, _ *Request) {
			w.sites["remote"].voteless, w.sites["remote"].cutUntil = true, time.Now().Add(time.Hour)
		},
	} {
		var texts []string
		w := simulate(t, schedule{engine: database.PostgreSQL}, inPlace(withSpare), func(ctx context.Context, w *world) {
			q := Request{Plan: "p", Kind: Failover}
			w.locked(func() { change(w, &q) })
			time.Sleep(voteExpiry + tick)
			texts = w.checkTexts(ctx, q)
		})
		w.expect(t, texts, want)
	}
}

// checkTexts returns the obstacles, the warnings and the question of a dry run.
func (w *world) checkTexts(ctx context.Context, q Request) []string {
	f, err := w.console().DryRun(ctx, q)
	if err != nil {
		return []string{err.Error()}
	}
	c := f.Steps[0].Now
	texts := append(words.Each(c.Obstacles, func(o words.Message) string { return "obstacle: " + o.String() }), c.Warnings...)
	if c.Question != nil {
		texts = append(texts, c.Question.Sentences()...)
	}
	return texts
}

// TestAbortedRepairOfDeadServer has nothing to open, and lets the applications continue.
func TestAbortedRepairOfDeadServer(t *testing.T) {
	var run Run
	w := simulate(t, schedule{engine: database.PostgreSQL}, inPlace(withSpare), func(ctx context.Context, w *world) {
		w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.State == Done }) // records the primary
		w.locked(func() { w.vault.takes = time.Hour; w.sites["city-a"].ShutDown(time.Now().Add(time.Hour)) })
		run = w.follow(ctx, Request{Kind: Failover}, func(r Run) bool { return r.Step == StepSync })
		if err := w.console().Command(ctx, Command{Run: run.ID, Action: "abort", Author: "ann"}); err != nil {
			t.Error(err)
		}
		run = w.followUntil(ctx, run, func(r Run) bool { return r.State == RolledBack })
	})
	w.expect(t, recordTexts(run), "orders at city-a is unreachable, so it is not checked")
}

// TestStaleLog needs --break-glass if the database has more than its stored log.
func TestStaleLog(t *testing.T) {
	stall := func(w *world) { w.vault.stalled = true }
	lose := func(w *world) { w.switchOff("city-a"); w.switchOff("city-b") }
	for name, tt := range map[string]struct {
		first, then func(*world)
		q           Request
		refused     bool
	}{
		"the primary works":     {first: stall, refused: true},
		"the primary was lost":  {first: stall, then: lose, refused: true},
		"both stopped together": {first: lose},
		"accepted":              {first: stall, q: Request{DataLoss: true}},
		"the replica has more": {
			first: func(w *world) { w.sites["remote"].StartsAt = time.Now() },
			then: func(w *world) {
				w.vault.states["orders"], w.vault.stalled = w.vault.states["orders"][:len(w.vault.states["orders"])-int(20*time.Second/tick)], true
				w.vault.pending = storedState{}
				w.sites["remote"].ShutDown(time.Now().Add(time.Hour))
			},
			refused: true,
		},
	} {
		simulate(t, schedule{engine: database.MariaDB}, withDatabase, func(ctx context.Context, w *world) {
			w.locked(func() { tt.first(w) })
			time.Sleep(logDelay + 5*time.Second)
			if tt.then != nil {
				w.locked(func() { tt.then(w) })
			}
			time.Sleep(voteExpiry + tick)
			tt.q.Plan, tt.q.Kind = "p", Failover
			if texts := strings.Join(w.checkTexts(ctx, tt.q), "\n"); strings.Contains(texts, "obstacle: data loss of orders") != tt.refused {
				t.Errorf("%s: found %s", name, texts)
			}
		})
	}
}

// TestIdleMemberIsNoSource loses the primary while the source of the last failback still runs with its fence.
func TestIdleMemberIsNoSource(t *testing.T) {
	done := func(r Run) bool { return r.State == Done }
	simulate(t, schedule{engine: database.MariaDB}, withSpare, func(ctx context.Context, w *world) {
		w.follow(ctx, Request{Kind: Switchover}, done)
		w.follow(ctx, Request{Kind: Failback}, done)
		w.stopServer("city-a", time.Hour)
		run := Run{ID: "p-3", Request: failoverToRemote, From: allSites[:1], To: "city-b"}
		x := w.console().dryExecution(w.plan, &run)
		r := newDatabases(x).(*databases)
		defer x.close()
		defer r.close()
		if _, err := r.inspect(ctx); err != nil {
			t.Error(err)
		}
		if source, err := r.sets[0].source(); err == nil {
			t.Errorf("found the source %s, expected none", source)
		}
	})
}
