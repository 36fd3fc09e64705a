package notify

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// Notice is a change without an end that the receivers get once, such as a new direction of a dataset.
type Notice struct {
	Code           policy.AlarmCode
	Cause          string // a notice replaces the former notice with this cause
	Title, Command string
	Left           policy.SiteID // the site whose failure may be the reason; "" if there is none
	Since          time.Time
	Order          time.Time // grows with each notice of a cause, even if a clock is wrong; zero if Since does
	Learned        time.Time // when the cluster got to know the change
}

// unsent returns the notices that were learned in the last day and that the records lack.
func unsent(notices []Notice, sent records, now time.Time) []change {
	var list []change
	for _, n := range notices {
		if order := cmp.Or(n.Order, n.Since); order.After(sent[n.Cause].Since) && now.Sub(n.Learned) < eventsKept {
			list = append(list, change{state: alert.Happened, notice: &n, records: records{n.Cause: {Since: order, Number: order.UnixMilli()}}})
		}
	}
	return list
}

// longestHold limits the time for which a failover waits for the notification of a failed site.
const longestHold = 15 * time.Second

// withSites makes the failovers away from a failed site part of the notification about that site, and holds them
// until it is due. If the site is reported already, or acknowledged, a failover has a notification of its own.
func (t *tracker) withSites(due []change, reported records, rules Rules) (list []change) {
	list = slices.DeleteFunc(slices.Clone(due), func(c change) bool { return c.state == alert.Happened })
	var alone []change
	for _, c := range due {
		if c.state != alert.Happened {
			continue
		}
		left, at := c.failover()
		left = slices.DeleteFunc(left, func(site policy.SiteID) bool { return t.dueBefore(c, site, rules) })
		age := t.view.Now.Sub(at).Abs() // the time is from the clock of another node
		announced := slices.ContainsFunc(t.view.Problems, func(p summary.Problem) bool {
			old := reported[p.Cause]
			return slices.Contains(left, p.Site) && p.Ack == nil && (!open(old) || p.Stage > old.Stage)
		})
		switch i := slices.IndexFunc(list, func(site change) bool { return slices.Contains(left, site.problem.Site) }); {
		case i >= 0:
			list[i].failovers = append(list[i].failovers, summary.Effect{Text: c.event(t.view).Alarm})
			maps.Copy(list[i].records, c.records)
		case announced && age < longestHold:
		case c.notice != nil && len(left) > 0 && age < rules.Raise: // the votes of the site may not have expired yet
		default:
			alone = append(alone, c)
		}
	}
	return append(alone, list...)
}

// dueBefore reports whether the notification of a failover was due before a site had its problem. A
// receiver may have that notification, so it must keep its ID, also if its sender fails with the site.
func (t *tracker) dueBefore(c change, site policy.SiteID, rules Rules) bool {
	i := slices.IndexFunc(t.view.Problems, func(p summary.Problem) bool { return p.Site == site })
	if i < 0 {
		return false
	}
	absent := t.sightings[t.view.Problems[i].Cause].absent
	if c.notice != nil {
		return absent.Sub(c.notice.Learned) >= rules.Raise
	}
	return !moreMayMove(c.services, absent, rules)
}

// failover returns the sites that an automatic failover has left, and its time. Other changes have no sites.
func (c change) failover() (left []policy.SiteID, at time.Time) {
	switch {
	case c.notice != nil && c.notice.Left != "":
		return []policy.SiteID{c.notice.Left}, c.notice.Learned
	case len(c.services) > 0 && c.services[0].Reason == policy.MoveFailover:
		first := c.services[0]
		at, _ = moveTimes(c.services)
		return slices.DeleteFunc(slices.Clone(first.From), func(s policy.SiteID) bool { return slices.Contains(first.To, s) }), at
	}
	return nil, at
}
