package summary

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// redundancyProblem reports the services that can't fail over automatically, unless failed sites
// explain that. faults are the problems that nodes report.
func (v *view) redundancyProblem(failed map[policy.SiteID]siteFailure, faults []Problem) []Problem {
	p := Problem{Code: policy.AlarmNoRedundancy, Cause: "redundancy", Severity: policy.Warning, Provisional: true}
	var affected []Service
	var drains []*policy.DrainStatus // of each missing endpoint; nil for one that is not drained
	for _, s := range v.services {
		if !s.bare || v.explained(s, failed) {
			continue
		}
		item := Item{Cause: "redundancy/" + string(s.Service), Name: string(s.Service), Text: v.outage(s)}
		for _, c := range s.Cells {
			if c.State == Up || v.site(c.Site).Metro != s.Metro {
				continue
			}
			item.Since, item.brief = latest(item.Since, c.Since), cmp.Or(item.brief, v.cellBrief(c))
			p.lacks, drains = append(p.lacks, c.Site), append(drains, c.drain)
			if v.siteState(*v.site(c.Site)) == SiteDrained {
				p.sites = words.Unique(append(p.sites, c.Site))
			}
		}
		if item.Text == "" {
			item.Text, item.Since = fmt.Sprintf("metro %s has no second endpoint", s.Metro), s.failedOver
			item.brief = words.Capital(item.Text)
		}
		affected = append(affected, s)
		p.Items, p.Since = append(p.Items, item), latest(p.Since, item.Since)
	}
	if len(p.Items) == 0 {
		return nil
	}
	p.Title = fmt.Sprintf("%d services have no redundancy", len(p.Items))
	if len(p.Items) == 1 {
		p.Title = p.Items[0].Name + " has no redundancy"
	}
	p.Command = explain(affected)
	if len(drains) > 0 && !slices.Contains(drains, nil) {
		p.Advice, p.next = endDrain, undrain(drains[0])
	}
	v.adviseFailback(&p, affected, faults)
	return []Problem{p}
}

// isAway reports whether a service has left its home for a metro with fewer production endpoints.
func (v *view) isAway(s Service) bool {
	home := v.homeMetro(s)
	if home == s.Metro || s.follows != nil {
		return false
	}
	return len(v.productionCells(s, home)) > len(v.productionCells(s, s.Metro))
}

// homeMetro returns the metro of the first production endpoint of a service, or "". It is active
// until the first failover.
func (v *view) homeMetro(s Service) policy.MetroID {
	for _, c := range s.Cells {
		if site := v.site(c.Site); site.Role == policy.Production {
			return site.Metro
		}
	}
	return ""
}

// productionCells returns the endpoints of a service at the production sites of a metro.
func (v *view) productionCells(s Service, metro policy.MetroID) []Cell {
	return slices.DeleteFunc(slices.Clone(s.Cells), func(c Cell) bool {
		site := v.site(c.Site)
		return site.Metro != metro || site.Role != policy.Production
	})
}

// repairedMetro returns the metro to which services can fail back, or "". Each service has two
// healthy endpoints there, or its only endpoint there is healthy. These may be drained.
func (v *view) repairedMetro(away []Service) policy.MetroID {
	if len(away) == 0 || !v.decides() {
		return ""
	}
	broken := func(c Cell) bool {
		return !c.healthy || c.State == Lost || v.isUnreachable(c.Site)
	}
	for _, metro := range v.metros() {
		unready := func(s Service) bool {
			cells := v.productionCells(s, metro)
			needed := min(len(cells), 2)
			return v.homeMetro(s) != metro || len(slices.DeleteFunc(cells, broken)) < needed
		}
		if !slices.ContainsFunc(away, unready) {
			return metro
		}
	}
	return ""
}

// adviseFailback sets the next step if some of the services can fail back: the end of overrides
// and drains, the wait for their data, or the failback.
func (v *view) adviseFailback(p *Problem, services []Service, faults []Problem) {
	away := slices.DeleteFunc(slices.Clone(services), func(s Service) bool { return !v.isAway(s) })
	metro := v.repairedMetro(away)
	if metro == "" {
		return
	}
	repaired := fmt.Sprintf("The production sites in %s work again", metro)
	for _, s := range away {
		elsewhere := func(site policy.SiteID) bool { return v.site(site).Metro != metro }
		answeredAtHome := len(s.Answered) > 0 && !slices.ContainsFunc(s.Answered, elsewhere)
		// An override to that metro can stay for the failback, if its end would cause an outage.
		if s.override != "" && (v.worksWithoutOverride(s) || !answeredAtHome) {
			next, obstacle := v.endOfOverride(s, s.override)
			p.Advice = fmt.Sprintf("%s, but %s is overridden. %s", repaired, s.Service, cmp.Or(obstacle, "End the override, then fail back."))
			p.next = next
			return
		}
		for _, c := range v.productionCells(s, metro) {
			if c.drain != nil {
				p.Advice = fmt.Sprintf("%s, but %s is drained by %s. End the drain, then fail back.", repaired, c.Site, c.drain.Author)
				p.next = undrain(c.drain)
				return
			}
		}
	}
	order := v.failover(away, metro)
	p.Advice = repaired + ". Fail back once their data is up to date."
	if run := Planned(v.Services, order.Key, metro); run != nil && v.hindersFailback(away, metro, faults) {
		p.Command, p.next = run.DryRunCommand(), nil
		return
	}
	p.next = order
}

// adviseDryRun replaces the planned failback that would end an outage, if it is in doubt. An
// unplanned run is not suggested instead: the data at the source is still intact.
func (v *view) adviseDryRun(p *Problem, faults []Problem) {
	planned := p.run != nil && !p.run.losesData()
	if !v.isOutage(*p) || !planned || !v.hindersFailback(v.down, p.next.Metro, faults) {
		return
	}
	const doubt = "A failback may be refused: check it first. With --unplanned, it can lose data."
	p.caveat, p.Advice = addSentence(p.caveat, doubt), addSentence(p.Advice, doubt)
	p.Command, p.next, p.run = p.run.DryRunCommand(), nil, nil
}

// hinderPlans are the alarms with which a planned run is likely to be rejected.
var hinderPlans = []policy.AlarmCode{
	policy.AlarmPlanWouldFail, policy.AlarmNoReplica, policy.AlarmReplicaStopped, policy.AlarmLagUnknown, policy.AlarmRPOMissed,
}

// hindersFailback reports whether a planned run of services to a metro is in doubt: it must reach
// all sites, and replicas and copies in that metro.
func (v *view) hindersFailback(services []Service, metro policy.MetroID, faults []Problem) bool {
	gone, _ := v.unreachableSites()
	incomplete := slices.ContainsFunc(v.copiesFor(services, metro), func(c Copy) bool { return c.CompleteTo.IsZero() })
	// An override may have made that metro the source of their files.
	turned := slices.ContainsFunc(v.datasets, func(d policy.DatasetStatus) bool {
		needed := slices.ContainsFunc(services, func(s Service) bool { return s.Service == d.Service })
		return needed && v.site(d.Source).Metro == metro
	})
	hinders := func(f Problem) bool {
		there := slices.ContainsFunc(f.dependsOn, func(site policy.SiteID) bool { return v.site(site).Metro == metro })
		return f.Code == policy.AlarmLinkDown || there && !f.Ending && slices.Contains(hinderPlans, f.Code)
	}
	return len(gone) > 0 || incomplete || turned || slices.ContainsFunc(faults, hinders)
}

// copiesFor returns the copies in a metro of the data that services need.
func (v *view) copiesFor(services []Service, metro policy.MetroID) []Copy {
	wanted := map[policy.ServiceID]bool{}
	for _, s := range services {
		wanted[s.Service] = true
	}
	return slices.DeleteFunc(slices.Clone(v.copies), func(c Copy) bool {
		users := c.Services
		if i := slices.IndexFunc(v.databases, func(d policy.DatabaseStatus) bool { return d.Database == c.Name }); users == nil && i >= 0 {
			users = v.databases[i].NeededBy
		}
		return v.site(c.Site).Metro != metro || !slices.ContainsFunc(users, func(id policy.ServiceID) bool { return wanted[id] })
	})
}
