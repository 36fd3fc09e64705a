package decide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// nextVIPs returns the VIPs of the next revision, and whether they differ from the current VIPs.
func (st *step) nextVIPs(force bool) (vips []policy.VIP, changed bool) {
	if st.rev != nil && !force && !st.vipsChanged {
		return st.rev.VIPs, false
	}
	lowered := map[netip.Addr]string{}
	for _, a := range st.ix.cfg.VIPs {
		if own := st.ix.ownSite(); own >= 0 && st.announcedAt(a, own) {
			v := st.vipOn(a, st.ix.self)
			lowered[a] = st.downReason(a, own)
			if v.Withdrawn == "" {
				v.LowPreference = cmp.Or(v.LowPreference, lowered[a])
			}
			vips = append(vips, v)
		}
	}
	st.routes.lowered = lowered
	return vips, st.rev != nil && !slices.Equal(vips, st.rev.VIPs)
}

// downReason returns why a VIP gets low preference at this node's site by the health in the cluster, or
// "". The reason lasts until the site is up again. A shared VIP is lowered only while another site can
// take the traffic: with low preference everywhere, nodes with a dead load balancer would get their share.
func (s *State) downReason(a netip.Addr, site int) string {
	before := s.routes.lowered[a]
	for _, svc := range s.ix.vipServices[a] {
		in := &s.ix.services[svc]
		ep := &in.eps[in.endpointAt(a)]
		i := slices.IndexFunc(ep.at, func(at endpointAtSite) bool { return at.site == site })
		if i < 0 {
			continue
		}
		ep = ep.over(s.routedFamily(svc, ep, i, before == ""))
		elsewhere := s.servesElsewhere(svc, ep, site, before == "")
		if !elsewhere && (len(ep.at) > 1 || in.Follows.Database != "") {
			continue
		}
		health, why := s.siteHealth(site).state, "site "+string(s.ix.sites[site].ID)+" is down: "+s.failedRequirements(site)
		if health != policy.Down && elsewhere {
			health, _ = s.checkedHealth(ep.at[i])
			why = "most sites find service " + string(in.ID) + " down at " + string(s.ix.sites[site].ID)
		}
		if health == policy.Down || health == policy.Unknown && before != "" {
			return cmp.Or(before, why)
		}
	}
	return ""
}

// routedFamily returns the first of familyOrder in which an endpoint works at its site i, or
// elsewhere. All its VIPs follow that family, so that their routes prefer the same sites.
func (s *State) routedFamily(svc int, ep *endpointInfo, i int, sure bool) policy.Family {
	for _, f := range familyOrder {
		here, _ := s.healthAt(ep.at[i].over(f))
		if here == policy.Up || s.servesElsewhere(svc, ep.over(f), ep.at[i].site, sure) {
			return f
		}
	}
	return policy.AllFamilies
}

// servesElsewhere reports whether a shared VIP works at another site, whose member has the role if the
// service follows a database. Unless sure is set, an unknown health is enough.
func (s *State) servesElsewhere(svc int, ep *endpointInfo, site int, sure bool) bool {
	in, b := &s.ix.services[svc], s.mainBound(s.orders, svc)
	return slices.ContainsFunc(ep.at, func(at endpointAtSite) bool {
		health, _ := s.healthAt(at)
		works := health == policy.Up || health == policy.Unknown && !sure
		hasRole := b.role == nil || b.includes(s.ix, at.site)
		return at.site != site && works && hasRole && s.orders.inactiveAt(in, ep, s.ix.sites[at.site].ID) == nil
	})
}

// announcedAt reports whether a VIP is an endpoint of the site.
func (s *State) announcedAt(a netip.Addr, site int) bool {
	return slices.ContainsFunc(s.ix.vipServices[a], func(svc int) bool {
		in := &s.ix.services[svc]
		return in.eps[in.endpointAt(a)].inSite(site)
	})
}

// vip decides whether the nodes of a site may announce an address. Only a drain, a lost site and the
// wait for peers withdraw a route; a failed health check never does. If all endpoints of a service are
// drained or lost, their routes stay, because they are still answered. The route of a service that
// follows a database has low preference where the member lacks its role.
func (s *State) vip(a netip.Addr, site int) policy.VIP {
	v := policy.VIP{Address: a}
	if why := s.WaitingForPeers(); why != "" {
		v.Withdrawn = "waits for peers: " + why
		return v
	}
	for _, svc := range s.ix.vipServices[a] {
		in := &s.ix.services[svc]
		ep := &in.eps[in.endpointAt(a)]
		if !ep.inSite(site) {
			continue
		}
		why := s.orders.inactiveReason(in, ep, s.ix.sites[site].ID)
		b := s.mainBound(s.orders, svc)
		lacksRole := b.role != nil && !b.includes(s.ix, site)
		leaves := s.orders.inactiveBy(in, ep) != nil
		switch {
		case why == "" && lacksRole:
			v.LowPreference = b.role.why
			continue
		case why == "": // only another service with the same address is drained
			return policy.VIP{Address: a}
		case !lacksRole && (leaves || b.role != nil) && s.eligibleCount(svc) == 0: // DNS still answers with the last endpoints
			return policy.VIP{Address: a}
		case leaves:
			v.AnswerTTL = max(v.AnswerTTL, s.longestTTL(svc))
		}
		v.Withdrawn = why
	}
	if v.LowPreference != "" {
		return policy.VIP{Address: a, LowPreference: v.LowPreference}
	}
	return v
}

// longestTTL returns the longest TTL of the answers of a service.
func (s *State) longestTTL(svc int) time.Duration {
	longest := s.ix.services[svc].TTL
	for n := range s.ix.services[svc].Names {
		if o := s.overrideFor(svc, n, nil); o != nil {
			longest = max(longest, o.TTL)
		}
	}
	return longest
}

// routesUnknown reports whether node n is an announcer that is unreachable without a clean stop. It
// may be dead, or only cut off from the other nodes, with its BGP sessions up.
func (s *State) routesUnknown(n int) bool {
	p := &s.peers[n]
	return n != s.ix.self && s.ix.nodes[n].Announces && !p.reachable && !p.vote.Stopping
}

// missesOrders reports whether node n is an announcer whose votes arrive, but say that it has no
// quorum, while this node has. It may receive nothing.
func (s *State) missesOrders(n int) bool {
	p, node := &s.peers[n], &s.ix.nodes[n]
	routing := node.Announces && p.reachable && !p.vote.Stopping && !p.vote.WaitingForPeers
	if n == s.ix.self || !routing || !s.quorum {
		return false
	}
	// An exposed node, or a node whose site does not vote, makes no moves in any case.
	mayMove := !s.ix.exposed(n) && node.site >= 0 && s.votingSites[node.site]
	return mayMove && !p.vote.MakesMoves
}

// mayShareVIP reports whether node n may have a route that it should not have, while a reachable node
// announces the same VIP. No change of the answers keeps clients away from node n then.
func (s *State) mayShareVIP(n int) bool {
	unknown, misses := s.routesUnknown(n), s.missesOrders(n)
	if !unknown && !misses {
		return false
	}
	return slices.ContainsFunc(s.ix.cfg.VIPs, func(a netip.Addr) bool {
		if !s.announcedAt(a, s.ix.nodes[n].site) {
			return false
		}
		unwanted := unknown || s.vipOn(a, n).Withdrawn != "" && !s.reportsNoRoute(n, a)
		return unwanted && len(s.announcing(a)) > 0
	})
}

// reportsNoRoute reports whether the vote of node n says that it has no route to a VIP. A route that
// only an order has withdrawn still counts in a vote, so this needs the end of its BGP sessions.
func (s *State) reportsNoRoute(n int, a netip.Addr) bool {
	return slices.ContainsFunc(s.ix.routes, func(r routeInfo) bool {
		return r.vip == a && r.site == s.ix.nodes[n].site && s.peers[n].states.At(r.own) == policy.Down
	})
}

// keptRouteWarnings names the nodes whose routes an order would withdraw, but that it may not reach.
func (s *State) keptRouteWarnings(after *State) (list []string) {
	for n, node := range s.ix.nodes {
		withdraws := func(a netip.Addr) bool {
			return s.announcedAt(a, node.site) && s.vipOn(a, n).Withdrawn == "" && after.vipOn(a, n).Withdrawn != ""
		}
		switch {
		case s.missesOrders(n) && slices.ContainsFunc(s.ix.cfg.VIPs, withdraws):
			list = append(list, fmt.Sprintf("%s has no quorum, and keeps its routes unless it stores this order: "+
				"give the order there too, or shut down its BGP sessions on the routers", node.ID))
		case s.routesUnknown(n) && slices.ContainsFunc(s.ix.cfg.VIPs, withdraws):
			list = append(list, fmt.Sprintf("%s is unreachable, and may keep its routes: "+
				"if it still runs, give the order there too, or shut down its BGP sessions on the routers", node.ID))
		}
	}
	return list
}

// routeWarnings describes the routes that an order withdraws, or can't withdraw.
func (s *State) routeWarnings(after *State) []string {
	var list []string
	for site := range s.ix.sites {
		announcers := s.ix.announcers[site]
		obeys := func(n int) bool { return !s.routesUnknown(n) }
		if len(announcers) > 0 && !slices.ContainsFunc(announcers, obeys) {
			continue
		}
		for _, a := range s.ix.cfg.VIPs {
			if !s.announcedAt(a, site) {
				continue
			}
			before, next := s.vip(a, site), after.vip(a, site)
			switch {
			case before.Withdrawn == "" && next.Withdrawn != "" && next.AnswerTTL > 0:
				list = append(list, fmt.Sprintf("%s withdraws the route of %s after %v, the TTL of its answers", s.ix.sites[site].ID, a, next.AnswerTTL))
			case before.Withdrawn == "" && next.Withdrawn != "":
				list = append(list, fmt.Sprintf("%s withdraws the route of %s at once", s.ix.sites[site].ID, a))
			}
		}
	}
	return slices.Concat(list, s.keptRouteWarnings(after), s.misroutedWarnings(after))
}

// LocalCheck is the health of a VIP by a check that this node makes on its own host. It sets the
// preference of the node's route, and reaches the decision as FailingVIPs.
type LocalCheck struct {
	Fall, Rise int // results in a row that mark the VIP down or up

	Health policy.HealthState
	Reason string // of the last result

	different int // results in a row that differ from Health
}

// Add counts a result. The first success marks the VIP up; a failure must be repeated, as always.
func (c *LocalCheck) Add(o policy.Observation) {
	if o.Outcome == policy.Unable {
		return
	}
	c.Reason = o.Reason
	next, need := policy.Down, c.Fall
	if o.Outcome == policy.Success {
		next, need = policy.Up, c.Rise
		if c.Health == policy.Unknown {
			need = 1
		}
	}
	if next == c.Health {
		c.different = 0
		return
	}
	c.different++
	if c.different >= need {
		c.Health, c.different = next, 0
	}
}

// Route returns the state that the route of a VIP must have, and the reason unless it is announced.
// A VIP whose services have no health check is always up.
func Route(v policy.VIP, checks []*LocalCheck) (state policy.RouteState, reason string) {
	if v.Withdrawn != "" {
		return policy.RouteWithdrawn, v.Withdrawn
	}
	for _, c := range checks {
		if c.Health == policy.Unknown {
			return policy.RouteWithdrawn, "no result of its health check yet"
		}
	}
	for _, c := range checks {
		if c.Health == policy.Down {
			return policy.RouteLowPreference, c.Reason
		}
	}
	if v.LowPreference != "" {
		return policy.RouteLowPreference, v.LowPreference
	}
	return policy.RouteAnnounced, ""
}
