package plan

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// TestRealLoss lets the former primary return after a failover, also after the end of that run.
func TestRealLoss(t *testing.T) {
	const lost = "[orders at city-a has transactions that remote lacks (up to N)]"
	for _, tt := range []struct {
		engine       database.Engine
		loses, ended bool
		want         string
	}{
		{database.PostgreSQL, true, false, lost},
		{database.MariaDB, true, true, lost},
		{database.MariaDB, false, false, "[none, remote has all transactions in the log of orders at city-a]"},
	} {
		var runs []Run
		w := simulate(t, schedule{engine: tt.engine}, nil, func(ctx context.Context, w *world) {
			a := w.sites["city-a"]
			w.locked(func() {
				w.replicate()
				if tt.loses {
					w.Commit(a.id, true)
				}
				a.Unfenced = true
				a.ShutDown(time.Now().Add(time.Hour))
			})
			r := w.console()
			run, err := r.Start(ctx, Request{Plan: "p", Kind: Failover, Reason: "r", DataLoss: true})
			for ; err == nil && run.Step != StepProtect && time.Since(w.began) < time.Minute; time.Sleep(time.Second) {
				runs, err = r.Runs(ctx)
				if run = runs[0]; run.Question != nil {
					_ = r.Command(ctx, Command{Run: run.ID, Action: "confirm", Question: run.Question}) // the run may have changed
				}
			}
			if tt.ended {
				w.abortAfter(0)
				time.Sleep(2 * time.Second)
			}
			w.locked(func() { a.StartsAt = time.Now() })
			if tt.ended {
				w.execute(ctx, Request{Kind: Failover})
			} else {
				time.Sleep(20 * time.Second)
			}
			runs, _ = r.Runs(ctx)
		})
		w.expect(t, nil)
		if got := fmt.Sprint(runs[0].RealLosses); got != tt.want || len(runs) > 1 != tt.ended || w.sites["city-a"].Source != "remote" {
			t.Errorf("%+v: found %s in the first of %d runs: %q", tt, got, len(runs), recordTexts(runs[0]))
		}
	}
}

// TestRealLossAfterSeveralFailovers compares no logs that part at an earlier promotion.
func TestRealLossAfterSeveralFailovers(t *testing.T) {
	all := records{primaries: map[string]replicaset.Primary{"orders": {Run: "2"}}}
	for i, to := range []policy.SiteID{"remote", "city-b", "remote"} {
		all.runs = append(all.runs, Run{
			ID: fmt.Sprint(i), Kind: Failover, From: allSites[:2], To: to, Databases: []string{"orders"},
			Started: time.Unix(int64(i), 0), Steps: []StepRecord{{Step: StepPromote, Result: "ok"}},
		})
	}
	for site, want := range map[policy.SiteID]bool{"city-a": false, "city-b": true} {
		if _, got := all.replacedBy(Instance{"orders", site}); got != want {
			t.Errorf("%s: found %t, expected %t", site, got, want)
		}
	}
}
