package decide

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Status returns the state of the cluster as this node sees it. Callers must not change the slices
// within its services, because results share them.
func (s *State) Status(now time.Time) policy.Status {
	st := policy.Status{
		Now: now, Cluster: s.ix.cfg.Cluster, Node: s.ix.cfg.Self,
		Revision: s.rev.Number, Digest: hex.EncodeToString(s.rev.Digest[:]), Made: s.rev.Made,
		Isolated: s.isolationText(), IsolatedSince: s.isolatedSince, WaitingForPeers: s.WaitingForPeers(),
		Quorum: s.quorumText(now), HasQuorum: s.quorum, Conflicts: s.Conflicts(), Acks: s.ackStatus(), Members: s.members(now), Blocks: s.blockStatus(),
		ClockDoubt: s.expiry.doubt, Stray: s.strayStatus(), Misrouted: s.misrouted(),
		Sites: make([]policy.SiteStatus, 0, len(s.ix.sites)), Services: s.servicesStatus(),
		Overrides: []policy.OverrideStatus{}, Drains: []policy.DrainStatus{}, Gates: []policy.GateStatus{}, Suspended: []policy.SuspendedStatus{},
	}
	for i := range s.ix.sites {
		st.Sites = append(st.Sites, s.siteStatus(i))
	}
	for _, v := range s.orders.overrides {
		st.Overrides = append(st.Overrides, s.overrideStatus(v, now))
	}
	vips := sync.OnceValue(s.ix.byVIP)
	for _, d := range s.orders.drains {
		st.Drains = append(st.Drains, policy.DrainStatus{
			Key: d.Key, Stamp: d.Stamp, Author: d.Author, Countersigner: d.Countersigner, Reason: d.Reason, Given: d.Stamp.Time(),
			Age: now.Sub(d.Stamp.Time()), Expires: d.Expires, Suspended: d.suspended != "", Frees: s.orders.freedByDrain[d.Key],
			Endpoints: s.endpointsDrainedBy(offScope(d.Entry)), Problem: s.missingObject(offScope(d.Entry), vips),
		})
	}
	for _, r := range s.ix.gates {
		st.Gates = append(st.Gates, s.gateStatus(r))
	}
	for _, o := range s.orders.suspended {
		st.Suspended = append(st.Suspended, policy.SuspendedStatus{
			Kind: o.Kind, Key: o.Key, Stamp: o.Stamp, Author: o.Author, Why: o.suspended,
		})
	}
	if s.peerWait != nil {
		st.WaitsFor = s.unsyncedSites()
	}
	return st
}

func (s *State) isolationText() string {
	if s.isolatedSince.IsZero() {
		return ""
	}
	return "none of its probes succeeds since " + s.isolatedSince.UTC().Format(time.DateTime)
}

func (s *State) siteStatus(i int) policy.SiteStatus {
	site := s.ix.sites[i]
	st := policy.SiteStatus{
		Site: site.ID, Metro: site.Metro, Role: site.Role,
		Drained: s.orders.drained[policy.SiteScope(site.ID)] != nil, Lost: s.IsLost(site.ID),
		Loss: s.paths[i].loss(), Fall: s.paths[i].fall(),
	}
	if h := s.siteHealth(i); h.known {
		st.Health = h.state
	}
	if st.Lost {
		st.LostBy = s.orders.lost[site.ID].Entry.Origin()
	}
	for _, stand := range s.votingContacts() {
		if stand.site == i {
			st.Voting, st.Reachable, st.UnreachableSince, st.Isolated = true, stand.unreachableSince.IsZero(), stand.unreachableSince, !stand.isolatedSince.IsZero()
		}
	}
	for _, k := range s.ix.siteRequirements[i] {
		r := policy.RequirementStatus{Name: s.ix.requirements[k].name, Target: s.targetStatus(s.ix.requirements[k].target)}
		r.Target.Health, r.Target.Since = s.requirementHealth[k].state, s.requirementHealth[k].since
		r.Target.Votes = s.voteStatus(s.ix.requirements[k].target, i)
		st.Requires = append(st.Requires, r)
	}
	return st
}

func (s *State) targetStatus(i int) policy.TargetStatus {
	t := &s.targets[i]
	st := policy.TargetStatus{
		Target: s.ix.targets[i].ID, Label: s.ix.targets[i].Label, Health: s.targetHealth[i].state, Detail: s.targetDetail(i),
		Since: s.targetHealth[i].since, Probed: s.probed[i], Own: t.state, OwnSince: t.since, FailingSince: t.firstFailure(), LastResult: t.lastResult, Latency: t.latency, Reason: t.reason,
	}
	if !st.Probed {
		st.Reason = s.peerReason(i)
		if site := s.ix.ownSite(); site >= 0 {
			st.Local = s.siteVotes(site, i).majority()
		}
	} else if t.isUncheckable(s.ix.targets[i]) {
		st.Reason = "" // the last result is outdated
	}
	return st
}

// servicesStatus returns the state of all services. Alarms need it each second, so it describes a
// service again only after its evaluation.
func (s *State) servicesStatus() []policy.ServiceStatus {
	results := make([]checkResults, len(s.ix.checkSets))
	for i, sites := range s.ix.checkSets {
		results[i] = s.resultsAt(sites, s.targetStatus)
	}
	list := make([]policy.ServiceStatus, len(s.svcs))
	for i := range list {
		if s.svcs[i].status == nil {
			s.svcs[i].status = new(s.serviceStatus(i))
		}
		list[i] = *s.svcs[i].status
		list[i].Endpoints = slices.Clone(list[i].Endpoints)
		for e, set := range s.ix.services[i].checkSets {
			results[set].copyTo(&list[i].Endpoints[e])
		}
	}
	return list
}

func (s *State) serviceStatus(svc int) policy.ServiceStatus {
	in := &s.ix.services[svc]
	b, c := s.mainBound(s.orders, svc), s.svcs[svc].main
	views := s.viewEndpoints(svc, b, c)
	st := policy.ServiceStatus{
		Service: in.ID, Steer: in.Steer, ActiveMetro: b.metro, ChosenSite: s.currentChoice(svc), Epoch: b.stamp,
		Endpoints: s.endpointStatus(in, b, c, views), Waiting: in.waitingAmong(views), Plan: in.Plan, Follows: b.role.status(),
	}
	if e, ok := s.entries[policy.EntryKey{Kind: policy.KindActiveMetro, Key: string(in.ID)}]; ok && e.Stamp == b.stamp {
		st.MovedBy = e.Origin()
	}
	if c.move != nil {
		st.Move, st.Cause, st.Moved, st.NoneUp = c.move.Number, c.move.Cause, c.move.Changed, c.move.NoneUp
		st.Pending = !c.madeAt.IsZero()
		st.From, st.To, st.Reason, st.Evidence = in.sitesOfEndpoints(c.move.From), in.sitesOfEndpoints(c.move.Set), c.move.Reason, c.move.Evidence
	}
	main := s.resolveAnswer(svc, b, c, views)
	for n := range in.Names {
		d := main
		if s.peerWait != nil || s.overrideFor(svc, n, nil) != nil {
			d = s.decisionFor(svc, n)
		}
		name := s.nameStatus(s.svcs[svc].answers[n], d)
		name.Changed = s.svcs[svc].changed[n]
		st.Names = append(st.Names, name)
	}
	return st
}

// sitesOfEndpoints returns the sites of the endpoints that are still configured, without duplicates.
func (in *serviceInfo) sitesOfEndpoints(ids []policy.EndpointID) []policy.SiteID {
	var list []policy.SiteID
	for _, id := range ids {
		if e, ok := in.epOf[id]; ok {
			list = appendNew(list, in.eps[e].sites...)
		}
	}
	return list
}

// endpointStatus returns the endpoints of a service in order of preference, without check results.
func (s *State) endpointStatus(in *serviceInfo, b bound, c chain, views []endpointView) []policy.EndpointStatus {
	list := make([]policy.EndpointStatus, 0, len(in.eps))
	for _, e := range in.preference {
		ep, v := &in.eps[e], &views[e]
		st := policy.EndpointStatus{
			Endpoint: ep.ID, Weight: ep.Weight, Eligible: v.eligible, InSet: v.inSet,
			Sites: ep.sites, Addresses: ep.addressTexts, Host: ep.hostStatus(), AnyUp: ep.at[0].anyUp,
		}
		st.Health, st.Since = s.shownHealth(in, ep.over(policy.IPv4), b)
		if in.dualStack {
			ipv6, since := s.shownHealth(in, ep.over(policy.IPv6), b)
			st.IPv6 = s.ipv6Status(st.Health, ipv6, since, ep.at...)
		}
		if percent := s.rampPercent(in, c.history(ep.ID)); v.inSet && percent < 100 {
			st.Percent = percent
		}
		st.Why = s.notEligibleReason(in, ep, b, v)
		list = append(list, st)
	}
	return list
}

// shownHealth returns the health of an endpoint within a bound, or else that at its best site.
func (s *State) shownHealth(in *serviceInfo, ep *endpointInfo, b bound) (policy.HealthState, time.Time) {
	var v endpointView
	s.viewEndpoint(in, ep, b, &v)
	if !v.inBound && v.inactiveReason == "" {
		return s.bestHealth(ep)
	}
	return v.health, v.since
}

// checkResults are the fields of a policy.EndpointStatus that can change with each health check.
type checkResults struct {
	targets []policy.TargetStatus
	bySite  []policy.EndpointSiteStatus
	detail  string
	noRoute string
	// outdated reports that the state of a database member at the endpoint is only the last known one.
	outdated bool
}

func (r *checkResults) copyTo(st *policy.EndpointStatus) {
	st.Targets, st.BySite, st.Detail, st.NoRoute = r.targets, r.bySite, r.detail, r.noRoute
	if r.outdated && st.Health == policy.Up {
		st.Health, st.Since = policy.Unknown, time.Time{}
	}
}

// resultsAt returns the check results of an endpoint at its sites.
func (s *State) resultsAt(sites []endpointAtSite, targetStatus func(int) policy.TargetStatus) checkResults {
	r := checkResults{targets: []policy.TargetStatus{}}
	var details []string
	for _, at := range sites {
		site := s.ix.sites[at.site].ID
		if s.siteHealth(at.site).state == policy.Down {
			details = append(details, "site "+string(site)+" is down: "+s.failedRequirements(at.site))
		}
		if _, _, why := s.memberHealth(at); why != "" {
			details = append(details, why)
		}
		if health, why := s.routeHealth(at); health != policy.Up {
			details = append(details, why)
		}
		noRoute := ""
		if health, why := s.routeHealth(at.over(policy.IPv4)); health == policy.Down {
			noRoute = why
		}
		first := len(r.targets)
		for _, t := range at.targets {
			if t >= 0 {
				target := targetStatus(t)
				target.Family = at.onlyFamily(t)
				r.targets, details = append(r.targets, target), append(details, target.Detail)
			}
		}
		if len(sites) > 1 {
			health, since := s.healthAt(at.over(policy.IPv4))
			ipv6, ipv6Since := s.healthAt(at.over(policy.IPv6))
			r.bySite = append(r.bySite, policy.EndpointSiteStatus{
				Site: site, Health: health, Since: since, Targets: slices.Clone(r.targets[first:]), AnyUp: at.anyUp, NoRoute: noRoute,
				IPv6: s.ipv6Status(health, ipv6, ipv6Since, at),
			})
		} else {
			r.noRoute = noRoute
		}
	}
	r.outdated = s.membersOutdated(sites)
	if len(details) == 0 && r.outdated {
		details = append(details, "its site is unreachable, and there is no quorum")
	} else if len(details) == 0 && sites[0].database != "" {
		details = append(details, "no failure of its member is known")
	}
	r.detail = cmp.Or(strings.Join(slices.Compact(details), "; "), "not checked, counts as up")
	return r
}

// notEligibleReason returns why an endpoint is not eligible within a bound, or "".
func (s *State) notEligibleReason(in *serviceInfo, ep *endpointInfo, b bound, v *endpointView) string {
	switch {
	case v.eligible:
		return ""
	case v.inactiveReason != "":
		return v.inactiveReason
	case b.override != nil:
		return "outside site " + string(b.override.Override.Site) + " of override " + b.override.Key
	}
	site := s.ix.sites[ep.at[0].site]
	if off := s.orders.inactiveReason(in, ep, site.ID); off != "" {
		return off
	}
	if site.Metro != b.metro {
		return "site " + string(site.ID) + " is outside the active metro " + string(b.metro)
	}
	return fmt.Sprintf("site %s is a %s site", site.ID, site.Role)
}

// waitingEndpoints returns the endpoints that are up but may not return to service yet.
func (s *State) waitingEndpoints(svc int) []policy.WaitStatus {
	return s.ix.services[svc].waitingAmong(s.viewEndpoints(svc, s.mainBound(s.orders, svc), s.svcs[svc].main))
}

func (in *serviceInfo) waitingAmong(views []endpointView) []policy.WaitStatus {
	var list []policy.WaitStatus
	for _, e := range in.preference {
		v := &views[e]
		if !v.eligible || v.inSet || v.health != policy.Up || v.ready || !v.preferred {
			continue
		}
		site := in.eps[e].At[0].Site
		list = append(list, policy.WaitStatus{Endpoint: in.eps[e].ID, Site: site, Until: v.until, Why: v.why, Gate: v.gate, Datasets: v.stale})
	}
	return list
}

func (s *State) nameStatus(a *policy.Answer, d decision) policy.NameStatus {
	st := policy.NameStatus{Name: a.Name, Answer: s.answerText(a), Fail: a.Fail, TTL: a.TTL, Rule: d.rule}
	if !a.Fail {
		st.A, st.AAAA = addresses(a.Choices[0])
	}
	if d.override != nil {
		st.Override = d.override.Key
	}
	return st
}

// addresses returns the addresses of a choice by family. The slices are never nil.
func addresses(c policy.Choice) (v4, v6 []string) {
	v4, v6 = []string{}, []string{}
	for _, m := range c.A {
		for _, a := range m.Addrs {
			v4 = append(v4, a.String())
		}
	}
	for _, m := range c.AAAA {
		for _, a := range m.Addrs {
			v6 = append(v6, a.String())
		}
	}
	return v4, v6
}

// decisionFor returns the decision for the current answer of a name.
func (s *State) decisionFor(svc, n int) decision {
	return s.decisionUnder(svc, n, s.overrideFor(svc, n, nil))
}

// decisionUnder returns the decision for a name under an override, which may be nil.
func (s *State) decisionUnder(svc, n int, under *override) decision {
	d := s.decisionOf(svc, n, under, func(v *override) decision {
		b, c := s.mainBound(s.orders, svc), s.svcs[svc].main
		if v != nil {
			b, c = bound{override: v}, s.svcs[svc].inOverride[v.Stamp]
		}
		d := s.resolveAnswer(svc, b, c, s.viewEndpoints(svc, b, c))
		d.pending = s.pendingInBound(svc, d)
		return d
	})
	if s.peerWait != nil {
		d.rule = "waiting for peers"
	}
	return d
}

func (s *State) overrideStatus(v *override, now time.Time) policy.OverrideStatus {
	st := policy.OverrideStatus{
		Key: v.Key, Override: v.Override, Stamp: v.Stamp, Author: v.Author, Countersigner: v.Countersigner, Reason: v.Reason, Given: v.Stamp.Time(),
		Expires: v.Expires, Expired: s.expired(v.Entry, now), Suspended: v.suspended != "", Names: []string{},
		EndsSoon: expiresSoon(v.Entry, now), Problem: s.overrideProblem(v, now),
	}
	if !v.inEffect() {
		return st
	}
	if v.plain != "" && s.plainProblem(v.plain) == "" {
		st.Names = append(st.Names, v.plain)
	}
	for svc, in := range s.servicesInScope(v) {
		for n, name := range in.Names {
			if s.overrideFor(svc, n, nil) == v {
				st.Names = append(st.Names, name)
			}
		}
	}
	st.Exceptions = s.overrideExceptions(v)
	return st
}

func (s *State) failedRequirements(site int) string {
	var parts []string
	for _, k := range s.ix.siteRequirements[site] {
		if s.requirementHealth[k].state == policy.Down {
			parts = append(parts, s.ix.requirements[k].name+" is down")
		}
	}
	return strings.Join(parts, ", ")
}
