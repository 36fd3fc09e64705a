package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/api"
)

// The voters form their group over gossip while a database has failover, and all nodes show a promotion.
func TestVotersFollowReloads(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	const withFailover = "failover: {}, "
	c := newTestCluster(t)
	a, b := c["a1"], c["b1"]
	a.edit("1: {site", "1: {roles: [dns, probe, plan], site", "\nservices:", `
databases:
  orders: {engine: postgresql, rebuild: [/bin/false], members: [{site: city-a, dsn_file: a, admin_dsn_file: a}, {site: city-b, dsn_file: b, admin_dsn_file: b}]}
services:`)
	c.start(t, "a1", "b1", "r1")
	if voter, _ := a.node.promoter.running(); voter != nil || len(a.status().Failovers) > 0 {
		t.Fatal("a voter runs without failover")
	}
	reload := func(before, after string) {
		a.edit(before, after)
		for name, r := range c {
			if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root"); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
	}

	reload("rebuild:", withFailover+"rebuild:")
	testkit.Until(t, "a claim of a1 reaches b1", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		voter, _ := b.node.promoter.running()
		_, err := a.node.promoter.commit(ctx, register.Change{Database: "orders", Kind: register.Force, Site: "city-b"})
		return err == nil && voter != nil && voter.Get("orders").State == register.Claimed
	})

	now := time.Now()
	report := failover.Report{ID: "1", Database: "orders", From: "city-a", To: "city-b", Cause: failover.NoReply, Owner: "a1", Failed: now.Add(-3 * time.Second), Claimed: now, Opened: now}
	for _, owner := range []*rig{a, b} { // b1 finishes the work of a1, with its own times
		if err := owner.node.promoted(t.Context(), report); err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "b1 has the report", func() bool { return b.status().Failovers[0].Promotions > 0 })
		report.Claimed, report.Opened = now.Add(time.Second), now.Add(time.Second)
	}
	const title = "database orders failed over from city-a to city-b: city-a is down. Outage: 3.0s. Data loss: none."
	testkit.Until(t, "b1 has the report and the event", func() bool {
		events, _ := b.node.Events(t.Context(), time.Time{}, time.Now().Add(time.Hour))
		return b.status().Failovers[0].Promotions == 1 && slices.ContainsFunc(events, func(e api.Event) bool { return e.Kind == api.EventPromotion && e.Title == title })
	})
	if notices := b.node.promotionNotices(t.Context()); len(notices) != 1 || notices[0].Title != title {
		t.Errorf("found the notifications %+v", notices)
	}
	for _, want := range []string{`promotions_total{database="orders"} 1`, `promotion_outage_seconds{database="orders"} 3`, `failover_ready{database="orders"} 0`} {
		if !strings.Contains(b.metrics(), "\npharos_database_"+want+"\n") {
			t.Errorf("the metric %s is missing", want)
		}
	}

	for _, ahead := range []time.Duration{24 * time.Hour, 0} { // a wrong clock hides no later promotion
		report.ID, report.Claimed, report.Opened = ahead.String(), now.Add(ahead), now.Add(ahead)
		if err := b.node.storeReport(t.Context(), report); err != nil {
			t.Fatal(err)
		}
		if newest := b.status().Failovers[0].Reports[0]; newest.ID != report.ID {
			t.Errorf("found %+v, expected the report %s", newest, report.ID)
		}
	}

	reload(withFailover, "")
	for name, r := range c { // as in the runbook for a stolen node
		testkit.Until(t, "the voter stops", func() bool {
			voter, _ := r.node.promoter.running()
			return voter == nil
		})
		if err := os.Remove(filepath.Join(r.node.promoter.dataDir, "raft.db")); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	reload("rebuild:", withFailover+"rebuild:")
	testkit.Until(t, "a new group has forgotten the claim", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		r, err := a.node.promoter.commit(ctx, register.Change{Database: "orders", Kind: register.Read})
		return err == nil && r.State == register.Unknown
	})
}
