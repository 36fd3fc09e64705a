package summary

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// downtime has the services that are down, with the sites and the databases that fail them.
type downtime struct {
	down       []Service
	failing    []policy.SiteID
	unwritable []string // needed databases that are not known to accept writes
}

func (v *view) findDowntime() (o downtime) {
	down, sites, followed := map[policy.ServiceID]bool{}, map[policy.SiteID]bool{}, map[string]bool{}
	for _, s := range v.services {
		if !s.down() {
			continue
		}
		o.down, down[s.Service] = append(o.down, s), true
		if s.follows != nil {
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
	o.failing = slices.Collect(maps.Keys(sites))
	return o
}

// outageTitle names the services that are down, and those that are only unreachable.
func (v *view) outageTitle() string {
	down := slices.DeleteFunc(slices.Clone(v.down), Service.Unreachable)
	unreachable := slices.DeleteFunc(slices.Clone(v.down), func(s Service) bool { return !s.Unreachable() })
	state := func(list []Service, text string) string {
		if !slices.ContainsFunc(list, func(s Service) bool { return !s.unanswered || !s.worksOverIPv6() }) {
			text += " over IPv4"
		}
		switch len(list) {
		case 0:
			return ""
		case 1:
			return fmt.Sprintf("%s is %s", list[0].Service, text)
		case len(v.services):
			return fmt.Sprintf("All %d services are %s", len(list), text)
		}
		return fmt.Sprintf("%d of %d services are %s", len(list), len(v.services), text)
	}
	here := "down"
	if gone, _ := v.unreachableSites(); len(gone) > 0 && !v.decides() { // the other sites may have failed over
		here = "down, as seen from " + string(v.ownSite)
	}
	return words.Clauses(", and ", state(down, here), state(unreachable, "unreachable from here"))
}

// cutOffSites returns the unreachable sites at which services may still work.
func (v *view) cutOffSites() (sites []policy.SiteID) {
	for _, s := range v.down {
		sites = words.Unique(append(sites, s.cutOff...))
	}
	return sites
}

// noResponse returns the sentence that sites do not respond; "" without sites.
func (v *view) noResponse(sites []policy.SiteID) string {
	return after("", words.And(sites), fmt.Sprintf(" %s not respond to %s.", words.Plural(len(sites), "does", "do"), v.ownSite))
}

// firstDown returns the service whose outage the card explains. It prefers an application to the
// name of a database.
func (v *view) firstDown() Service {
	return v.down[max(0, slices.IndexFunc(v.down, func(s Service) bool { return s.unanswered && s.follows == nil }))]
}

// handledDatabases returns the databases without writes that the next step of the outage deals
// with.
func (v *view) handledDatabases(outage Problem) []string {
	switch first := v.firstDown(); {
	case outage.run != nil:
		return v.unwritable
	case outage.next == nil && len(first.unwritable) > 0:
		return []string{first.unwritable[0].Database}
	}
	return nil
}

// outageCard completes the card of the services that are down. covered are the failed sites and
// databases behind them.
func (s *screen) outageCard(c Card, p Problem, covered []Problem) Card {
	reason, risk, advice := s.outageReason(s.firstDown()), s.lossOfFailover(p), p.caveat
	var alike []string
	for _, v := range s.down {
		if s.outageReason(v) == reason {
			alike = append(alike, string(v.Service))
		}
	}
	check, brief := sentence{p.Check, true}, reason
	// Without an order that helps, the alarm of the database has the next step.
	if i := slices.IndexFunc(covered, func(o Problem) bool { return o.Severity == policy.Critical }); i >= 0 && p.next == nil {
		db := covered[i]
		check.vital = false // its advice has its own caution
		brief = db.Title + "."
		reason, risk, advice, c.Command = words.Clauses(": ", db.Title, db.Reason)+".", db.effectText(), db.Advice, db.CommandText()
		if risk == "" {
			advice = addSentence(advice, s.newestCopy(db.database))
		}
	}
	if len(s.down) > 1 && len(alike) < len(s.services) {
		reason = shorten(alike) + ": " + reason
	}
	rest := []sentence{{risk, true}, {advice, true}, check}
	c.Lines = fit(c, append([]sentence{{reason, false}}, rest...)...)
	if !slices.Contains(c.Lines, reason) { // no room
		c.Lines = fit(c, append([]sentence{{brief, false}}, rest...)...)
	}
	return c
}

// newestCopy names the replica of a database at a reachable site that has the most changes; "" if none is known.
func (s *screen) newestCopy(database string) string {
	var best Copy
	for _, c := range s.copies {
		if c.Name == database && c.Services == nil && !s.isUnreachable(c.Site) && c.CompleteTo.After(best.CompleteTo) {
			best = c
		}
	}
	return after(fmt.Sprintf("The replica at %s has the changes up to ", best.Site), s.clock(best.CompleteTo), ".")
}

// outageReason returns the reason why a service is down.
func (s *screen) outageReason(v Service) string {
	if v.Unreachable() {
		return s.noResponse(v.cutOff)
	}
	if len(v.unwritable) > 0 && (!v.unanswered || v.follows != nil) {
		return writesText(v.unwritable[0]).Text + "."
	}
	var failing []policy.SiteID
	var result, other string
	for _, c := range v.Cells {
		switch {
		case s.site(c.Site).Metro != v.Metro && !c.Answered, c.State == Up:
		case c.State == Down:
			failing, result = append(failing, c.Site), cmp.Or(result, c.Reason)
		default:
			other = cmp.Or(other, strings.TrimSuffix(s.cellText(c), ".")+".")
		}
	}
	if v.override != "" {
		other = words.Sentence(s.overrideNote(v.override))
	}
	return addSentence(after("The health checks fail in ", words.And(words.Unique(failing)), words.Prefix(": ", result)+"."), other)
}

// maxAtRisk limits the databases and datasets that a card names.
const maxAtRisk = 2

// lossOfFailover returns the changes that the suggested failover to another metro may lose, or "" if there is no such
// step or no data. It names no upper limit: a source that is only cut off continues to accept writes.
func (s *screen) lossOfFailover(p Problem) string {
	if p.next == nil || p.next.Kind != policy.KindActiveMetro || p.run != nil && !p.run.losesData() {
		return ""
	}
	all := slices.DeleteFunc(s.copiesFor(s.down, p.next.Metro), func(c Copy) bool { return s.isUnreachable(c.Site) })
	slices.SortStableFunc(all, func(a, b Copy) int { return a.CompleteTo.Compare(b.CompleteTo) }) // the largest loss first
	var copies []Copy
	for _, c := range all {
		if !slices.ContainsFunc(copies, func(o Copy) bool { return o.Name == c.Name }) { // of several plans or sites
			copies = append(copies, c)
		}
	}
	var parts []string
	for _, c := range copies[:min(len(copies), maxAtRisk)] {
		if c.CompleteTo.IsZero() {
			parts = append(parts, "an unknown part of "+c.Name)
		} else {
			parts = append(parts, c.Name+" after "+s.clock(c.CompleteTo))
		}
	}
	if more := len(copies) - maxAtRisk; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more", more))
	}
	return after("Data at risk: ", strings.Join(parts, ", "), ".")
}
