package decide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// span is the time in which an order was in force. For orders that have ended, it comes from their
// tombstones. All nodes therefore find the same conflicts.
type span struct {
	kind       policy.Kind
	key        string
	site       policy.SiteID // of an override; "" for a drain or a loss
	off        policy.Scope  // of a drain or a loss, see offScope
	from       policy.Stamp
	until      policy.Stamp // zero if the order is still in force
	expiry     time.Time
	breakGlass []string
	order      *order // nil if it has ended
	suspended  bool   // it is suspended, or was until it ended
}

// text returns the order as audit records show it.
func (a *span) text() string {
	if a.order != nil {
		return OrderText([]policy.Entry{a.order.Entry})
	}
	return OrderText([]policy.Entry{{Kind: a.kind, Key: a.key}})
}

func (a *span) inForceAt(b policy.Stamp) bool {
	if a.from.Compare(b) >= 0 || a.until != (policy.Stamp{}) && b.Compare(a.until) >= 0 {
		return false
	}
	return a.expiry.IsZero() || b.Time().Before(a.expiry)
}

func (a *span) bypassed(rules ...string) bool {
	return slices.ContainsFunc(rules, func(r string) bool { return slices.Contains(a.breakGlass, r) })
}

// suspendConflicting suspends orders that contradict an earlier order. PreviewOrder rejects such orders, so
// they come only from nodes that did not know each other's orders, for example during a network
// partition.
func (s *State) suspendConflicting(o *orders) {
	spans := s.spans(o)
	before := earlierSpans{endpoints: map[policy.ServiceID][]*span{}, vips: map[netip.Addr][]*span{}}
	vips := sync.OnceValue(s.ix.byVIP)
	for i := range spans {
		later := &spans[i]
		for _, earlier := range before.opposing(later) {
			if !later.suspended && !earlier.suspended && earlier.inForceAt(later.from) {
				s.suspendPair(o, earlier, later)
			}
		}
		switch {
		case later.suspended:
		case later.kind == policy.KindSiteLost:
			s.suspendLastSite(o, &before, later)
		case later.kind == policy.KindDrain:
			s.suspendLastEndpoint(o, &before, later, vips)
		}
		before.add(later)
		if later.kind == policy.KindSiteLost && later.order == nil && !later.suspended {
			o.pastLoss[policy.SiteID(later.key)] = later
		}
	}
}

// earlierSpans has spans by the object that they affect, which keeps the search fast with thousands
// of orders.
type earlierSpans struct {
	overrides, sites []*span
	endpoints        map[policy.ServiceID][]*span
	vips             map[netip.Addr][]*span
}

func (m *earlierSpans) add(a *span) {
	switch {
	case a.site != "":
		m.overrides = append(m.overrides, a)
	case a.off.Type == policy.ScopeSite:
		m.sites = append(m.sites, a)
	case a.off.Type == policy.ScopeEndpoint:
		m.endpoints[a.off.Service] = append(m.endpoints[a.off.Service], a)
	case a.off.Type == policy.ScopeVIP:
		m.vips[a.off.VIP] = append(m.vips[a.off.VIP], a)
	}
}

// opposing returns the spans that can contradict a: drains and losses for an override, and vice
// versa.
func (m *earlierSpans) opposing(a *span) []*span {
	switch {
	case a.site != "":
		return m.sites
	case a.off.Type == policy.ScopeSite:
		return m.overrides
	}
	return nil
}

// removing returns the spans that make endpoints of a service inactive at the start of later.
func (m *earlierSpans) removing(in *serviceInfo, later *span) []*span {
	var list []*span
	keep := func(spans []*span) {
		for _, a := range spans {
			if !a.suspended && a.inForceAt(later.from) {
				list = append(list, a)
			}
		}
	}
	keep(m.sites)
	keep(m.endpoints[in.ID])
	if len(m.vips) > 0 {
		for e := range in.eps {
			for _, addr := range in.eps[e].Addresses {
				keep(m.vips[addr])
			}
		}
	}
	return list
}

// byVIP returns the services of each VIP.
func (x *index) byVIP() map[netip.Addr][]int {
	of := map[netip.Addr][]int{}
	for i := range x.services {
		for e := range x.services[i].eps {
			for _, addr := range x.services[i].eps[e].Addresses {
				of[addr] = addOnce(of[addr], i)
			}
		}
	}
	return of
}

// affectedServices returns the services with endpoints in the scope of a drain or a loss.
func (s *State) affectedServices(off policy.Scope, vips func() map[netip.Addr][]int) []int {
	if site, ok := s.ix.siteOf[off.Site]; ok && off.Type == policy.ScopeSite {
		return s.ix.bySite[site]
	}
	if svc, ok := s.ix.svcOf[off.Service]; ok && off.Type == policy.ScopeEndpoint {
		return []int{svc}
	}
	if off.Type == policy.ScopeVIP {
		return vips()[off.VIP]
	}
	return s.servicesAtNode(off.Node)
}

// spans returns the overrides to sites, the drains and the lost sites, both current and past, by
// stamp.
func (s *State) spans(o *orders) []span {
	var list []span
	for _, v := range o.overrides {
		if v.site >= 0 {
			list = append(list, span{kind: v.Kind, key: v.Key, site: v.Override.Site, from: v.Stamp, breakGlass: v.BreakGlass, order: &v.order})
		}
	}
	for _, d := range o.drains {
		list = append(list, span{kind: d.Kind, key: d.Key, off: offScope(d.Entry), from: d.Stamp, expiry: d.Expires, breakGlass: d.BreakGlass, order: d})
	}
	for site, l := range o.lost {
		list = append(list, span{kind: l.Kind, key: l.Key, off: policy.SiteScope(site), from: l.Stamp, breakGlass: l.BreakGlass, order: l})
	}
	for _, e := range s.entries {
		if e.Kind == policy.KindMove { // most entries
			continue
		}
		if a, ok := s.endedSpan(e); ok {
			list = append(list, a)
		}
	}
	slices.SortFunc(list, func(a, b span) int {
		return cmp.Or(a.from.Compare(b.from), cmp.Compare(a.kind, b.kind), cmp.Compare(a.key, b.key))
	})
	return list
}

// NeedsTombstone reports whether a tombstone still affects decisions and must be kept. An order can
// be suspended because of an order that has ended since. After the readmission of a site, its
// endpoints return only manually.
func (s *State) NeedsTombstone(e policy.Entry) bool {
	switch e.Kind {
	case policy.KindOverride, policy.KindDrain:
		return len(s.orders.suspended) > 0
	case policy.KindSiteLost:
		_, there := s.ix.siteOf[policy.SiteID(e.Key)]
		return there
	}
	return false
}

// endedSpan returns the span of an order that a tombstone or its expiry ended. It reports false for
// all other entries.
func (s *State) endedSpan(e policy.Entry) (span, bool) {
	a := span{kind: e.Kind, key: e.Key, off: offScope(e), from: e.Stamp, expiry: e.Expires, breakGlass: e.BreakGlass}
	switch fall, fallen := s.entries[policy.EntryKey{Kind: policy.KindOverrideEnd, Key: e.Stamp.String()}]; {
	case e.Deleted && e.Ends != policy.Stamp{}:
		a.from, a.until, a.expiry = e.Ends, e.Stamp, time.Time{}
	case e.Deleted:
		return a, false
	case e.Kind == policy.KindOverride && fallen:
		a.until, a.expiry = fall.Stamp, time.Time{}
	case e.Kind == policy.KindDrain && s.expired(e, s.now):
	default:
		return a, false
	}
	if e.Kind == policy.KindOverride {
		v, ok := decodeValue[policy.Override](e)
		a.site = v.Site
		return a, ok && v.Site != ""
	}
	return a, a.off.Type != ""
}

// sameSuspended reports whether the same orders are suspended in a and b.
func sameSuspended(a, b *orders) bool {
	return slices.EqualFunc(a.suspended, b.suspended, func(x, y *order) bool { return x.Kind == y.Kind && x.Stamp == y.Stamp })
}

// suspendWarnings lists other orders that the given entries suspend or bring into force. A failover
// can do both, because the last endpoint of a service depends on the active metro.
func (s *State) suspendWarnings(after *State, given []policy.Entry) []string {
	other := func(o *order, in *orders) bool {
		return !slices.ContainsFunc(in.suspended, func(x *order) bool { return x.Kind == o.Kind && x.Stamp == o.Stamp }) &&
			!slices.ContainsFunc(given, func(e policy.Entry) bool { return e.EntryKey() == o.EntryKey() })
	}
	var list []string
	for _, o := range after.orders.suspended {
		if other(o, s.orders) {
			list = append(list, fmt.Sprintf("suspends %s by %s: %s", OrderText([]policy.Entry{o.Entry}), o.Author, o.suspended))
		}
	}
	for _, o := range s.orders.suspended {
		if other(o, after.orders) {
			list = append(list, fmt.Sprintf("brings %s by %s, which is suspended, into force", OrderText([]policy.Entry{o.Entry}), o.Author))
		}
	}
	return list
}

// offScope returns the endpoints that a drain or a loss makes inactive. It is zero for other entries.
func offScope(e policy.Entry) policy.Scope {
	if e.Kind != policy.KindDrain && e.Kind != policy.KindSiteLost {
		return policy.Scope{}
	}
	return orderKinds[e.Kind].scope(e)
}

// suspendPair suspends the later of an override and a drain of its site. The loss of a site is a
// fact, so it always suspends the override.
func (s *State) suspendPair(o *orders, earlier, later *span) {
	removal, over := earlier, later
	if earlier.site != "" {
		removal, over = later, earlier
	}
	rule := siteRule(removal.kind)
	switch {
	case removal.off.Site != over.site:
		return
	case removal.kind == policy.KindSiteLost:
		o.markSuspended(over, fmt.Sprintf("site %s was declared lost (rule %s)", over.site, rule))
		return
	case later.bypassed(rule, policy.RuleLastEndpoint):
		return
	}
	o.markSuspended(later, fmt.Sprintf("it meets %s, given before it (rule %s)", earlier.text(), rule))
}

// suspendLastSite suspends a loss that would leave no voting site. Endpoints do not matter here: a
// lost site is a fact, and the services continue without it.
func (s *State) suspendLastSite(o *orders, before *earlierSpans, later *span) {
	voted := false
	for site, nodes := range s.ix.voters {
		id := s.ix.sites[site].ID
		if len(nodes) == 0 {
			continue
		}
		voted = true
		if id != policy.SiteID(later.key) && !slices.ContainsFunc(before.sites, func(a *span) bool {
			return a.kind == policy.KindSiteLost && !a.suspended && a.key == string(id) && a.inForceAt(later.from)
		}) {
			return
		}
	}
	if voted {
		o.markSuspended(later, fmt.Sprintf("with those before it, it leaves no site to decide (rule %s)", policy.RuleLastVotingSite))
	}
}

// suspendLastEndpoint suspends a drain that leaves a service without an eligible endpoint, but only
// because of earlier drains and losses. A single drain that does so was given with --break-glass.
func (s *State) suspendLastEndpoint(o *orders, before *earlierSpans, later *span, vips func() map[netip.Addr][]int) {
	if later.bypassed(policy.RuleLastEndpoint) {
		return
	}
	for _, i := range s.affectedServices(later.off, vips) {
		off := before.removing(&s.ix.services[i], later)
		follows := s.ix.services[i].Follows.Database != "" // a drain never takes its last endpoint out of the answer
		if len(off) == 0 || follows || s.removesAll(o, i, off) {
			continue
		}
		if s.removesAll(o, i, append(off, later)) && !s.removesAll(o, i, []*span{later}) {
			o.markSuspended(later, fmt.Sprintf("with the orders before it, it leaves service %s no endpoint (rule %s)",
				s.ix.services[i].ID, policy.RuleLastEndpoint))
			return
		}
	}
}

// removesAll reports whether drains and losses affect all eligible endpoints of a service.
func (s *State) removesAll(o *orders, svc int, off []*span) bool {
	in := &s.ix.services[svc]
	b := s.mainBound(o, svc)
	some := false
	for e := range in.eps {
		for _, at := range in.eps[e].at {
			if !b.includes(s.ix, at.site) {
				continue
			}
			some = true
			if !slices.ContainsFunc(off, func(a *span) bool { return a.off.Covers(in.ID, s.ix.sites[at.site].ID, in.eps[e].Addresses) }) {
				return false
			}
		}
	}
	return some
}

func (o *orders) markSuspended(a *span, why string) {
	a.suspended = true
	if a.order == nil {
		return
	}
	a.order.suspended = why
	o.suspended = append(o.suspended, a.order)
}

// siteRule returns the safety rule for an override to a site with a drain or a loss.
func siteRule(kind policy.Kind) string {
	if kind == policy.KindSiteLost {
		return policy.RuleLostSite
	}
	return policy.RuleDrainedSite
}
