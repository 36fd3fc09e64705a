package decide

import (
	"cmp"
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
	for key := range s.entries { // orders.metros lacks a failover whose metro was renamed too
		if key.Kind == policy.KindActiveMetro {
			reasons[key] = s.missingObject(policy.ServiceScope(policy.ServiceID(key.Key)), vips)
		}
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

// strayStatus returns the stray failovers and losses that need an operator, by kind and key.
// Overrides and drains have their reason in their own status.
func (s *State) strayStatus() (list []policy.StrayStatus) {
	for key, reason := range s.strayOrders() {
		e := s.entries[key]
		st := policy.StrayStatus{Kind: e.Kind, Key: e.Key, Author: e.Author, Given: e.Stamp.Time(), Why: reason}
		matters := false
		switch e.Kind {
		case policy.KindActiveMetro:
			v, _ := decodeValue[policy.ActiveMetro](e)
			st.Metro = v.Metro
			matters = v.Away // a failback stays stored, although it changes nothing
		case policy.KindSiteLost:
			matters = s.orders.lost[policy.SiteID(e.Key)].suspended == "" // else it has another alarm
		}
		if matters && !s.isAcknowledged(e) {
			list = append(list, st)
		}
	}
	slices.SortFunc(list, func(a, b policy.StrayStatus) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Key, b.Key))
	})
	return list
}

// isAcknowledged reports whether an operator has acknowledged the alarm about an order since it was
// given. That ends the alarm of a stray order, because a failover can't be cleared.
func (s *State) isAcknowledged(e policy.Entry) bool {
	ack, ok := s.standing(policy.EntryKey{Kind: policy.KindAck, Key: policy.OrderCause(e.Kind, e.Key)})
	return ok && ack.Stamp.Compare(e.Stamp) > 0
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
