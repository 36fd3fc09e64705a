package main

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy/words"
)

// databaseResult is a database in the output of 'pharos databases'.
type databaseResult struct {
	lag.Status
	Failover *failover.Overview `json:"failover,omitempty"` // nil without automatic failover
}

func withFailovers(list []lag.Status, failovers []failover.Overview) []databaseResult {
	return words.Each(list, func(d lag.Status) databaseResult {
		result := databaseResult{Status: d}
		if i := slices.IndexFunc(failovers, func(o failover.Overview) bool { return o.Database == d.Database }); i >= 0 {
			result.Failover = &failovers[i]
		}
		return result
	})
}

// pair prints the primary of a database, and whether it would fail over now.
func (p *page) pair(o failover.Overview, now time.Time) {
	clock := func(t time.Time) string { return clockTime(now, t) }
	p.linef("%s: %s", o.Database, o.PrimaryText(clock))
	p.linef("%s", o.FailoverText())
	if command := o.Command(); command != "" {
		p.linef("%s. To promote it anyway: %s", o.LossText(clock), command)
	}
}

// promotions prints the reports of the last automatic promotions. o may be nil.
func (p *page) promotions(o *failover.Overview, now time.Time) {
	if o == nil || len(o.Reports) == 0 {
		return
	}
	p.heading("PROMOTIONS")
	t := newTable("  ", "FAILED", "FROM", "TO", "CAUSE", "CLAIMED AFTER", "OPENED AFTER", "OWNER")
	for _, r := range o.Reports {
		t.add(c(clockTime(now, r.Failed)), c(string(r.From)), c(string(r.To)), c(r.Why()),
			c(words.Lag(r.Claimed.Sub(r.Failed))), c(words.Lag(r.Outage())), c(string(r.Owner)))
	}
	p.table(t)
}
