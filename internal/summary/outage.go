package summary

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// downtime has the services that are down, with the sites and the databases that fail them.
type downtime struct {
	down       []Service
	isDown     map[policy.ServiceID]bool
	failing    []policy.SiteID
	unwritable []string // needed databases that are not known to accept writes
}

func (v *view) findDowntime() (o downtime) {
	down, sites, followed := map[policy.ServiceID]bool{}, map[policy.SiteID]bool{}, map[string]bool{}
	for _, s := range v.services {
		if !s.down() {
			continue
		}
		if o.down, down[s.Service] = append(o.down, s), true; s.follows != nil {
			followed[s.follows.Database] = true
		}
		for _, c := range s.Cells {
			if s.unanswered && c.State != Up && v.site(c.Site).Metro == s.Metro {
				sites[c.Site] = true
			}
		}
	}
	for _, d := range v.databases {
		needed := followed[d.Database] || slices.ContainsFunc(d.NeededBy, func(id policy.ServiceID) bool { return down[id] })
		if needed && d.Writes.State != policy.Writable {
			o.unwritable = append(o.unwritable, d.Database)
		}
	}
	o.isDown, o.failing = down, slices.Collect(maps.Keys(sites))
	return o
}

// outageCard returns the card of the services that are down. It stands for the failed sites and
// databases behind them, as far as its next step deals with these.
func (s *screen) outageCard(c Card, p Problem) Card {
	first := s.down[max(0, slices.IndexFunc(s.down, func(v Service) bool { return v.unanswered && v.follows == nil }))]
	var handled []string // databases
	switch {
	case p.run != nil:
		handled = s.unwritable
	case p.next == nil && len(first.unwritable) > 0:
		handled = []string{first.unwritable[0].Database}
	}
	covered := s.cover(&c, func(o Problem) bool { return s.partOfOutage(o, handled) })
	reason, risk, advice := s.outageReason(first), s.lossOfFailover(p), p.caveat
	var alike []string
	for _, v := range s.down {
		if s.outageReason(v) == reason {
			alike = append(alike, string(v.Service))
		}
	}
	// Without an order that helps, the alarm of the database has the next step.
	if i := slices.IndexFunc(covered, func(o Problem) bool { return o.Severity == policy.Critical }); i >= 0 && p.next == nil {
		db := covered[i]
		reason = fmt.Sprintf("%s.%s", db.Title, after(" No automatic failover: ", db.reason, "."))
		risk, advice, c.Command = after("", db.risk, "."), cmp.Or(db.Advice, firstClause(db.Explanation)), db.CommandText()
		if risk == "" {
			advice = addSentence(advice, s.newestCopy(db.database))
		}
	}
	if len(s.down) > 1 && len(alike) < len(s.services) {
		reason = shorten(alike) + ": " + reason
	}
	c.Lines = fit(c, sentence{reason, true}, sentence{risk, true}, sentence{advice, true}, sentence{s.check(p), true})
	return c
}

// newestCopy names the replica of a database at a reachable site that has the most changes; "" if none is known.
func (s *screen) newestCopy(database string) string {
	var best Copy
	for _, c := range s.copies {
		if c.Name == database && c.Services == nil && s.siteState(*s.site(c.Site)) != Unreachable && c.CompleteTo.After(best.CompleteTo) {
			best = c
		}
	}
	return after(fmt.Sprintf("The replica at %s has the changes up to ", best.Site), clockTime(best.CompleteTo), ".")
}

// partOfOutage reports whether a problem is a cause of the services that are down, or follows from such a cause. Of
// the critical problems, only the outages of some databases are.
func (s *screen) partOfOutage(p Problem, databases []string) bool {
	if p.Severity == policy.Critical {
		return (p.Code == policy.AlarmPrimaryDown || p.Code == policy.AlarmNoWrites) && slices.Contains(databases, p.database)
	}
	there := slices.ContainsFunc(p.sites, func(site policy.SiteID) bool { return slices.Contains(s.failing, site) })
	return p.Ending || there && p.Code != policy.AlarmSiteLost || slices.ContainsFunc(s.unwritable, p.isAbout)
}

// outageReason returns the reason why a service is down.
func (s *screen) outageReason(v Service) string {
	if gone, _ := s.unreachableSites(); v.unanswered && !s.decides() && len(gone) > 0 {
		return fmt.Sprintf("%s %s not respond to %s.", words.And(gone), words.Plural(len(gone), "does", "do"), s.ownSite)
	}
	if len(v.unwritable) > 0 && (!v.unanswered || v.follows != nil) {
		return firstClause(writesText(v.unwritable[0]))
	}
	var failing []policy.SiteID
	var result, other string
	for _, c := range v.Cells {
		switch {
		case s.site(c.Site).Metro != v.Metro, c.State == Up:
		case c.State == Down:
			failing, result = append(failing, c.Site), cmp.Or(result, c.Reason)
		default:
			other = cmp.Or(other, firstClause(s.cellText(c)))
		}
	}
	if v.override != "" {
		other = words.Sentence(s.overrideNote(v.override))
	}
	return addSentence(after("The health checks fail in ", words.And(words.Unique(failing)), words.Prefix(": ", firstClause(result))+either(result == "", ".", "")), other)
}

// maxAtRisk limits the databases and datasets that a card names.
const maxAtRisk = 2

// lossOfFailover returns the changes that the suggested failover to another metro may lose, or "" if there is no such
// step or no data. It names no upper limit: a source that is only cut off continues to accept writes.
func (s *screen) lossOfFailover(p Problem) string {
	if p.next == nil || p.next.Kind != policy.KindActiveMetro {
		return ""
	}
	needs := func(c Copy) bool {
		users := c.Services
		if i := slices.IndexFunc(s.databases, func(d policy.DatabaseStatus) bool { return d.Database == c.Name }); users == nil && i >= 0 {
			users = s.databases[i].NeededBy
		}
		return slices.ContainsFunc(users, func(id policy.ServiceID) bool { return s.isDown[id] })
	}
	copies := slices.DeleteFunc(slices.Clone(s.copies), func(c Copy) bool { return s.site(c.Site).Metro != p.next.Metro || !needs(c) })
	slices.SortStableFunc(copies, func(a, b Copy) int { return a.CompleteTo.Compare(b.CompleteTo) }) // the largest loss first
	copies = slices.CompactFunc(copies, func(a, b Copy) bool { return a.Name == b.Name })            // of several plans
	var parts []string
	for _, c := range copies[:min(len(copies), maxAtRisk)] {
		switch {
		case c.CompleteTo.IsZero():
			parts = append(parts, "an unknown part of "+c.Name)
		case s.Now.Sub(c.CompleteTo) > 12*time.Hour:
			parts = append(parts, c.Name+" after "+c.CompleteTo.UTC().Format(time.DateOnly+" "+clockFormat))
		default:
			parts = append(parts, c.Name+" after "+clockTime(c.CompleteTo))
		}
	}
	if more := len(copies) - maxAtRisk; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more", more))
	}
	return after("Data at risk: ", strings.Join(parts, ", "), ".")
}
