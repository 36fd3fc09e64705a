package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// One route carries all services of a VIP. So the route that one service needs can take the clients of
// another to a node where it fails, is drained, or lacks the role of its database.

// carrier is a node with a route to a VIP, and the state of the VIP's services there.
type carrier struct {
	node     policy.NodeID
	lowered  bool           // no service of the VIP is meant to be at its site
	failing  map[int]bool   // by service; this lowers the preference of the route
	unwanted map[int]string // the reason, by service; this leaves the route as it is
}

func (c carrier) serves(svc int) bool { return !c.failing[svc] && c.unwanted[svc] == "" }

// misrouted returns the services whose clients can reach a node that does not serve them, although
// another node does.
func (s *State) misrouted() (list []policy.Misrouted) {
	if reaches, _ := s.Reach(); !reaches { // the unreachable nodes may have the better routes
		return nil
	}
	for _, a := range s.ix.cfg.VIPs {
		if len(s.ix.vipServices[a]) > 1 {
			list = append(list, s.misroutedAt(a)...)
		}
	}
	return list
}

func (s *State) misroutedAt(a netip.Addr) (list []policy.Misrouted) {
	carriers := s.carriers(a)
	served := slices.DeleteFunc(slices.Clone(s.ix.vipServices[a]), func(svc int) bool {
		return !slices.ContainsFunc(carriers, func(c carrier) bool { return c.serves(svc) })
	})
	// A service that works nowhere lowers all routes alike, so it does not count.
	used := slices.DeleteFunc(slices.Clone(carriers), func(c carrier) bool {
		return c.lowered || slices.ContainsFunc(served, func(svc int) bool { return c.failing[svc] })
	})
	if len(used) == 0 { // all routes have low preference, and the routers may use any of them
		used = carriers
	}
	for _, svc := range served {
		for _, c := range used {
			if c.serves(svc) {
				continue
			}
			m := policy.Misrouted{Service: s.ix.services[svc].ID, VIP: a, Node: c.node, Reason: c.unwanted[svc]}
			if c.failing[svc] {
				m.Reason = "its health check fails there"
			}
			list = append(list, m)
		}
	}
	return list
}

// carriers returns the reachable nodes that have a route to a VIP and may keep it.
func (s *State) carriers(a netip.Addr) (list []carrier) {
	for site := range s.ix.sites {
		v := s.vip(a, site)
		if v.Withdrawn != "" {
			continue
		}
		var routes []routeInfo
		for _, r := range s.ix.routes {
			if r.vip == a && r.site == site {
				routes = append(routes, r)
			}
		}
		if len(routes) == 0 {
			continue
		}
		for _, id := range s.announcersVoting(routes[0], policy.Up, checkFails) {
			c := carrier{node: id, lowered: v.LowPreference != "", failing: map[int]bool{}, unwanted: map[int]string{}}
			for _, r := range routes {
				c.failing[r.svc], c.unwanted[r.svc] = s.serviceOn(s.ix.nodeOf[id], r)
			}
			list = append(list, c)
		}
	}
	return list
}

// serviceOn reports whether the service of a route fails on announcer n. unwanted is the reason why
// its clients must not come there in any case, or "".
func (s *State) serviceOn(n int, r routeInfo) (failing bool, unwanted string) {
	in, site := &s.ix.services[r.svc], s.ix.sites[r.site].ID
	ep := &in.eps[in.endpointAt(r.vip)]
	failing = s.peers[n].states.raw(r.own) == checkFails
	if len(ep.at) == 1 { // DNS selects the site
		return failing, ""
	}
	health, _ := s.checkedHealth(ep.at[slices.Index(ep.sites, site)].over(policy.FamilyOf(r.vip)))
	unwanted = s.orders.inactiveReason(in, ep, site)
	b := s.mainBound(s.orders, r.svc)
	if b.role != nil && !b.includes(s.ix, r.site) {
		unwanted = b.role.why
	}
	return failing || health == policy.Down, unwanted
}

// misroutedWarnings names the services that an order can't move away from a node.
func (s *State) misroutedWarnings(after *State) (list []string) {
	before := s.misrouted()
	for _, m := range after.misrouted() {
		if !slices.Contains(before, m) {
			list = append(list, fmt.Sprintf("clients of %s can still reach %s: the other services of %s use the same route", m.Service, m.Node, m.VIP))
		}
	}
	return list
}
