package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

const vipChangeAdvice = "see 'Changing a VIP' in docs/reference/bgp.md"

// vipChangeWarnings returns a warning for each VIP that a reload can leave in answers without a
// route. Each node reloads at its own time, so nothing orders its routes and the answers of the others.
func (s *State) vipChangeWarnings(after *State) []string {
	return slices.Concat(s.endingVIPWarnings(after), s.newVIPWarnings(after))
}

// endingVIPWarnings warns of VIPs that keep none of their announcing sites.
func (s *State) endingVIPWarnings(after *State) (list []string) {
	sites, nextSites := s.ix.announcingSites(), after.ix.announcingSites()
	for _, a := range s.ix.cfg.VIPs {
		stays := func(site policy.SiteID) bool { return slices.Contains(nextSites[a], site) }
		if len(sites[a]) == 0 || slices.ContainsFunc(sites[a], stays) {
			continue
		}
		svc := slices.IndexFunc(after.ix.services, func(in serviceInfo) bool { return in.endpointAt(a) >= 0 })
		switch {
		case svc >= 0 && len(nextSites[a]) == 0: // its health no longer depends on a route
			list = append(list, fmt.Sprintf("%s stays an endpoint of %s, but no node announces it any more: "+
				"unless something else does, clients fail while it counts as up; %s", a, after.ix.services[svc].ID, vipChangeAdvice))
		case len(s.namesAnsweredWith(a)) > 0:
			list = append(list, fmt.Sprintf("the VIP %s loses its routes as their nodes reload, "+
				"while resolvers and other nodes may still answer with it: %s", a, vipChangeAdvice))
		}
	}
	return list
}

// newVIPWarnings warns of new VIPs that get the clients of a name before they have a route.
func (s *State) newVIPWarnings(after *State) (list []string) {
	known := s.ix.announcingSites()
	routed := map[netip.Addr]bool{}
	for k, r := range after.ix.routes {
		routed[r.vip] = routed[r.vip] || after.routes.health[k].state == policy.Up
	}
	for _, a := range after.ix.cfg.VIPs {
		isRouted, needsRoute := routed[a]
		if len(known[a]) > 0 || isRouted || !needsRoute {
			continue
		}
		// A new name has no clients yet, and an address that is already answered has another way to them.
		moves := func(name string) bool {
			at, steered := s.ix.nameOf[name]
			return steered && !hasAddress(s.svcs[at.svc].answers[at.name], a)
		}
		names := after.namesAnsweredWith(a)
		if i := slices.IndexFunc(names, moves); i >= 0 {
			list = append(list, fmt.Sprintf("%s is answered with the new VIP %s at once, although it has no route yet: %s", names[i], a, vipChangeAdvice))
		}
	}
	return list
}

// announcingSites returns the sites that have a node to announce each VIP.
func (x *index) announcingSites() map[netip.Addr][]policy.SiteID {
	sites := map[netip.Addr][]policy.SiteID{}
	for _, r := range x.routes {
		sites[r.vip] = append(sites[r.vip], x.sites[r.site].ID)
	}
	return sites
}

// namesAnsweredWith returns the names of a VIP's services that are answered with it for any client.
func (s *State) namesAnsweredWith(vip netip.Addr) (names []string) {
	for _, svc := range s.ix.vipServices[vip] {
		for _, answer := range s.svcs[svc].answers {
			if hasAddress(answer, vip) {
				names = append(names, answer.Name)
			}
		}
	}
	return names
}

// hasAddress reports whether an answer gives an address to any client.
func hasAddress(answer *policy.Answer, a netip.Addr) bool {
	has := func(m policy.Member) bool { return slices.Contains(m.Addrs, a) }
	return slices.ContainsFunc(answer.Choices, func(c policy.Choice) bool {
		return slices.ContainsFunc(c.A, has) || slices.ContainsFunc(c.AAAA, has)
	})
}
