package main

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

func TestMovedInPair(t *testing.T) {
	run := plan.Run{
		Kind: plan.Switchover, Database: "orders", Site: "city-a", From: []policy.SiteID{"city-b"}, To: "city-a",
		Databases: []string{"orders"}, Searched: []string{"orders"}, Blocked: noon, Moved: noon.Add(2 * time.Second),
		Steps: []plan.StepRecord{{Step: plan.StepPromote, Result: "ok", Ended: noon.Add(1100 * time.Millisecond)}},
	}
	wantPage(t, "orders: now at city-a. Writes were blocked for 1.1s. Data loss: none.\n", func(p *page) { p.movedText(run) })
	run.Kind, run.Outage.Waits = plan.Failover, true
	wantPage(t, "orders: now at city-a. Commits wait until city-b is its replica (without_replica: wait).\n", func(p *page) { p.movedText(run) })
}

func TestNoLossNamesItsCondition(t *testing.T) {
	const want = "Data loss: none, unless MyISAM tables have lost rows in a crash."
	if found := plannedLoss(plan.Run{CrashUnsafe: database.MariaDB.CrashUnsafe}); found != want {
		t.Errorf("found %q, expected %q", found, want)
	}
}
