package plan

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// inRescue calls test with a failover that has waited long in all its steps.
func inRescue(t *testing.T, test func(context.Context, *world, *execution)) {
	t.Helper()
	simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		run := &Run{Plan: "p", Kind: Failover, DataLoss: true, From: w.plan.From, To: "remote"}
		for _, s := range moveSequence {
			run.Steps = append(run.Steps, StepRecord{Step: s, Started: time.Now().Add(-redirectTimeout)})
		}
		x := w.console().dryExecution(w.plan, run)
		defer x.close()
		test(ctx, w, x)
	})
}

func TestOnlyVitalObstaclesStopARescue(t *testing.T) {
	inRescue(t, func(ctx context.Context, w *world, x *execution) {
		owner := words.NewObstacle("privilege missing", "run GRANT reports")
		for _, vital := range []bool{false, true} {
			w.locked(func() { w.sites["remote"].Review.Obstacles = []words.Obstacle{owner.VitalIf(vital)} })
			c := x.step(StepCheck).check(ctx)
			const text = "orders at remote: privilege missing: run GRANT reports"
			warns := c.Question != nil && slices.Contains(c.Question.Consequences(), "Warning: "+text)
			if slices.Contains(lines(c.Obstacles), text) != vital || warns == vital {
				t.Errorf("vital %t: found %+v", vital, c)
			}
		}
	})
}

func TestRescueWithOneBalancer(t *testing.T) {
	inRescue(t, func(ctx context.Context, w *world, x *execution) {
		x.cluster.Balancers = func(policy.ServiceID, policy.SiteID) []netip.AddrPort {
			return []netip.AddrPort{netip.MustParseAddrPort(addressAt("remote") + ":443"), netip.MustParseAddrPort(addressAt("city-b") + ":443")}
		}
		for _, tt := range []struct {
			kind      Kind
			one, want bool
		}{{Failover, true, true}, {Failover, false, false}, {Switchover, true, false}} {
			x.run.Kind = tt.kind
			w.locked(func() { w.sites["city-b"].balancer = tt.one })
			x.cluster.CheckHealth = func(context.Context, policy.ServiceID, policy.SiteID) error {
				if tt.one {
					return fmt.Errorf("503 (%w)", ErrPartlyHealthy)
				}
				return errors.New("503")
			}
			for _, step := range []Step{StepStart, StepVerify} {
				if c := x.step(step).check(ctx); c.Met != tt.want || c.Partial != tt.want {
					t.Errorf("%+v: step %s: found %+v", tt, step, c)
				}
			}
		}
	})
}

// failingStore can't change the direction of a dataset.
type failingStore struct{ Replicator }

func (failingStore) SetSource(context.Context, string, string) (replication.Direction, error) {
	return replication.Direction{}, errors.New("no answer")
}

func TestRescueWithoutStore(t *testing.T) {
	inRescue(t, func(ctx context.Context, _ *world, x *execution) {
		working := x.cluster.Replicator
		x.cluster.Replicator = failingStore{working}
		r := newDatasets(x)
		promote, protect := r.action(StepPromote), r.action(StepProtect)
		if before, err, after := promote.check(ctx), promote.apply(ctx), promote.check(ctx); before.Met || err == nil || !after.Met || !after.Partial {
			t.Errorf("found %+v, %v and %+v, expected one attempt, and then a warning", before, err, after)
		}
		x.cluster.Replicator = working
		if before, err, after := protect.check(ctx), protect.apply(ctx), promote.check(ctx); before.Change == "" || err != nil || !after.Met || after.Partial {
			t.Errorf("found %+v, %v and %+v, expected that protect turns the dataset around", before, err, after)
		}
	})
}

// TestReversalIsRepeated turns a dataset around in each later step, in protect despite an error of the databases.
func TestReversalIsRepeated(t *testing.T) {
	for _, s := range []Step{StepVerify, StepRedirect, StepProtect} {
		inRescue(t, func(ctx context.Context, w *world, x *execution) {
			working := x.cluster.Replicator
			x.cluster.Replicator = failingStore{working}
			r := newDatasets(x)
			_ = r.action(StepPromote).apply(ctx)
			parts := actions{r.action(s)}
			if s == StepProtect {
				parts = slices.Insert(parts, 0, &action{apply: func(context.Context) error { return errors.New("no fence") }})
			} else if c, err := parts[0].check(ctx), parts.apply(ctx); !c.Met || c.Change == "" || err != nil {
				t.Errorf("%s: found %+v and %v, expected an attempt that does not hold up the step", s, c, err)
			}
			x.cluster.Replicator = working
			err := steps[s](work{x, parts}).apply(ctx)
			w.locked(func() {
				if w.files.source != "remote" || (err != nil) != (s == StepProtect) {
					t.Errorf("%s: found the source %s and %v", s, w.files.source, err)
				}
			})
		})
	}
}

func TestRescueWithOverride(t *testing.T) {
	status := policy.Status{Sites: []policy.SiteStatus{{Site: "remote", Metro: "far"}}, Services: []policy.ServiceStatus{{
		Service: "shop", ActiveMetro: "far", Names: []policy.NameStatus{{Name: "www.", A: []string{"192.0.2.1"}, Answer: "192.0.2.1", Override: "name/www."}},
	}}}
	r := New(Config{}, Cluster{State: func(context.Context) (policy.Status, error) { return status, nil }}, nil)
	for kind, want := range map[Kind]bool{Failover: true, Switchover: false} {
		x := r.dryExecution(Plan{Services: []policy.ServiceID{"shop"}}, &Run{Kind: kind, To: "remote"})
		if c := x.step(StepRedirect).check(t.Context()); c.Met != want || c.Partial != want {
			t.Errorf("%s: found %+v", kind, c)
		}
	}
}

func TestRescueWithoutNodeAtTheTarget(t *testing.T) {
	cfg := Config{Node: "edge-a", Nodes: allNodes}
	for _, tt := range []struct {
		kind   Kind
		quorum bool
		want   policy.NodeID
	}{{Failover, true, "edge-a"}, {Failover, false, ""}, {Switchover, true, ""}} {
		status := policy.Status{HasQuorum: tt.quorum, Sites: []policy.SiteStatus{{Site: "remote", Voting: true}}}
		if got, err := cfg.firstOwner(status, &Run{Kind: tt.kind, To: "remote"}); got != tt.want || (err == nil) != (got != "") {
			t.Errorf("%+v: found %q, %v", tt, got, err)
		}
	}
}

func TestNextSteps(t *testing.T) {
	inRescue(t, func(ctx context.Context, w *world, x *execution) {
		x.cluster.CommandLine = func(o policy.Order) string { return "pharos gate open " + o.Key }
		gate := &policy.Refusal{Rule: "freeze", Text: "gate freeze is closed", Remedy: &policy.Order{Key: "freeze"}}
		r := newDatabases(x).(*databases)
		defer r.close()
		if _, err := r.inspect(ctx); err != nil {
			t.Fatal(err)
		}
		r.sets[0].target.State.Stopped = "the SQL thread is stopped"
		for want, got := range map[string]words.Obstacle{
			"orders at remote: the SQL thread is stopped: repair any error in SHOW SLAVE STATUS, then run START SLAVE there":     r.stopped(ctx, r.sets[0]),
			"gate freeze is closed (rule freeze): run pharos gate open freeze":                                                   checkStep(x.work(StepCheck)).rejectedOrder(gate),
			`data loss of orders: unknown: to accept this loss, run pharos failover p --reason "plan p" --break-glass data-loss`: Request{Plan: "p", Kind: Failover}.lossObstacle(policy.Loss{Object: "orders"}, false),
		} {
			if got.String() != want {
				t.Errorf("found    %s\nexpected %s", got, want)
			}
		}
	})
}
