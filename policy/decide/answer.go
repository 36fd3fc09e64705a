package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// decision is the content of an answer and its reasons.
type decision struct {
	bound       bound
	override    *override
	otherFamily *decision // decision for the family that an override with KeepOther leaves unchanged; nil otherwise
	chain       chain
	set         []bool          // endpoints in the answer; nil if an override names addresses
	steer       policy.Steering // how the endpoints of the set share the queries
	fail        bool
	rule        string
	allDown     bool   // the setting all_down determines the answer
	fallback    string // why the newest move can't be applied; "" if it can
	views       []endpointView
	pending     change // a change that is likely soon
}

// change is a change of an answer that is likely soon.
type change struct {
	why string    // "" if there is none
	at  time.Time // zero if it can come at any moment
}

// ttl returns the TTL until the change: from ttl_floor to full, the TTL without a change. No resolver
// then keeps the old answer for longer than ttl_floor after the change.
func (c change) ttl(in *serviceInfo, full uint32, now time.Time) uint32 {
	floor := seconds(in.TTLFloor)
	if c.why == "" || floor == 0 || floor >= full {
		return full
	}
	return min(max(uint32(max(c.at.Sub(now), 0)/time.Second), floor), full)
}

// resolveAnswer returns the decision for a service within a bound: the eligible endpoints of the
// newest move, or a fallback if there are none. It depends only on entries and the configuration,
// never on health.
func (s *State) resolveAnswer(svc int, b bound, c chain, views []endpointView) decision {
	in := &s.ix.services[svc]
	return in.withoutUnresolved(in.decideEndpoints(b, c, views))
}

func (in *serviceInfo) decideEndpoints(b bound, c chain, views []endpointView) decision {
	d := decision{bound: b, override: b.override, chain: c, steer: in.Steer, rule: "move", allDown: c.move != nil && c.move.NoneUp, views: views}
	if b.override != nil {
		d.rule = "site override"
	}
	if d.allDown && in.AllDown != policy.AllDownLast && anyView(views, isEligible) {
		d.rule = "all_down: " + in.AllDown.String()
		switch in.AllDown {
		case policy.AllDownServfail:
			d.fail = true
		case policy.AllDownAll:
			d.set, d.steer = filterViews(views, isEligible), policy.ActiveActive
		case policy.AllDownPrimary:
			d.set = in.firstMatching(views, isEligible)
		}
		return d
	}
	if d.allDown {
		d.rule = "all_down: last"
	}
	d.set = filterViews(views, func(v *endpointView) bool { return v.inSet && v.eligible })
	if slices.Contains(d.set, true) {
		return d
	}
	inBound := func(v *endpointView) bool { return v.inBound }
	keptInBound := func(v *endpointView) bool { return v.inSet && v.inBound }
	switch {
	case c.move == nil && anyView(views, isEligible):
		d.set, d.fallback = in.firstMatching(views, isEligible), "no move yet: answering with the first eligible endpoint"
	case anyView(views, isEligible):
		d.set, d.fallback = in.firstMatching(views, isEligible), "no endpoint of the last move is eligible: answering with the first eligible one"
	case anyView(views, keptInBound):
		d.set = filterViews(views, keptInBound)
		d.fallback = "all endpoints are drained or lost: still serving the last answer"
	case anyView(views, inBound):
		d.set = in.firstMatching(views, inBound)
		d.fallback = "all endpoints are drained or lost: answering with the first one"
	case anyView(views, isInSet):
		d.set = filterViews(views, isInSet)
		d.fallback = "the endpoints are no longer in the configuration: still serving the last answer"
	default:
		d.fail, d.rule, d.allDown = true, "no endpoint", false
	}
	return d
}

func filterViews(views []endpointView, ok func(*endpointView) bool) []bool {
	set := make([]bool, len(views))
	for e := range views {
		set[e] = ok(&views[e])
	}
	return set
}

// firstMatching returns a set with only the most preferred endpoint that matches.
func (in *serviceInfo) firstMatching(views []endpointView, ok func(*endpointView) bool) []bool {
	set := make([]bool, len(views))
	for _, e := range slices.Concat(in.placesInOrder(views)...) {
		if ok(&views[e]) {
			set[e] = true
			break
		}
	}
	return set
}

// share is the weight of an endpoint in an answer.
type share struct {
	ep     int
	weight uint32 // if all weights are zero, each answer has all endpoints
}

// answerChoices returns the answer for each client group.
func (s *State) answerChoices(in *serviceInfo, d decision) []policy.Choice {
	switch {
	case d.override != nil && d.override.site < 0:
		return s.addressChoices(in, d)
	case d.fail:
		return []policy.Choice{{}}
	}
	list := []policy.Choice{in.choice(s.shares(in, d, -1))}
	if d.steer != policy.Nearest {
		return list
	}
	same := true
	for _, g := range s.ix.groups {
		c := in.choice(s.shares(in, d, s.ix.siteOf[g.Site]))
		same = same && equalChoices(c, list[0])
		list = append(list, c)
	}
	if same {
		return list[:1]
	}
	return list
}

// shares returns the endpoints for clients nearest to a site; -1 if there is no such site.
func (s *State) shares(in *serviceInfo, d decision, site int) []share {
	switch d.steer {
	case policy.ActiveActive:
		return s.rampShares(in, d, in.members(d.set), func(int) uint32 { return 100 })
	case policy.Weighted:
		return s.weightedShares(in, d)
	}
	return s.placeShares(in, d, site)
}

func (in *serviceInfo) members(set []bool) []int {
	var list []int
	for e, ok := range set {
		if ok {
			list = append(list, e)
		}
	}
	return list
}

// rampShares returns the weights of endpoints, reduced by their ramps. If all have the same
// percentage and the service is not weighted, the weights are 0: each answer has all endpoints.
func (s *State) rampShares(in *serviceInfo, d decision, eps []int, weight func(e int) uint32) []share {
	list, ramps, equal := make([]share, len(eps)), false, true
	for i, e := range eps {
		percent := s.rampPercent(in, d.chain.history(in.eps[e].ID))
		ramps = ramps || percent < 100
		equal = equal && percent == s.rampPercent(in, d.chain.history(in.eps[eps[0]].ID))
		list[i] = share{e, weight(e) * uint32(percent)}
	}
	if d.steer != policy.Weighted && (!ramps || equal) {
		for i := range list {
			list[i].weight = 0
		}
	}
	return list
}

// weightedShares omits endpoints with weight 0, unless the set has no other.
func (s *State) weightedShares(in *serviceInfo, d decision) []share {
	eps := in.members(d.set)
	heavy := slices.DeleteFunc(slices.Clone(eps), func(e int) bool { return in.eps[e].Weight == 0 })
	if len(heavy) == 0 {
		return reduceWeights(s.rampShares(in, d, eps, func(int) uint32 { return 1 }))
	}
	return reduceWeights(s.rampShares(in, d, heavy, func(e int) uint32 { return in.eps[e].Weight }))
}

// reduceWeights divides all weights by their greatest common divisor.
func reduceWeights(list []share) []share {
	var g uint32
	for _, m := range list {
		g = gcd(g, m.weight)
	}
	if g > 1 {
		for i := range list {
			list[i].weight /= g
		}
	}
	return list
}

func gcd(a, b uint32) uint32 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// placeShares returns the endpoints of a place: the clients' own site if it is in the set,
// otherwise the most preferred place. During a ramp, that place shares the queries with the next
// place.
func (s *State) placeShares(in *serviceInfo, d decision, site int) []share {
	var places [][]int
	for _, place := range in.places {
		var eps []int
		for _, e := range place {
			if d.set[e] {
				eps = append(eps, e)
			}
		}
		if len(eps) == 0 {
			continue
		}
		if site >= 0 && in.eps[eps[0]].inSite(site) {
			places = slices.Insert(places, 0, eps)
			site = -1
		} else {
			places = append(places, eps)
		}
	}
	if len(places) == 0 {
		return nil
	}
	first, percent := places[0], 0
	for _, e := range first {
		percent = max(percent, s.rampPercent(in, d.chain.history(in.eps[e].ID)))
	}
	if percent < 100 {
		for _, next := range places[1:] {
			if s.rampPercent(in, d.chain.history(in.eps[next[0]].ID)) < 100 {
				continue
			}
			return reduceWeights(mixPlaces(first, next, uint32(percent)))
		}
	}
	return reduceWeights(s.rampShares(in, d, first, func(int) uint32 { return 1 }))
}

// mixPlaces gives the first place the given percentage of the answers and the next place the rest.
func mixPlaces(first, next []int, percent uint32) []share {
	var list []share
	for _, e := range first {
		list = append(list, share{e, percent * uint32(len(next))})
	}
	for _, e := range next {
		list = append(list, share{e, (100 - percent) * uint32(len(first))})
	}
	return list
}

// choice returns the records of both families. With weights, both families list the same members,
// so that A and AAAA queries lead to the same site.
func (in *serviceInfo) choice(list []share) policy.Choice {
	picked := slices.ContainsFunc(list, func(m share) bool { return m.weight > 0 })
	var c policy.Choice
	for _, m := range list {
		ep := &in.eps[m.ep]
		v4, v6 := splitFamilies(ep.Addresses)
		site := ep.At[0].Site // a shared VIP counts for its first site
		if picked || len(v4) > 0 {
			c.A = append(c.A, policy.Member{Site: site, Weight: m.weight, Addrs: v4})
		}
		if picked || len(v6) > 0 {
			c.AAAA = append(c.AAAA, policy.Member{Site: site, Weight: m.weight, Addrs: v6})
		}
	}
	return c
}

func splitFamilies(addrs []netip.Addr) (v4, v6 []netip.Addr) {
	for _, a := range addrs {
		if a.Unmap().Is4() {
			v4 = append(v4, a.Unmap())
		} else {
			v6 = append(v6, a)
		}
	}
	return v4, v6
}

// addressChoices returns the answer for an override that names addresses. The other family has no
// records, unless KeepOther is set.
func (s *State) addressChoices(in *serviceInfo, d decision) []policy.Choice {
	var c policy.Choice
	for _, a := range d.override.Addresses {
		site := policy.SiteID("")
		if e := in.endpointAt(a); e >= 0 {
			site = in.eps[e].At[0].Site
		}
		m := policy.Member{Site: site, Addrs: []netip.Addr{a.Unmap()}}
		if a.Unmap().Is4() {
			c.A = append(c.A, m)
		} else {
			c.AAAA = append(c.AAAA, m)
		}
	}
	if d.otherFamily == nil {
		return []policy.Choice{c}
	}
	list := slices.Clone(s.answerChoices(in, *d.otherFamily))
	for i := range list {
		if len(c.A) > 0 {
			list[i].A = c.A
		}
		if len(c.AAAA) > 0 {
			list[i].AAAA = c.AAAA
		}
	}
	return list
}

// seconds converts a duration to a DNS TTL. A positive duration is at least one second.
func seconds(d time.Duration) uint32 {
	if d <= 0 {
		return 0
	}
	return max(uint32(d/time.Second), 1)
}

// buildAnswer returns the answer of a name, and its TTL without a pending change. The parameter
// main has the choices that apply without an override.
func (s *State) buildAnswer(svc, name int, d decision, main []policy.Choice) (*policy.Answer, uint32) {
	in := &s.ix.services[svc]
	a := &policy.Answer{Name: in.Names[name], Service: in.ID, PickBy: in.PickBy, Fail: d.fail}
	ttl := in.TTL
	a.Choices = main
	if d.override != nil {
		a.Choices = s.answerChoices(in, d)
	}
	if s.peerWait != nil {
		a.Fail, a.Choices = true, []policy.Choice{{}}
	} else if d.fail {
		a.Last = s.lastChoice(in, d)
	}
	if d.override != nil && d.override.TTL > 0 {
		ttl = d.override.TTL
	}
	full := seconds(ttl)
	a.TTL = s.pendingChange(d).ttl(in, full, s.now)
	a.NegTTL = min(a.TTL, seconds(in.TTL))
	a.FullTTL, a.FullNegTTL = full, min(full, seconds(in.TTL))
	return a, full
}

// lastChoice returns the records that clients of no group would get with all_down: last.
func (s *State) lastChoice(in *serviceInfo, d decision) *policy.Choice {
	last, service := *in, *in.Service
	last.Service, service.AllDown = &service, policy.AllDownLast
	d = last.withoutUnresolved(last.decideEndpoints(d.bound, d.chain, d.views))
	return &s.answerChoices(in, d)[0]
}

// pendingChange returns the change of a name's answer that is likely soon.
func (s *State) pendingChange(d decision) change {
	if v := d.override; v != nil && expiresSoon(v.Entry, s.now) {
		return change{why: "override " + v.Key + " expires soon"}
	}
	if d.otherFamily != nil {
		return s.pendingChange(*d.otherFamily)
	}
	return d.pending
}

// answerText describes an answer, for example "203.0.113.10 (city-a, up)".
func (s *State) answerText(a *policy.Answer) string { return s.describeAnswer(a, false) }

// answerTextByHost is answerText with hosts instead of their addresses, or "" if the answer has none.
func (s *State) answerTextByHost(a *policy.Answer) string {
	if text := s.describeAnswer(a, true); text != s.answerText(a) {
		return text
	}
	return ""
}

func (s *State) describeAnswer(a *policy.Answer, byHost bool) string {
	if a == nil {
		return "nothing"
	}
	if a.Fail {
		return "SERVFAIL"
	}
	text := s.choiceText(a, a.Choices[0], byHost)
	for i, g := range s.ix.groups {
		if i+1 < len(a.Choices) && !equalChoices(a.Choices[0], a.Choices[i+1]) {
			text += fmt.Sprintf("; clients of %s: %s", g.Site, s.choiceText(a, a.Choices[i+1], byHost))
		}
	}
	return text
}

func (s *State) choiceText(a *policy.Answer, c policy.Choice, byHost bool) string {
	in := &s.ix.services[s.ix.svcOf[a.Service]]
	var total uint32
	if list := weights(c); len(list) > 0 {
		total = list[0].Of
	}
	var parts []string
	for _, m := range slices.Concat(c.A, c.AAAA) {
		share := ""
		if total > m.Weight {
			share = fmt.Sprintf(", %.3g %%", 100*float64(m.Weight)/float64(total))
		}
		for _, addr := range m.Addrs {
			name := addr.String()
			if e := in.endpointAt(addr); byHost && e >= 0 && in.eps[e].Host != "" {
				name = in.eps[e].Host
			}
			if part := name + " (" + s.addrText(in, addr, m.Site) + share + ")"; !byHost || !slices.Contains(parts, part) {
				parts = append(parts, part)
			}
		}
	}
	if len(parts) == 0 {
		return "no address"
	}
	return strings.Join(parts, " ")
}

func (s *State) addrText(in *serviceInfo, addr netip.Addr, site policy.SiteID) string {
	e := in.endpointAt(addr)
	if e < 0 {
		return "not an endpoint"
	}
	ep := in.eps[e].over(policy.FamilyOf(addr))
	health, _ := s.bestHealth(ep)
	if in.Follows.Database != "" { // a shared address leads to the sites with the role
		var v endpointView
		s.viewEndpoint(in, ep, s.followBound(s.orders, in), &v)
		health = v.health
	}
	if health == policy.Up && s.membersOutdated(ep.at) {
		health = policy.Unknown
	}
	where := in.eps[e].where()
	if site != "" && len(in.eps[e].at) == 1 {
		where = string(site)
	}
	return where + ", " + health.String()
}
