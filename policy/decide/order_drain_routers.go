package decide

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// previewRouters warns of each router that a drain leaves without a working route to a VIP that stays
// in DNS. It refuses only the drain of a node: that of a site or an endpoint may be an emergency.
func (s *State) previewRouters(after *State, o policy.Order, p *policy.Preview) (refusals []*policy.Refusal) {
	if len(o.Sessions) == 0 { // only drains have them
		return nil
	}
	for _, a := range s.ix.cfg.VIPs {
		for _, router := range s.routersLeft(after, o, a) {
			lacking := after.lackingSession(o, a, router)
			if len(lacking) == 0 {
				continue
			}
			// A lost report, or a node of an earlier release, is no reason to refuse.
			if unknown := after.unknownSessions(o, a); len(unknown) > 0 {
				p.Warnings = append(p.Warnings, fmt.Sprintf("the router %s may lose its last working route to %s: "+
					"its BGP session with %s is down, and there is no recent report from %s", router, a, words.And(lacking), words.And(unknown)))
				continue
			}
			text := fmt.Sprintf("the router %s loses its last working route to %s, unless it learns one from another router: "+
				"first repair its BGP session with %s", router, a, words.And(lacking))
			p.Warnings = append(p.Warnings, text)
			if policy.ParseScope(o.Key).Type == policy.ScopeNode {
				refusals = append(refusals, &policy.Refusal{Rule: policy.RuleLastAnnouncer, Bypassable: true, Text: text})
			}
		}
	}
	return refusals
}

// routersLeft returns the routers from which an order withdraws a working route to a VIP, while the
// answers keep the VIP.
func (s *State) routersLeft(after *State, o policy.Order, a netip.Addr) []netip.Addr {
	works := reporting(o.Routes, a, policy.RouteAnnounced)
	left := map[netip.Addr]bool{}
	for _, id := range s.announcing(a) {
		next := after.vipOn(a, s.ix.nodeOf[id])
		leavesAtOnce := next.Withdrawn != "" && next.AnswerTTL == 0
		if !works(id) || !leavesAtOnce {
			continue
		}
		for router, up := range o.Sessions[id] {
			if up && router.Is4() == a.Is4() {
				left[router] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(left), netip.Addr.Compare)
}

// lackingSession returns the remaining announcers of a VIP whose session with a router is down; nil if
// another one gives the router a working route. A router that is no peer of any of them is meant to
// learn its routes from other routers.
func (s *State) lackingSession(o policy.Order, a, router netip.Addr) (lacking []policy.NodeID) {
	works := reporting(o.Routes, a, policy.RouteAnnounced)
	for _, id := range s.announcing(a) {
		up, isPeer := o.Sessions[id][router]
		switch {
		case up && works(id):
			return nil
		case isPeer && !up:
			lacking = append(lacking, id)
		}
	}
	return lacking
}

// unknownSessions returns the remaining announcers of a VIP that have not reported their sessions.
func (s *State) unknownSessions(o policy.Order, a netip.Addr) []policy.NodeID {
	return slices.DeleteFunc(s.announcing(a), func(id policy.NodeID) bool { return o.Sessions[id] != nil })
}
