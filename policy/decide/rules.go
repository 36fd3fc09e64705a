package decide

import (
	"fmt"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// configuredRules returns the rules of the section safety that an order breaks: closed gates, and
// minimums of healthy endpoints. The receiver is the state before the order.
func (s *State) configuredRules(after *State) []*policy.Refusal {
	var list []*policy.Refusal
	for _, r := range s.ix.cfg.Rules {
		if r.Service == "" {
			if !s.orders.gates[r.Name] {
				list = append(list, &policy.Refusal{
					Rule: r.Name, Bypassable: true,
					Text: fmt.Sprintf("gate %s is closed", r.Name), Remedy: &policy.Order{Kind: policy.KindGate, Key: r.Name, GateOpen: true},
				})
			}
			continue
		}
		svc, ok := s.ix.svcOf[r.Service]
		if !ok {
			continue
		}
		if had, has := s.healthyCounts(after, svc); has < r.AtLeast && has < had {
			list = append(list, &policy.Refusal{
				Rule: r.Name, Bypassable: true,
				Text: fmt.Sprintf("service %s would have %s in service, expected at least %d (now %d)",
					r.Service, words.Count(has, "healthy endpoint"), r.AtLeast, had),
			})
		}
	}
	return list
}

// endOf returns the order that ends a drain, a loss or an override. It is nil for the loss of a site that is still
// unreachable: its readmission would send traffic there.
func (s *State) endOf(o *order) *policy.Order {
	if o.Kind == policy.KindSiteLost && !s.siteReachable(s.ix.siteOf[policy.SiteID(o.Key)]) {
		return nil
	}
	return &policy.Order{Kind: o.Kind, Key: o.Key, Clear: true}
}

// inactiveReason returns why an endpoint is inactive at its first site.
func (s *State) inactiveReason(in *serviceInfo, e int) string {
	return s.orders.inactiveReason(in, &in.eps[e], in.eps[e].At[0].Site)
}

// otherEndpoints describes the state of all endpoints of a service.
func (s *State) otherEndpoints(svc int) string {
	in := &s.ix.services[svc]
	b := s.mainBound(s.orders, svc)
	var parts []string
	for e, v := range s.viewEndpoints(svc, b, s.svcs[svc].main) {
		why := v.healthText()
		switch {
		case v.inactiveReason != "":
			why = v.inactiveReason
		case !v.inBound:
			why = "outside the active metro"
		}
		parts = append(parts, fmt.Sprintf("%s: %s", in.endpointName(e), why))
	}
	return " (" + strings.Join(parts, "; ") + ")"
}

// eligibleCount returns the number of eligible endpoints of a service.
func (s *State) eligibleCount(svc int) int {
	n := 0
	for _, v := range s.viewEndpoints(svc, s.mainBound(s.orders, svc), s.svcs[svc].main) {
		if v.eligible {
			n++
		}
	}
	return n
}

// healthyCounts returns healthyCount before and after an order, over the best families that work
// before it. So an endpoint with one family is no replacement for an endpoint with both.
func (s *State) healthyCounts(after *State, svc int) (had, has int) {
	for _, f := range familyOrder {
		if had, has = s.healthyCount(svc, f), after.healthyCount(svc, f); had > 0 {
			break
		}
	}
	return had, has
}

// healthyCount returns the number of healthy endpoints that can be answered for a service. It is
// that of the name with the fewest, because overrides can differ by name.
func (s *State) healthyCount(svc int, f policy.Family) int {
	in := &s.ix.services[svc]
	least := -1
	for n := range in.Names {
		count := s.healthyCountWith(svc, f, s.overrideFor(svc, n, nil))
		if least < 0 || count < least {
			least = count
		}
	}
	return max(least, 0)
}

func (s *State) healthyCountWith(svc int, f policy.Family, v *override) int {
	in := &s.ix.services[svc]
	count := 0
	if v != nil && v.site < 0 {
		for _, a := range v.Addresses {
			if e := in.endpointAt(a); e >= 0 {
				if health, _ := s.bestHealth(in.eps[e].over(f)); health == policy.Up {
					count++
				}
			}
		}
		return count
	}
	b, c := s.mainBound(s.orders, svc), s.svcs[svc].main
	if v != nil {
		b, c = bound{override: v}, s.svcs[svc].inOverride[v.Stamp]
	}
	for _, view := range s.viewOver(f, in, b, c) {
		if isUp(&view) {
			count++
		}
	}
	return count
}
