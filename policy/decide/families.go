package decide

import (
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// An endpoint with addresses of both IP families has a health in each. All endpoints of a service
// are compared in the same families, and all other rules only see that health (ADR 72).

// familyOrder has the families that can count for a choice, the best first. IPv4 precedes IPv6,
// because many clients have no IPv6.
var familyOrder = []policy.Family{policy.AllFamilies, policy.IPv4, policy.IPv6}

// addFamilies divides the checks and routes of all endpoints that have both families.
func (x *index) addFamilies() {
	for svc := range x.services {
		in := &x.services[svc]
		for _, ep := range in.eps {
			if v4, v6 := splitFamilies(ep.Addresses); len(v4) == 0 || len(v6) == 0 {
				continue
			}
			in.dualStack = true
			for i, at := range ep.at {
				ep.at[i].families = []endpointAtSite{x.narrowTo(policy.IPv4, at), x.narrowTo(policy.IPv6, at)}
			}
		}
	}
}

// narrowTo returns an endpoint at a site without the checks and routes of the other family.
func (x *index) narrowTo(f policy.Family, at endpointAtSite) endpointAtSite {
	at.routes = slices.DeleteFunc(slices.Clone(at.routes), func(k int) bool { return policy.FamilyOf(x.routes[k].vip) != f })
	own := slices.DeleteFunc(slices.Clone(at.targets), func(i int) bool { return !x.targetFamily(i).Includes(f) })
	// With check_address, the checks of one family can stand for both.
	if len(own) > 0 {
		at.targets = own
	}
	return at
}

// targetFamily returns the family of the address that target i checks; AllFamilies if it has none.
func (x *index) targetFamily(i int) policy.Family {
	if i < 0 {
		return policy.AllFamilies
	}
	a, err := netip.ParseAddr(x.targets[i].Address)
	if err != nil {
		return policy.AllFamilies
	}
	return policy.FamilyOf(a)
}

// over returns the checks and routes that count for a family. An endpoint with one family always
// has all of them.
func (at endpointAtSite) over(f policy.Family) endpointAtSite {
	switch {
	case at.families == nil:
	case f == policy.IPv4:
		return at.families[0]
	case f == policy.IPv6:
		return at.families[1]
	}
	return at
}

// over returns the endpoint with the checks and routes that count for a family.
func (ep *endpointInfo) over(f policy.Family) *endpointInfo {
	if f == policy.AllFamilies || ep.at[0].families == nil {
		return ep
	}
	narrow := *ep
	narrow.at = make([]endpointAtSite, len(ep.at))
	for i, at := range ep.at {
		narrow.at[i] = at.over(f)
	}
	return &narrow
}

// onlyFamily returns the only family for which target i counts; AllFamilies if it counts for all.
func (at endpointAtSite) onlyFamily(i int) policy.Family {
	switch {
	case !slices.Contains(at.over(policy.IPv6).targets, i):
		return policy.IPv4
	case !slices.Contains(at.over(policy.IPv4).targets, i):
		return policy.IPv6
	}
	return policy.AllFamilies
}

// viewBestFamilies returns the views of a service with dual-stack endpoints, in the families that
// count for its next move.
func (s *State) viewBestFamilies(in *serviceInfo, b bound, c chain) []endpointView {
	views := map[policy.Family][]endpointView{}
	for _, f := range familyOrder {
		views[f] = s.viewOver(f, in, b, c)
	}
	for _, list := range views {
		for e := range list {
			list[e].ipv4, list[e].ipv6 = views[policy.IPv4][e].health, views[policy.IPv6][e].health
		}
	}
	// The answer works for most clients, so the step back to both families is a return. A site that
	// was dead must not reclaim the traffic sooner because it has IPv6.
	ipv4, all := views[policy.IPv4], views[policy.AllFamilies]
	if c.family() == policy.IPv4 && anyView(ipv4, isInService) {
		for e := range all {
			if isUp(&all[e]) {
				ipv4[e].complete, ipv4[e].since = true, all[e].since
			}
		}
		s.checkReadmissions(in, b, c, ipv4)
		if !anyView(ipv4, func(v *endpointView) bool { return v.complete && (v.inSet || v.ready) }) {
			return ipv4
		}
	}
	best := views[bestFamily(c, views)]
	s.checkReadmissions(in, b, c, best)
	return best
}

// bestFamily returns the first of familyOrder in which an eligible endpoint is up, or may be.
func bestFamily(c chain, views map[policy.Family][]endpointView) policy.Family {
	working := c.move != nil && !c.move.NoneUp
	for i, f := range familyOrder {
		// Unknown health never removes an endpoint, so it is no reason to give up a family either.
		stays := working && i >= slices.Index(familyOrder, c.family()) && anyView(views[f], isInService)
		if stays || anyView(views[f], isUp) {
			return f
		}
	}
	for _, f := range familyOrder {
		if anyView(views[f], func(v *endpointView) bool { return v.eligible && v.health != policy.Down }) {
			return f
		}
	}
	return policy.AllFamilies
}

// family returns the families that counted for the newest move.
func (c chain) family() policy.Family {
	if c.move == nil {
		return policy.AllFamilies
	}
	return c.move.Family
}

// healthText returns the health of an endpoint, with both families if they differ.
func (v *endpointView) healthText() string {
	if v.ipv4 == v.ipv6 {
		return v.health.String()
	}
	return policy.HealthText(v.ipv4, v.ipv6)
}

// bestHealthText is healthText for the best health at any site of an endpoint.
func (s *State) bestHealthText(ep *endpointInfo) string {
	ipv4, _ := s.bestHealth(ep.over(policy.IPv4))
	ipv6, _ := s.bestHealth(ep.over(policy.IPv6))
	return policy.HealthText(ipv4, ipv6)
}

// isDead reports whether an endpoint is down in each family at all of its sites.
func (s *State) isDead(ep *endpointInfo) bool {
	ipv4, _ := s.bestHealth(ep.over(policy.IPv4))
	ipv6, _ := s.bestHealth(ep.over(policy.IPv6))
	return ipv4 == policy.Down && ipv6 == policy.Down
}

// ipv6Status returns the health of an endpoint over IPv6; nil if it equals that over IPv4.
func (s *State) ipv6Status(ipv4, ipv6 policy.HealthState, since time.Time, sites ...endpointAtSite) *policy.FamilyStatus {
	if ipv4 == ipv6 {
		return nil
	}
	st := &policy.FamilyStatus{Health: ipv6, Since: since}
	if ipv6 == policy.Down {
		st.Reason = s.downReasonOver(policy.IPv6, sites)
	}
	return st
}
