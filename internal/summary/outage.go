package summary

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// downs returns the services that are down.
func (v *view) downs() []Service {
	return slices.DeleteFunc(slices.Clone(v.services), func(s Service) bool { return !s.down() })
}

// outageCard returns the card of the services that are down. It stands for the failed sites and
// databases behind them, so that the operator gets one next step.
func (s *screen) outageCard(c Card, p Problem) Card {
	down := s.downs()
	covered := s.cover(&c, s.partOfOutage)
	reason, risk, advice := s.outageReason(down), s.lossOfFailover(p, down), p.caveat
	// Without an order that helps, the alarm of the database has the next step.
	if i := slices.IndexFunc(covered, func(o Problem) bool { return o.database != "" && o.Severity == policy.Critical }); i >= 0 && p.next == nil {
		db := covered[i]
		reason = fmt.Sprintf("%s.%s", db.Title, after(" No automatic failover: ", db.reason, "."))
		risk, advice, c.Command = after("", db.risk, "."), cmp.Or(db.Advice, firstClause(db.Explanation)), db.CommandText()
	}
	if len(down) > 1 && len(down) < len(s.services) {
		reason = shorten(words.Each(down, func(v Service) string { return string(v.Service) })) + ": " + reason
	}
	c.Lines = fit(c, sentence{reason, true}, sentence{risk, true}, sentence{advice, true}, sentence{s.check(p), true})
	return c
}

// partOfOutage reports whether a problem is a cause of the services that are down, or follows from such a cause.
func (s *screen) partOfOutage(p Problem) bool {
	var sites []policy.SiteID // at which their endpoints fail
	var databases []string
	for _, v := range s.downs() {
		for _, c := range v.Cells {
			if v.unanswered && c.State != Up && s.site(c.Site).Metro == v.Metro {
				sites = append(sites, c.Site)
			}
		}
		for _, d := range s.databases {
			needed := slices.Contains(d.NeededBy, v.Service) || v.follows != nil && v.follows.Database == d.Database
			if needed && (d.Writes.State != policy.Writable || p.Severity == policy.Critical) {
				databases = append(databases, d.Database)
			}
		}
	}
	there := func(site policy.SiteID) bool { return slices.Contains(sites, site) }
	if p.Code == policy.AlarmPrimaryDown || p.Code == policy.AlarmNoWrites {
		return slices.Contains(databases, p.database)
	}
	caused := p.Ending || slices.ContainsFunc(p.sites, there) || slices.ContainsFunc(databases, p.isAbout)
	return caused && p.Severity != policy.Critical && p.Code != policy.AlarmSiteLost
}

// outageReason returns the reason why the first of some services is down.
func (s *screen) outageReason(down []Service) string {
	v := down[max(0, slices.IndexFunc(down, func(v Service) bool { return v.unanswered && v.follows == nil }))]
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
func (s *screen) lossOfFailover(p Problem, down []Service) string {
	if p.next == nil || p.next.Kind != policy.KindActiveMetro {
		return ""
	}
	needs := func(c Copy) bool {
		return slices.ContainsFunc(down, func(v Service) bool {
			return slices.Contains(c.Services, v.Service) || slices.ContainsFunc(s.databases, func(d policy.DatabaseStatus) bool {
				return c.Services == nil && d.Database == c.Name && slices.Contains(d.NeededBy, v.Service)
			})
		})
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
