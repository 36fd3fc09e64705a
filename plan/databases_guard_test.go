package plan

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

var serverFull = &database.Error{Fault: database.Refused, Err: errors.New("too many clients")}

func (w *world) criticalAlarms(ctx context.Context) (texts []string) {
	p := w.operated()
	measured := w.lag()
	plans := map[string]lag.PlanState{"orders": {Promoted: p.runner.PromotionAdvice(ctx, "orders", measured[0].Primaries())}}
	roles, _ := lag.Alarms(measured, plans, nil, time.Now())
	for _, a := range slices.Concat(p.runner.Alarms(ctx), p.guard.Alarms(ctx), roles, failover.Alarms(p.overviews(), time.Now())) {
		if a.Severity == policy.Critical {
			texts = append(texts, a.Headline()+". "+a.Remedy)
		}
	}
	return texts
}

// record stores a promotion that has replaced only some members.
func (w *world) record(ctx context.Context, primary policy.SiteID, replaced ...policy.SiteID) error {
	db := Database{Name: "orders", Members: words.Each(replaced, func(s policy.SiteID) Member { return Member{Site: s} })}
	return w.console().cluster.Members.RecordPromotion(ctx, &db, replicaset.Primary{Site: primary, Started: time.Now()}, "ann")
}

// TestFailedFence lets a former primary return that can't be fenced, and then repairs it.
func TestFailedFence(t *testing.T) {
	const title, remedy = "database orders runs at remote, but writes at city-a can't be blocked: ", "; changes made there will be lost. stop that server: run systemctl stop postgresql on its host"
	for name, tt := range map[string]struct {
		refusal, fenceError error
		want                []string
	}{
		"full":     {refusal: serverFull, want: []string{title + "session refused: too many clients" + remedy}},
		"denied":   {fenceError: errors.New("must be owner"), want: []string{title + "must be owner" + remedy}},
		"starting": {refusal: &database.Error{Fault: database.Restarting, Err: errors.New("starting up")}},
	} {
		var during, after []string
		w := simulate(t, schedule{engine: database.PostgreSQL}, nil, func(ctx context.Context, w *world) {
			a := w.sites["city-a"]
			w.locked(func() { a.ShutDown(time.Now().Add(time.Hour)); a.Unfenced = true })
			w.locked(func() {
				a.Refusal, a.FenceError = tt.refusal, tt.fenceError
				for _, n := range w.nodes[1:] { // their locks would change the error
					n.blindUntil = time.Now().Add(time.Hour)
				}
			})
			if err := w.record(ctx, "remote", "city-a"); err != nil {
				t.Error(err)
			}
			w.locked(func() { a.StartsAt = time.Now() })
			time.Sleep(replicaset.FenceAlarmDelay + 3*replicaset.GuardInterval)
			during = w.criticalAlarms(ctx)
			w.locked(func() { a.Refusal, a.FenceError = nil, nil })
			time.Sleep(3 * replicaset.GuardInterval)
			after = w.criticalAlarms(ctx)
		})
		if !slices.Equal(during, tt.want) || after != nil || !w.sites["city-a"].Fenced {
			t.Errorf("%s: found the alarms %q and then %q, expected %q and then a fence", name, during, after, tt.want)
		}
	}
}

// TestStatementAboutFullServer checks that an operator learns that the server runs, before confirming its fence.
func TestStatementAboutFullServer(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["city-a"].Refusal = serverFull })
		f, _ := w.console().DryRun(ctx, Request{Plan: "p", Kind: Failover, DataLoss: true})
		for _, s := range f.Steps {
			if s.Now.Question != nil {
				texts = append(texts, s.Now.Question.Sentences()...)
			}
		}
	})
	w.expect(t, texts, "but the server runs and answers: session refused: too many clients. To stop it, run systemctl stop mariadb on its host")
}

// TestFailedFenceInRun raises a critical alarm until the fence works.
func TestFailedFenceInRun(t *testing.T) {
	var during, after []string
	w := simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.sites["city-a"].FenceError = errors.New("access denied") })
		w.unattended(ctx, 3*replicaset.FenceAlarmDelay)
		during = w.criticalAlarms(ctx)
		w.locked(func() { w.sites["city-a"].FenceError = nil })
		time.Sleep(2 * time.Second)
		after = w.criticalAlarms(ctx)
	})
	w.expect(t, during, "can't block writes to orders at city-a: access denied. Repair the cause", "stop that server: run systemctl stop mariadb on its host")
	if len(after) > 0 {
		t.Errorf("found the alarms %q after the repair", after)
	}
}

// TestReplicaOfFormerPrimary stays replaced until it follows the new primary.
func TestReplicaOfFormerPrimary(t *testing.T) {
	simulate(t, schedule{engine: database.MariaDB}, nil, func(ctx context.Context, w *world) {
		w.locked(func() { w.replicate(); w.sites["city-a"].Fenced, w.sites["remote"].Source = true, "" })
		if err := w.record(ctx, "remote", "city-a", "city-b"); err != nil {
			t.Error(err)
		}
		for _, want := range [][]policy.SiteID{allSites[:2], allSites[:1]} {
			time.Sleep(3 * replicaset.GuardInterval)
			if all, _ := readRecords(ctx, w.console().cluster); !slices.Equal(all.primaries["orders"].Replaced, want) {
				t.Errorf("found the replaced members %s, expected %s", all.primaries["orders"].Replaced, want)
			}
			w.locked(func() { w.sites["city-b"].Source = "remote" })
		}
	})
}
