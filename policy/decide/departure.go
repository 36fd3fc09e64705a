package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/scloudstack/pharos/policy"
)

// departure is a change that sends users of a service to a place that automation would not choose:
// another metro, a standby site, or an address that belongs to no endpoint.
type departure struct {
	svc    int
	metros []policy.MetroID // of all sites that get the users; nil for unknown addresses
}

// addApproval raises the role and adds the statements for an order. Each departure needs the role of
// a failover, whichever kind of order causes it. The receiver is the state before the order.
func (s *State) addApproval(after *State, users string, p *policy.Preview) {
	left := make([]bool, len(s.ix.sites))
	for _, d := range s.departures(after) {
		p.Role = max(p.Role, policy.KindActiveMetro.Info().Role)
		active := s.mainBound(s.orders, d.svc).metro
		if i := slices.IndexFunc(d.metros, func(m policy.MetroID) bool { return m != active }); i >= 0 {
			p.Metro = d.metros[i]
			s.markLeftSites(d, left)
		}
	}
	var reachable, unreachable []policy.SiteID
	for i, site := range s.ix.sites {
		if left[i] && s.cutOff(i) {
			unreachable = append(unreachable, site.ID)
		} else if left[i] {
			reachable = append(reachable, site.ID)
		}
	}
	p.Confirm = policy.NotServing(users, reachable, unreachable)
}

// previewApprovals applies the rule approvals: only a run may cause the departure of a service whose plan
// needs several operators. The receiver is the state before the order.
func (s *State) previewApprovals(after *State, o policy.Order, p *policy.Preview) []*policy.Refusal {
	if o.OfRun {
		return nil
	}
	for _, d := range s.departures(after) {
		if in := &s.ix.services[d.svc]; in.ApprovedBy != "" {
			p.Role, p.SkipsApprovals = policy.Admin, true
			text := fmt.Sprintf("service %s moves only with the approvals of plan %s: run that plan. To decide alone, you need the role admin", in.ID, in.ApprovedBy)
			return []*policy.Refusal{{Rule: policy.RuleApprovals, Bypassable: true, Text: text}}
		}
	}
	return nil
}

// usersOf names the users whom an order concerns.
func usersOf(o policy.Order) string {
	if scope := policy.ParseScope(o.Key); scope.Type == policy.ScopeService || scope.Type == policy.ScopeName {
		return "users of " + scope.Object()
	}
	return "users"
}

// departures returns the failovers between two states, and the overrides that take effect outside
// the active metro. An override also takes effect when a more specific override is cleared.
func (s *State) departures(after *State) []departure {
	var list []departure
	for svc := range s.ix.services {
		if to := after.mainBound(after.orders, svc).metro; to != s.mainBound(s.orders, svc).metro {
			list = append(list, departure{svc, []policy.MetroID{to}})
		}
	}
	for _, v := range after.orders.overrides {
		if !v.inEffect() {
			continue
		}
		was, places := s.overrideOf(v.Entry), sync.OnceValue(func() [][]int { return s.ix.placesOf(v) })
		for svc, in := range after.servicesInScope(v) {
			begins := was == nil && after.overrideApplies(v, svc)
			for n := range in.Names {
				begins = begins || after.overrideDecides(svc, n, v) && !s.overrideDecides(svc, n, was)
			}
			if begins && after.mainBound(after.orders, svc).excludesAny(s.ix, places()) {
				list = append(list, departure{svc, s.ix.metrosOf(slices.Concat(places()...))})
			}
		}
	}
	return list
}

// placesOf returns the site of an override, or for each of its addresses the sites at which any
// service has it.
func (x *index) placesOf(v *override) [][]int {
	if v.site >= 0 {
		return [][]int{{v.site}}
	}
	places := make([][]int, len(v.Addresses))
	for i, a := range v.Addresses {
		for svc := range x.services {
			if e := x.services[svc].endpointAt(a); e >= 0 {
				for _, at := range x.services[svc].eps[e].at {
					places[i] = appendNew(places[i], at.site)
				}
			}
		}
	}
	return places
}

func (x *index) metrosOf(sites []int) (list []policy.MetroID) {
	for _, site := range sites {
		list = appendNew(list, x.sites[site].Metro)
	}
	return list
}

// excludesAny reports whether any of the places has no site within the bound.
func (b bound) excludesAny(x *index, places [][]int) bool {
	return slices.ContainsFunc(places, func(sites []int) bool {
		return !slices.ContainsFunc(sites, func(site int) bool { return b.includes(x, site) })
	})
}

// markLeftSites marks the sites outside the metros of a departure that serve its service now, or may
// do so unnoticed.
func (s *State) markLeftSites(d departure, left []bool) {
	var answered []netip.Addr
	for _, a := range s.svcs[d.svc].answers {
		for _, c := range a.Choices {
			for _, m := range slices.Concat(c.A, c.AAAA) {
				answered = append(answered, m.Addrs...)
			}
		}
	}
	for _, ep := range s.ix.services[d.svc].eps {
		inAnswer := slices.ContainsFunc(ep.Addresses, func(a netip.Addr) bool { return slices.Contains(answered, a) })
		for _, at := range ep.at {
			if (inAnswer || s.cutOff(at.site)) && !slices.Contains(d.metros, s.ix.sites[at.site].Metro) {
				left[at.site] = true
			}
		}
	}
}

// cutOff reports whether a site is declared lost, or is a voting site without a reachable node.
func (s *State) cutOff(site int) bool {
	return s.IsLost(s.ix.sites[site].ID) || s.votingSites[site] && !s.siteReachable(site)
}
