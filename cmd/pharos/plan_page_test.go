package main

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// TestOpenRunsInStatus shows runs that have not ended, with their problem and the next command.
func TestOpenRunsInStatus(t *testing.T) {
	run := plan.Run{
		ID: "to-remote-7f3a", Plan: "to-remote", Kind: plan.Switchover, Reason: "CHG-204", To: "remote", Author: "ann",
		Services: []policy.ServiceID{"shop"}, State: plan.Paused, Step: plan.StepSync, Problem: "orders at remote is behind", Started: noon.Add(-time.Minute),
	}
	wantPage(t, `

PLANS
  Switchover of shop to remote is paused in step sync: orders at remote is behind
    by ann 1m ago: CHG-204
    → pharos plan status to-remote-7f3a
`, func(p *page) { p.openRuns([]plan.Run{run}, noon) })
}

func TestOutageForecast(t *testing.T) {
	for _, tt := range []struct {
		name string
		f    plan.Forecast
		want string
	}{
		{"no database", plan.Forecast{}, "No outage expected."},
		{"first run", plan.Forecast{Outage: 5 * time.Minute, TTL: 2 * time.Second}, "Expected outage: unknown before the first run, at most 5m plus up to 2s of DNS TTL."},
		{"later run", plan.Forecast{Outage: 3100 * time.Millisecond, LastRun: "p-1", TTL: 2 * time.Second}, "Expected outage: 3.1s as in p-1, plus up to 2s of DNS TTL."},
		{"failover", plan.Forecast{Kind: plan.Failover, TTL: time.Second}, "Outage so far: unknown. An outage lasts until the end of the run, plus up to 1s of DNS TTL."},
		{"source lost", plan.Forecast{Failed: noon.Add(-time.Hour), At: noon}, "Outage so far: 1h."},
	} {
		if got := tt.f.Expectation(); got != tt.want {
			t.Errorf("%s: found %q, expected %q", tt.name, got, tt.want)
		}
	}
}

// TestMovedText states the loss of a planned run only as far as it is known.
func TestMovedText(t *testing.T) {
	run := plan.Run{Kind: plan.Switchover, Services: []policy.ServiceID{"shop"}, To: "remote"}
	wantPage(t, "shop: now at remote. No outage. Data loss: none.\n", func(p *page) { p.movedText(run) })
	run.Datasets = []string{"photos"}
	wantPage(t, "shop: now at remote. No outage. Data loss: none, except files of photos that were written after the last copy, or to a store other than its source: see step protect.\n", func(p *page) { p.movedText(run) })
	run.Datasets, run.Databases = nil, []string{"orders"}
	wantPage(t, "shop: now at remote. No outage. Data loss: not known until step protect has checked the former primary.\n", func(p *page) { p.movedText(run) })
	run.State = plan.Done
	wantPage(t, "shop: now at remote. No outage. Data loss: not known, because the log of the former primary was not searched.\n", func(p *page) { p.movedText(run) })
	run.Searched = []string{"orders"}
	wantPage(t, "shop: now at remote. No outage. Data loss: none.\n", func(p *page) { p.movedText(run) })
	run.Errant = []plan.Errant{{Object: "orders", Site: "city-a", Primary: "remote", Transactions: "up to GTID 0-1-9"}}
	wantPage(t, "shop: now at remote. No outage. Data loss: orders at city-a has transactions that remote lacks (up to GTID 0-1-9).\n", func(p *page) { p.movedText(run) })
}

func TestMovedTextAfterFailover(t *testing.T) {
	run := plan.Run{Kind: plan.Failover, To: "city-b", Elsewhere: map[policy.ServiceID][]policy.SiteID{"shop": {"city-a"}}}
	run.Services = []policy.ServiceID{"shop", "pay"}
	run.RealLosses = []plan.RealLoss{{Object: "orders", Site: "remote", Primary: "city-b", Transactions: "2 after LSN 0/1"}}
	wantPage(t, "pay: now at city-b; shop: now at city-a instead of city-b. The start of the outage is unknown.\n"+
		"Real data loss: orders at remote has transactions that city-b lacks (2 after LSN 0/1).\n", func(p *page) { p.movedText(run) })

	run.Services, run.RealLosses, run.Restores, run.Outage.Goal = run.Services[1:], nil, make([]plan.Restore, 1), time.Hour
	run.Blocked, run.Moved, run.Elsewhere = time.Unix(0, 0), time.Unix(3*3600, 0), nil
	wantPage(t, "pay: now at city-b. Outage since the fence: 3h (RTO goal 1h: missed).\n", func(p *page) { p.movedText(run) })

	run.Outage.Detected = run.Blocked.Add(-time.Minute) // by a node that had just started
	wantPage(t, "pay: now at city-b. The start of the outage is unknown.\n", func(p *page) { p.movedText(run) })
}
