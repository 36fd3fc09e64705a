package decide

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/scloudstack/pharos/policy"
)

// An order is stray if its object has left the configuration, as after a rename. It has no effect,
// but stays stored, and applies again when the object returns.

// strayOrders returns the reason why each stray order has no effect.
func (s *State) strayOrders() map[policy.EntryKey]string {
	reasons := map[policy.EntryKey]string{}
	for _, v := range s.orders.overrides {
		reasons[v.EntryKey()] = v.unmatched
	}
	vips := sync.OnceValue(s.ix.byVIP)
	for _, d := range s.orders.drains {
		reasons[d.EntryKey()] = s.missingObject(offScope(d.Entry), vips)
	}
	for site, l := range s.orders.lost {
		reasons[l.EntryKey()] = s.missingObject(policy.SiteScope(site), vips)
	}
	for id := range s.orders.metros {
		reasons[policy.EntryKey{Kind: policy.KindActiveMetro, Key: string(id)}] = s.missingObject(policy.ServiceScope(id), vips)
	}
	maps.DeleteFunc(reasons, func(_ policy.EntryKey, reason string) bool { return reason == "" })
	return reasons
}

// missingObject describes the part of a scope that the configuration lacks; "" if it has all.
func (s *State) missingObject(scope policy.Scope, vips func() map[netip.Addr][]int) string {
	svc, hasService := s.ix.svcOf[scope.Service]
	site, hasSite := s.ix.siteOf[scope.Site]
	node, hasNode := s.ix.nodeOf[scope.Node]
	switch {
	case scope.Service != "" && !hasService:
		return fmt.Sprintf("service %s is not configured", scope.Service)
	case scope.Site != "" && !hasSite:
		return fmt.Sprintf("site %s is not configured", scope.Site)
	case scope.Node != "" && !hasNode:
		return fmt.Sprintf("node %s is not configured", scope.Node)
	case scope.Node != "" && !s.ix.nodes[node].Announces:
		return fmt.Sprintf("node %s announces no VIPs", scope.Node)
	case scope.Service != "" && scope.Site != "" && !slices.Contains(s.ix.bySite[site], svc):
		return fmt.Sprintf("service %s has no endpoint at site %s", scope.Service, scope.Site)
	case scope.VIP.IsValid() && len(vips()[scope.VIP]) == 0:
		return fmt.Sprintf("vip %s is not an endpoint of any service", scope.VIP)
	}
	return ""
}

// strayWarnings lists the orders that are stray after a reload, but were not before it (s).
func (s *State) strayWarnings(after *State) (list []string) {
	before := s.strayOrders()
	for key, reason := range after.strayOrders() {
		if before[key] != "" {
			continue
		}
		// The last failover stays stored after a failback, although it changes nothing.
		if key.Kind == policy.KindActiveMetro && s.isInHomeMetro(policy.ServiceID(key.Key)) {
			continue
		}
		e := after.entries[key]
		list = append(list, fmt.Sprintf("%s by %s loses its effect: %s. After a rename, give the order again with the new name",
			OrderText([]policy.Entry{e}), e.Author, reason))
	}
	slices.Sort(list)
	return list
}

// isInHomeMetro reports whether a service has the active metro that it would have without a failover.
func (s *State) isInHomeMetro(id policy.ServiceID) bool {
	svc := s.ix.svcOf[id]
	return s.mainBound(s.orders, svc).metro == s.ix.services[svc].metro
}
