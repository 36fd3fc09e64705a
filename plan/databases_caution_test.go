package plan

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// questionOf returns the first question of a run as one text, after a fault that has lasted until all nodes notice it.
func questionOf(t *testing.T, s schedule, q Request, fail func(context.Context, *world)) (text string) {
	t.Helper()
	simulate(t, s, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.voters.manual = true })
		time.Sleep(time.Second)
		fail(ctx, w)
		time.Sleep(voteExpiry + time.Second)
		q.DataLoss = true
		f, err := w.console().DryRun(ctx, q)
		if err != nil || f.Steps[0].Now.Question == nil {
			t.Errorf("found the obstacles %q and the error %v, expected a question", f.Obstacles, err)
			return
		}
		text = strings.Join(f.Steps[0].Now.Question.Lines(), "\n")
	})
	return text
}

func withoutPower(sites ...policy.SiteID) func(context.Context, *world) {
	return func(_ context.Context, w *world) {
		for _, id := range sites {
			w.locked(func() { w.switchOff(id) })
		}
	}
}

func TestQuestionOfAFailoverWarns(t *testing.T) {
	const returns = "orders at city-a can accept writes after a start, until a node fences it"
	alone, pair := schedule{engine: database.MariaDB}, schedule{engine: database.MariaDB, pair: true}
	serverDies := func(_ context.Context, w *world) { w.stopServer("city-a", time.Hour) }
	for _, tt := range []struct {
		name     string
		schedule schedule
		request  Request
		fail     func(context.Context, *world)
		want     []string // a part of each warning
	}{
		{"all members work", pair, failoverToRemote, withoutPower(), nil},
		{"a replica is lost", alone, failoverToRemote, withoutPower("city-b"), nil},
		{"the primary is lost", alone, failoverToRemote, withoutPower("city-a", "city-b"), []string{returns}},
		{"the lost primary waits for the target", pair, within(Failover, "city-b"), serverDies, nil},
		{"a voter is lost", pair, failoverToRemote, withoutPower("city-a"), []string{returns, "edge-a can open orders at city-a beside"}},
		{
			"the majority is lost", pair, failoverToRemote, withoutPower("city-a", "city-b"),
			[]string{returns, "edge-a and edge-b can open orders at city-a, orders at city-b beside"},
		},
		{"a replica has rows of its own", alone, failoverToRemote, func(ctx context.Context, w *world) {
			w.locked(func() { w.sites["city-b"].Errant = true })
			serverDies(ctx, w)
		}, []string{returns, "orders at city-b has transactions that remote lacks (up to 7-3-1). A rebuild"}},
		{"the target has a backlog", alone, failoverToRemote, func(ctx context.Context, w *world) {
			w.locked(func() { w.sites["remote"].Rejects = "city-a" })
			time.Sleep(time.Second)
			serverDies(ctx, w)
		}, []string{returns, "do not restart orders at remote before its promotion"}},
		{"the owner of an earlier failover is cut off", pair, within(Failover, "city-b"), func(ctx context.Context, w *world) {
			earlier := Run{ID: "p-1", Request: failoverToRemote, From: allSites[:2], To: "remote", Databases: []string{"orders"}, Owner: "edge-r2", State: RollingBack}
			if err := storeRecord(ctx, w.console().cluster, policy.KindRun, earlier.ID, earlier, 1, "ann", "r", true); err != nil {
				t.Error(err)
			}
			w.locked(func() { w.node("edge-r2").cutUntil = time.Now().Add(time.Hour) })
		}, []string{"edge-r2 may still execute p-1"}},
	} {
		text := questionOf(t, tt.schedule, tt.request, tt.fail)
		missing := slices.ContainsFunc(tt.want, func(part string) bool { return !strings.Contains(text, part) })
		if missing || strings.Count(text, "Warning: ") != len(tt.want) {
			t.Errorf("%s: found\n%s\nexpected the warnings %q", tt.name, text, tt.want)
		}
	}
}

// TestConfirmationEndsWhenItsMemberAnswers lets the source return and fail again while a failover waits in the step start.
func TestConfirmationEndsWhenItsMemberAnswers(t *testing.T) {
	for _, returns := range []bool{false, true} {
		simulate(t, schedule{engine: database.MariaDB}, func(w *world) { w.plan.Start = Hook{} }, func(ctx context.Context, w *world) {
			lose, q := withoutPower("city-a", "city-b"), failoverToRemote
			q.DataLoss = true
			time.Sleep(time.Second)
			lose(ctx, w)
			time.Sleep(voteExpiry + time.Second)
			run := w.confirmed(ctx, q)
			run = w.await(ctx, run.ID, func(r Run) bool { return r.Step == StepStart })
			if text := strings.Join(run.Confirmed[0].Warnings, "\n"); !strings.Contains(text, "or the step start waits") {
				t.Errorf("found the warnings %q, expected one about the step start", text)
			}
			if returns {
				w.locked(w.repair)
				time.Sleep(10 * time.Second)
				lose(ctx, w)
				time.Sleep(voteExpiry + time.Second)
			}
			w.locked(func() { w.sites["remote"].balancer = true })
			run = w.await(ctx, run.ID, func(r Run) bool { return r.Question != nil || !r.Promoting.IsZero() })
			if asks := run.Question != nil && run.Promoting.IsZero(); asks != returns {
				t.Errorf("the source returns: %t; found the question %+v in the step %s", returns, run.Question, run.Step)
			} else if asks {
				if loss := run.Question.Losses[0]; !loss.Since.After(run.Confirmed[0].At) {
					t.Errorf("found the loss %+v, expected that of the second outage", loss)
				}
				w.locked(func() { w.accepted = append(w.accepted, run.Question.Losses...) })
				w.reply(ctx, run.ID, "confirm", anyQuestion)
			}
			if run = w.await(ctx, run.ID, func(r Run) bool { return !r.Moved.IsZero() }); run.Moved.IsZero() {
				t.Errorf("the source returns: %t; the run is %s in the step %s", returns, run.State, run.Step)
			}
		})
	}
}

// TestRollbackBesideAnUnknownTarget aborts a failover after its owner was cut off with the target.
func TestRollbackBesideAnUnknownTarget(t *testing.T) {
	for _, reachable := range []bool{true, false} {
		simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
			time.Sleep(time.Second)
			if !reachable {
				w.stopServer("remote", time.Hour)
			}
			run := Run{ID: "p-1", Request: failoverToRemote, From: allSites[:2], To: "remote", Term: 2, State: RollingBack}
			x := w.console().dryExecution(w.plan, &run)
			defer x.close()
			c := x.step(StepFence).(fenceStep).revert(ctx)
			if warns := strings.Contains(c.Text, "an earlier owner may have promoted orders at remote"); warns == reachable || !c.Met {
				t.Errorf("the target is reachable: %t; found %+v", reachable, c)
			}
		})
	}
}

func TestAbortBeforeTheSearch(t *testing.T) {
	for searched, warns := range map[string]bool{"orders": false, "stock": true} {
		run := Run{Request: toRemote, Step: StepProtect, Databases: []string{"orders"}, Searched: []string{searched}}
		if text := strings.Join(run.AbortCaution(), " "); strings.Contains(text, "was not searched") != warns {
			t.Errorf("%s was searched: found %q", searched, text)
		}
	}
}

// TestAbsentMemberWithoutARole has nodes that have all started since the loss of city-b.
func TestAbsentMemberWithoutARole(t *testing.T) {
	var f Forecast
	w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.stopServer("city-b", time.Hour)
		time.Sleep(time.Second)
		w.locked(func() { w.sites["city-b"].unknownRole = true })
		f, _ = w.console().DryRun(ctx, toRemote)
	})
	w.expect(t, f.Steps[0].Now.Warnings, "the last role of orders at city-b is unknown. Confirm only if it was a replica")
}

// TestLossOfAPrimaryThatNoRecordNames has a target that is still a primary, while the member that has replaced it is dead.
func TestLossOfAPrimaryThatNoRecordNames(t *testing.T) {
	failback := Request{Kind: Failback, Unplanned: true, Plan: "p"}
	for name, knowledge := range map[string]func(context.Context, *world){
		"it was promoted by hand": func(context.Context, *world) {},
		"no node has seen its role": func(_ context.Context, w *world) {
			w.locked(func() { w.sites["remote"].unknownRole = true })
		},
		"the record of its run is missing": func(ctx context.Context, w *world) {
			promoted := replicaset.Primary{Site: "remote", Run: "p-gone", Started: time.Now()}
			console := w.console()
			if err := console.cluster.Members.RecordPromotion(ctx, &console.config().Databases()[0], promoted, "ann"); err != nil {
				t.Error(err)
			}
		},
	} {
		text := questionOf(t, schedule{engine: database.MariaDB}, failback, func(ctx context.Context, w *world) {
			w.locked(func() {
				w.sites["city-a"].Fenced = true
				w.MakePrimary("remote")
			})
			knowledge(ctx, w)
			time.Sleep(3 * time.Second)
			withoutPower("remote")(ctx, w)
		})
		if want := "orders: the changes that only remote has accepted"; !strings.Contains(text, want) {
			t.Errorf("%s: found\n%s\nexpected %q", name, text, want)
		}
	}
}

// TestLossOfAFailoverNamesThePartner repeats a failover to the primary, while both other members are unreachable.
// The partner may have run alone, although it was last seen as a replica.
func TestLossOfAFailoverNamesThePartner(t *testing.T) {
	text := questionOf(t, schedule{engine: database.MariaDB, pair: true}, within(Failover, "city-a"), func(ctx context.Context, w *world) {
		withoutPower("city-b", "remote")(ctx, w)
		w.locked(func() { w.sites["remote"].unknownRole = true })
	})
	if want := "orders: the changes that only city-b has accepted"; !strings.Contains(text, want) {
		t.Errorf("found\n%s\nexpected %q", text, want)
	}
}
