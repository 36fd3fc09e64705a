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
	if s.staysOnIPv4(in, b, c, views[policy.IPv4], views[policy.AllFamilies]) {
		return views[policy.IPv4]
	}
	best := views[in.bestFamily(c, views)]
	s.checkReadmissions(in, b, c, best)
	return best
}

// staysOnIPv4 reports whether an answer that lacks only IPv6 must wait for the endpoints with both
// families. It works for most clients, so a site that was dead must not reclaim the traffic sooner
// because it has IPv6. If the answer lacks IPv6, it adds the readmissions to ipv4.
func (s *State) staysOnIPv4(in *serviceInfo, b bound, c chain, ipv4, all []endpointView) bool {
	lacksIPv6 := false
	for e := range all {
		lacksIPv6 = lacksIPv6 || isInService(&ipv4[e]) && all[e].health == policy.Down
	}
	if !lacksIPv6 {
		return false
	}
	// Over both families, the answer counts as dead, so its successor would need no readmission.
	s.checkReadmissions(in, b, c, all)
	next := s.chooseEndpoints(in, c, all).set
	var complete, successors []int
	for e := range all {
		if isUp(&all[e]) && in.eps[e].has(policy.AllFamilies) {
			complete = append(complete, e)
			if next[e] {
				successors = append(successors, e)
			}
		}
	}
	if len(successors) == 0 { // no return brings IPv6 back, so none is announced
		complete = nil
	}
	// The failure of IPv6 is a failover, unless that would leave files behind. Its repair is a return.
	isReturn := c.family() == policy.IPv4 || len(in.Needs.Datasets) > 0
	for _, e := range complete {
		ipv4[e].complete, ipv4[e].since = isReturn, all[e].since
	}
	s.checkReadmissions(in, b, c, ipv4)
	for e, v := range ipv4 {
		if waits := !v.inSet && v.preferred && !v.ready; waits && next[e] {
			return true
		}
	}
	takesOver := func(e int) bool { return !s.needsRamp(in, e, c, ipv4) }
	return !slices.ContainsFunc(successors, takesOver)
}

// needsRamp reports whether an endpoint is in its ramp, or would begin it with the next move.
func (s *State) needsRamp(in *serviceInfo, e int, c chain, views []endpointView) bool {
	switch {
	case in.Return.Policy != policy.ReturnRamp || in.Return.Over <= 0:
		return false
	case views[e].inSet:
		return s.rampPercent(in, c.history(in.eps[e].ID)) < 100
	}
	return in.Steer != policy.Failover || in.eps[e].place < in.currentPlace(views)
}

// has reports whether an endpoint has addresses of a family; for AllFamilies, of both.
func (ep *endpointInfo) has(f policy.Family) bool {
	v4, v6 := splitFamilies(ep.Addresses)
	return (f == policy.IPv6 || len(v4) > 0) && (f == policy.IPv4 || len(v6) > 0)
}

// bestFamily returns the first of familyOrder in which eligible endpoints are up, or may be. IPv4
// precedes both families if only then a place has min_healthy of them.
func (in *serviceInfo) bestFamily(c chain, views map[policy.Family][]endpointView) policy.Family {
	differs := func(v *endpointView) bool { return v.eligible && v.ipv4 != v.ipv6 }
	if !anyView(views[policy.AllFamilies], differs) { // each family gives the same choice
		return policy.AllFamilies
	}
	working := c.move != nil && !c.move.NoneUp
	for _, pass := range []struct {
		family policy.Family
		least  int
	}{
		{policy.AllFamilies, max(in.MinHealthy, 1)},
		{policy.IPv4, max(in.MinHealthy, 1)},
		{policy.AllFamilies, 1},
		{policy.IPv4, 1},
		{policy.IPv6, 1}, // no number of such endpoints helps a client without IPv6
	} {
		f := pass.family
		// Unknown health never removes an endpoint, so it is no reason to give up a family either.
		mayStay := working && slices.Index(familyOrder, f) >= slices.Index(familyOrder, c.family())
		works := func(v *endpointView) bool { return isUp(v) || mayStay && isInService(v) }
		_, enough := in.pickPlaces(views[f], works, pass.least)
		// An endpoint without addresses of the family does not show that it works.
		proven := false
		for e := range in.eps {
			proven = proven || works(&views[f][e]) && in.eps[e].has(f)
		}
		if enough && proven {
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
