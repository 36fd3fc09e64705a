package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The drain of a node withdraws its routes. Once all announcers of a site are drained, the endpoints
// with VIPs are drained there too, so that the answers change first, as for any other drain.

// checkAnnouncer returns an error unless a node announces VIPs.
func (s *State) checkAnnouncer(id policy.NodeID) error {
	n, ok := s.ix.nodeOf[id]
	switch {
	case !ok:
		return unknownNameError("node", string(id), words.Each(s.ix.nodes, func(n nodeInfo) string { return string(n.ID) }))
	case !s.ix.nodes[n].Announces:
		return fmt.Errorf("node %s announces no VIPs: only nodes with the role bgp can be drained", id)
	}
	return nil
}

func (x *index) announcerScopes(site int) (list []policy.Scope) {
	for _, n := range x.announcers[site] {
		list = append(list, policy.NodeScope(x.nodes[n].ID))
	}
	return list
}

// announcersAt returns the scopes of the nodes that announce an endpoint at a site; nil if it has no VIP.
func (ep *endpointInfo) announcersAt(site policy.SiteID) []policy.Scope {
	if i := slices.Index(ep.sites, site); i >= 0 {
		return ep.at[i].announcers
	}
	return nil
}

// coveredBy reports whether a drain applies to an endpoint at a site, alone or with those of other nodes.
func (ep *endpointInfo) coveredBy(off policy.Scope, service policy.ServiceID, site policy.SiteID) bool {
	return off.Covers(service, site, ep.Addresses) || slices.Contains(ep.announcersAt(site), off)
}

// allDrained returns the drain that ends first if all nodes are drained, otherwise nil.
func (o *orders) allDrained(nodes []policy.Scope) (first *order) {
	for _, node := range nodes {
		d := o.drained[node]
		if d == nil {
			return nil
		}
		if first == nil || sooner(first.Expires, d.Expires).Equal(d.Expires) {
			first = d
		}
	}
	return first
}

// allDrainedUntil returns the end of the last time in which all nodes were drained, and the node whose
// drain ended then. It is zero if their last drains did not overlap.
func (o *orders) allDrainedUntil(nodes []policy.Scope) (end time.Time, by policy.Scope) {
	var start time.Time
	for _, node := range nodes {
		if o.drainStart[node].IsZero() {
			return time.Time{}, by
		}
		start = later(start, o.drainStart[node])
		if t := o.undrained[node]; !t.IsZero() && sooner(end, t).Equal(t) {
			end, by = t, node
		}
	}
	if end.Before(start) {
		return time.Time{}, by
	}
	return end, by
}

// standsAside reports whether node n is drained while another announcer of its site is not. Its
// route then does not count.
func (s *State) standsAside(n int) bool {
	drained := func(n int) bool { return s.orders.drained[policy.NodeScope(s.ix.nodes[n].ID)] != nil }
	return drained(n) && slices.ContainsFunc(s.ix.announcers[s.ix.nodes[n].site], func(other int) bool { return !drained(other) })
}

// vipOn is like vip, for node n.
func (s *State) vipOn(a netip.Addr, n int) policy.VIP {
	v := s.vip(a, s.ix.nodes[n].site)
	if v.Withdrawn != "" || !s.standsAside(n) {
		return v
	}
	v = policy.VIP{Address: a, Withdrawn: "node " + string(s.ix.nodes[n].ID) + " is drained"}
	served := map[int]bool{} // by service
	for _, r := range s.keptRoutes(a) {
		served[r.svc] = served[r.svc] || len(s.announcersVoting(r, policy.Up)) > 0
	}
	for _, svc := range s.ix.vipServices[a] {
		if !served[svc] { // its endpoint is down without this route, so the answers change
			v.AnswerTTL = max(v.AnswerTTL, s.longestTTL(svc))
		}
	}
	return v
}

// keptRoutes returns the routes of a VIP at the sites that may announce it.
func (s *State) keptRoutes(a netip.Addr) (list []routeInfo) {
	for _, r := range s.ix.routes {
		if r.vip == a && s.vip(a, r.site).Withdrawn == "" {
			list = append(list, r)
		}
	}
	return list
}

// announcing returns the reachable nodes of all sites that have a route to a VIP and may keep it.
func (s *State) announcing(a netip.Addr) (list []policy.NodeID) {
	for _, r := range s.keptRoutes(a) {
		list = appendNew(list, s.announcersVoting(r, policy.Up, checkFails)...)
	}
	return list
}

// previewNodeDrain adds the effect of a node's drain on each of its VIPs to p. It returns a refusal if
// the node leaves a VIP to announcers that do not work.
func (s *State) previewNodeDrain(after *State, o policy.Order, p *policy.Preview) (refusals []*policy.Refusal) {
	id := policy.ParseScope(o.Key).Node
	if o.Kind != policy.KindDrain || o.Clear || id == "" {
		return nil
	}
	n := s.ix.nodeOf[id]
	if s.routesUnknown(n) { // see keptRouteWarnings
		return nil
	}
	for _, a := range s.ix.cfg.VIPs {
		if !s.announcedAt(a, s.ix.nodes[n].site) || s.vipOn(a, n).Withdrawn != "" {
			continue
		}
		// The vote of a drained node says only that it could announce, so its report must show that it does again.
		failing, absent := reporting(o.Routes, a, policy.RouteLowPreference), reporting(o.Routes, a, policy.RouteWithdrawn)
		v, others := after.vipOn(a, n), after.announcing(a)
		works := slices.Contains(s.announcing(a), id) && !failing(id)
		working := slices.DeleteFunc(slices.Clone(others), func(id policy.NodeID) bool { return failing(id) || absent(id) })
		text := ""
		switch {
		case v.Withdrawn == "":
			text = fmt.Sprintf("%s keeps the route of %s: DNS has no other endpoint", id, a)
		case v.AnswerTTL > 0 && !after.standsAside(n):
			text = fmt.Sprintf("%s is the last announcer of %s: DNS changes first", id, a)
		case len(working) > 0:
			text = fmt.Sprintf("%s withdraws its route of %s at once; it stays announced by %s", id, a, words.And(working))
		case slices.ContainsFunc(others, absent):
			text = fmt.Sprintf("%s has not yet reported a route to %s: try again in a few seconds", others[slices.IndexFunc(others, absent)], a)
		case len(others) > 0:
			text = fmt.Sprintf("without %s, the route of %s has low preference on all nodes (%s)", id, a, words.And(others))
		default:
			text = fmt.Sprintf("without %s, no node has a route to %s", id, a)
		}
		p.Warnings = append(p.Warnings, text)
		if works && len(working) == 0 && (after.standsAside(n) || len(others) > 0) && v.Withdrawn != "" {
			if !slices.ContainsFunc(others, absent) {
				text += "; repair the other nodes, or drain them first so that DNS changes before the route"
			}
			refusals = append(refusals, &policy.Refusal{Rule: policy.RuleLastAnnouncer, Bypassable: true, Text: text})
		}
	}
	return refusals
}

// reporting returns a function that tells whether a node reports a state for its route to a VIP.
func reporting(routes []policy.NodeRoute, a netip.Addr, state policy.RouteState) func(policy.NodeID) bool {
	return func(node policy.NodeID) bool {
		return slices.ContainsFunc(routes, func(r policy.NodeRoute) bool { return r.Address == a && r.Node == node && r.State == state })
	}
}

// endpointsDrainedBy returns the keys of the endpoints that the drain of a node takes out of service.
func (s *State) endpointsDrainedBy(off policy.Scope) (keys []string) {
	for _, svc := range s.servicesAtNode(off.Node) {
		in := &s.ix.services[svc]
		for _, ep := range in.eps {
			for i, at := range ep.at {
				if slices.Contains(at.announcers, off) && s.orders.allDrained(at.announcers) != nil {
					keys = appendNew(keys, policy.EndpointScope(in.ID, ep.sites[i]).String())
				}
			}
		}
	}
	return keys
}

// servicesAtNode returns the services with an endpoint at the site of a node; nil for an unknown node.
func (s *State) servicesAtNode(id policy.NodeID) []int {
	if n, ok := s.ix.nodeOf[id]; ok && s.ix.nodes[n].site >= 0 {
		return s.ix.bySite[s.ix.nodes[n].site]
	}
	return nil
}
