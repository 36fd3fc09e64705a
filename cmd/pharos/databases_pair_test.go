package main

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/policy"
)

func TestPairInWords(t *testing.T) {
	opened := time.Date(2026, 3, 1, 3, 12, 11, 0, time.Local)
	o := failover.Overview{Database: "orders", Primary: "city-b", Pair: []policy.SiteID{"city-a", "city-b"}}
	show := func(p *page) { p.pair(o, opened.Add(time.Hour)) }
	wantPage(t, "orders: primary at city-b.\nAutomatic failover to city-a is possible now.\n", show)

	o.Obstacles = []failover.Obstacle{{Reason: failover.RunsAlone, Site: "city-b"}}
	o.Promoted, o.Reports = true, []failover.Report{{From: "city-a", To: "city-b", Cause: failover.NoReply, Failed: opened.Add(-3100 * time.Millisecond), Opened: opened}}
	wantPage(t, `orders: primary at city-b since 03:12:11 (automatic failover: city-a is down). Outage: 3.1s. Data loss: none.
Automatic failover is not possible now: city-b runs alone. It is possible again when city-a is in sync.
`, show)

	o.Down, o.Complete = opened.Add(time.Minute), opened.Add(-4*time.Second)
	wantPage(t, `orders: the primary at city-b is down since 03:13:11.
Automatic failover is not possible now: city-b ran alone.
Possible loss at city-a: all changes since 03:12:07. To promote it anyway: pharos databases failover orders --to city-a --reason "…"
`, show)
}
