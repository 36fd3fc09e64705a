package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// scopeOf returns the names in the scope of an order, even if their answers do not change.
func (s *State) scopeOf(e policy.Entry) []nameRef {
	var list []nameRef
	scope, rest, _ := strings.Cut(e.Key, "/")
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for n, name := range in.Names {
			about := false
			switch {
			case e.Kind == policy.KindOverride && scope == "name":
				about = name == rest
			case e.Kind == policy.KindOverride && scope == "service":
				about = string(in.ID) == rest
			case e.Kind == policy.KindOverride:
				about = true
			case e.Kind == policy.KindReturn, e.Kind == policy.KindActiveMetro:
				about = string(in.ID) == e.Key
			case e.Kind == policy.KindDrain, e.Kind == policy.KindSiteLost:
				about = s.drainAffects(e, in)
			}
			if about {
				list = append(list, nameRef{svc, n})
			}
		}
	}
	return list
}

func (s *State) drainAffects(e policy.Entry, in *serviceInfo) bool {
	a := span{kind: e.Kind, key: e.Key}
	for i := range in.eps {
		for _, at := range in.eps[i].At {
			if a.covers(in, &in.eps[i], at.Site) {
				return true
			}
		}
	}
	return false
}

// PreviewOrders is the dry run of orders that are given one after the other. It returns the answers
// before the first order and after the last, and all warnings. It stops at the first rejected order.
func (s *State) PreviewOrders(orders []policy.Order, now time.Time) (policy.Preview, error) {
	base := s.fork()
	Step(base, Tick{}, now)
	after := base.fork()
	var all policy.Preview
	var scope []nameRef
	for _, o := range orders {
		p, err := after.PreviewOrder(o, now)
		if err != nil {
			return policy.Preview{}, err
		}
		Step(after, Ordered(p.Entries), now)
		all.Warnings = appendNew(all.Warnings, p.Warnings...)
		for _, e := range p.Entries {
			scope = append(scope, base.scopeOf(e)...)
		}
	}
	all.Names = base.compareAnswers(after, scope)
	return all, nil
}

// appendNew appends the texts that list does not contain yet.
func appendNew(list []string, texts ...string) []string {
	for _, text := range texts {
		if !slices.Contains(list, text) {
			list = append(list, text)
		}
	}
	return list
}

// replacedBy returns the overrides and drains that have the same key as an entry of an order.
func (s *State) replacedBy(order []policy.Entry) (list []policy.Entry) {
	for _, e := range order {
		if e.Kind != policy.KindOverride && e.Kind != policy.KindDrain {
			continue
		}
		for _, old := range s.ordersOfKind(e.Kind) {
			if old.Key == e.Key {
				list = append(list, old)
			}
		}
	}
	return list
}

// compareAnswers returns the answers before (s) and after an order, for the names in its scope and
// all others that change.
func (s *State) compareAnswers(after *State, scope []nameRef) []policy.PreviewName {
	var list []policy.PreviewName
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for n, name := range in.Names {
			changed := s.svcs[svc].digests[n] != after.svcs[svc].digests[n]
			if !changed && !slices.Contains(scope, nameRef{svc, n}) {
				continue
			}
			p := policy.PreviewName{
				Name: name, Service: in.ID, Changed: changed,
				Before: s.answerText(s.svcs[svc].answers[n]), After: after.answerText(after.svcs[svc].answers[n]),
			}
			addDifferences(&p, s, after, nameRef{svc, n}, nameRef{svc, n})
			list = append(list, p)
		}
	}
	return list
}

// addDifferences adds the settings that differ to the texts, if the texts are otherwise equal.
func addDifferences(p *policy.PreviewName, s, after *State, was, is nameRef) {
	if p.Before != p.After {
		return
	}
	add := func(format string, before, then any) {
		if a, b := fmt.Sprintf(format, before), fmt.Sprintf(format, then); a != b {
			p.Before, p.After = p.Before+", "+a, p.After+", "+b
		}
	}
	a, b := s.svcs[was.svc].answers[was.name], after.svcs[is.svc].answers[is.name]
	add("service %s", a.Service, b.Service)
	add("TTL %d s", s.svcs[was.svc].ttls[was.name], after.svcs[is.svc].ttls[is.name])
	add("pick_by %s", a.PickBy, b.PickBy)
	if x, y := weights(a.Choices[0]), weights(b.Choices[0]); len(x) > 1 && len(y) > 1 {
		add("weights %s", weightText(x), weightText(y))
	}
}

// weightText returns the weights of an answer's members, such as "2:1".
func weightText(members []policy.WeightStatus) string {
	var list []string
	for _, w := range members {
		list = append(list, fmt.Sprint(w.Weight))
	}
	return strings.Join(list, ":")
}

// PreviewConfig is the dry run of a reload. It returns the names whose answers change, appear or
// disappear.
func (s *State) PreviewConfig(cfg *policy.Config, now time.Time) []policy.PreviewName {
	base := s.fork()
	Step(base, Tick{}, now)
	after := base.fork()
	Step(after, Reconfigured{cfg}, now)
	var list []policy.PreviewName
	for _, name := range unionSorted(base.names(), after.names()) {
		before, was := base.ix.nameOf[name]
		then, is := after.ix.nameOf[name]
		p := policy.PreviewName{Name: name, Before: "nothing", After: "nothing", Changed: true}
		var had, has [32]byte
		if was {
			p.Service, p.Before = base.ix.services[before.svc].ID, base.answerText(base.svcs[before.svc].answers[before.name])
			had = base.svcs[before.svc].digests[before.name]
		}
		if is {
			p.Service, p.After = after.ix.services[then.svc].ID, after.answerText(after.svcs[then.svc].answers[then.name])
			has = after.svcs[then.svc].digests[then.name]
		}
		if had == has {
			continue
		}
		if was && is {
			addDifferences(&p, base, after, before, then)
		}
		list = append(list, p)
	}
	return list
}

// UncheckedServices returns the services that would depend on new targets of unknown health, in the
// order of cfg. For these services, the result of PreviewConfig is preliminary.
func (s *State) UncheckedServices(cfg *policy.Config) []policy.UncheckedService {
	next := newIndex(cfg)
	fresh := make([]int, len(next.services))
	for i, svcs := range next.byTarget {
		old, known := s.ix.targetOf[next.targets[i].ID]
		if known && s.healthKnown(old) {
			continue
		}
		for _, svc := range svcs {
			if was, ok := s.ix.svcOf[next.services[svc].ID]; !known || !ok || !slices.Contains(s.ix.byTarget[old], was) {
				fresh[svc]++
			}
		}
	}
	var list []policy.UncheckedService
	for svc, n := range fresh {
		if n > 0 {
			list = append(list, policy.UncheckedService{Service: next.services[svc].ID, Targets: n})
		}
	}
	return list
}

// healthKnown reports whether the health of a target is known, as a check of endpoints or as a
// requirement.
func (s *State) healthKnown(i int) bool {
	return s.targetHealth[i].state != policy.Unknown ||
		slices.ContainsFunc(s.ix.targetRequirements[i], func(k int) bool { return s.requirementHealth[k].state != policy.Unknown })
}

func unionSorted(a, b []string) []string {
	list := slices.Concat(a, b)
	slices.Sort(list)
	return slices.Compact(list)
}

// warnings lists names that an order does not affect, and side effects.
func (s *State) warnings(e policy.Entry, after *State) []string {
	switch {
	case e.Kind == policy.KindOverride && e.Deleted:
		return nil
	case e.Kind == policy.KindOverride:
		return after.overrideWarnings(e)
	case e.Kind == policy.KindDrain && !e.Deleted:
		return after.drainWarnings(e)
	case e.Kind == policy.KindReturn:
		return after.returnWarnings(e)
	case e.Kind == policy.KindSiteLost && !e.Deleted:
		return s.lostWarnings()
	case e.Kind == policy.KindActiveMetro:
		return slices.Concat(s.failoverWarnings(e), after.drainedMetroWarnings(e), after.returnWarnings(e))
	case e.Kind == policy.KindGate:
		if v, _ := decodeValue[policy.Gate](e); v.Open == s.orders.gates[e.Key] {
			return []string{"gate " + e.Key + " is already " + map[bool]string{true: "open", false: "closed"}[v.Open]}
		}
	}
	return nil
}

// overrideWarnings is called on the state after the order.
func (s *State) overrideWarnings(e policy.Entry) []string {
	v := s.overrideOf(e)
	if v == nil {
		return nil
	}
	list := s.overrideExceptions(v)
	for svc, in := range s.servicesInScope(v) {
		if !s.overrideApplies(v, svc) {
			continue
		}
		list = append(list, s.answerWarnings(in, v)...)
		list = append(list, s.familyWarnings(svc, v)...)
	}
	return list
}

// overrideExceptions lists the services and names in the scope of an override that it does not
// determine, with the reason.
func (s *State) overrideExceptions(v *override) []string {
	var list []string
	for svc, in := range s.servicesInScope(v) {
		if !s.overrideApplies(v, svc) {
			what := "has none of its addresses"
			if v.site >= 0 {
				what = "has no endpoint at site " + string(v.Override.Site)
			}
			list = append(list, fmt.Sprintf("does not apply to service %s: it %s", in.ID, what))
			continue
		}
		for n, name := range in.Names {
			if v.name >= 0 && v.name != n {
				continue
			}
			switch w := s.overrideFor(svc, n, nil); {
			case w == nil || w == v:
			case s.overrideDecides(svc, n, v):
				list = append(list, fmt.Sprintf("applies only to one address family of %s: override %s determines the other", name, w.Key))
			default:
				list = append(list, fmt.Sprintf("does not apply to %s: override %s is more specific", name, w.Key))
			}
		}
	}
	return list
}

// answerWarnings lists endpoints in the answer that are not healthy, or for which routing selects
// the site.
func (s *State) answerWarnings(in *serviceInfo, v *override) []string {
	var list []string
	for e := range in.eps {
		ep := &in.eps[e]
		named := v.site >= 0 && ep.inSite(v.site)
		if v.site < 0 {
			named = slices.ContainsFunc(ep.Addresses, func(a netip.Addr) bool { return slices.Contains(v.Addresses, a) })
		}
		if !named {
			continue
		}
		if health, _ := s.bestHealth(ep); health != policy.Up {
			list = append(list, fmt.Sprintf("%s of service %s is %s", in.endpointName(e), in.ID, health))
		}
		if s.orders.inactiveBy(in, ep) != nil {
			list = append(list, fmt.Sprintf("%s of service %s receives no traffic: %s", in.endpointName(e), in.ID, s.inactiveReason(in, e)))
		}
		if v.site >= 0 && len(ep.at) > 1 {
			list = append(list, fmt.Sprintf("%s of service %s is shared by several sites: its DNS answer stays, and routing selects the site",
				in.endpointName(e), in.ID))
		}
	}
	return list
}

// familyWarnings lists names that lose all addresses of a family.
func (s *State) familyWarnings(svc int, v *override) []string {
	var list []string
	in := &s.ix.services[svc]
	have4, have6 := false, false
	for _, ep := range in.eps {
		v4, v6 := splitFamilies(ep.Addresses)
		have4, have6 = have4 || len(v4) > 0, have6 || len(v6) > 0
	}
	for n, name := range in.Names {
		if s.overrideFor(svc, n, nil) != v || s.svcs[svc].answers[n].Fail {
			continue
		}
		a4, a6 := addresses(s.svcs[svc].answers[n].Choices[0])
		if have4 && len(a4) == 0 {
			list = append(list, name+" will have no A records (NODATA)")
		}
		if have6 && len(a6) == 0 {
			list = append(list, name+" will have no AAAA records (NODATA)")
		}
	}
	return list
}

// drainWarnings is called on the state after the order.
func (s *State) drainWarnings(e policy.Entry) []string {
	var list []string
	off := span{kind: e.Kind, key: e.Key}
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for i := range in.eps {
			ep := &in.eps[i]
			covered, free := 0, 0
			for _, at := range ep.At {
				if off.covers(in, ep, at.Site) {
					covered++
				} else if s.orders.inactiveReason(in, ep, at.Site) == "" {
					free++
				}
			}
			if covered > 0 && free > 0 {
				list = append(list, fmt.Sprintf("%s of service %s is shared by several sites: its DNS answer stays, and routing selects the site",
					in.endpointName(i), in.ID))
			}
		}
		for n, name := range in.Names {
			if v := s.overrideFor(svc, n, nil); v != nil && v.site < 0 && s.pinsDrained(in, v, off) {
				list = append(list, fmt.Sprintf("does not apply to %s: override %s sets its address", name, v.Key))
			}
		}
	}
	return list
}

func (s *State) pinsDrained(in *serviceInfo, v *override, off span) bool {
	for _, a := range v.Addresses {
		if e := in.endpointAt(a); e >= 0 {
			for _, at := range in.eps[e].At {
				if off.covers(in, &in.eps[e], at.Site) {
					return true
				}
			}
		}
	}
	return false
}

// endpointsWaitingAfter returns the endpoints that the end of a drain or of a loss makes eligible, but
// that wait for their return. It is called on the state after the order.
func (s *State) endpointsWaitingAfter(order []policy.Entry) []policy.PreviewWait {
	if !slices.ContainsFunc(order, func(e policy.Entry) bool { return e.Deleted }) {
		return nil
	}
	var list []policy.PreviewWait
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for _, w := range s.waitingEndpoints(svc) {
			freed := func(e policy.Entry) bool {
				ended := span{kind: e.Kind, key: e.Key}
				return e.Deleted && (e.Kind == policy.KindDrain || e.Kind == policy.KindSiteLost) && ended.covers(in, &in.eps[in.epOf[w.Endpoint]], w.Site)
			}
			if slices.ContainsFunc(order, freed) {
				list = append(list, policy.PreviewWait{Service: in.ID, WaitStatus: w})
			}
		}
	}
	return list
}

// drainedMetroWarnings lists the reasons if all endpoints in the new metro of a service are out of
// service. It is called on the state after the failover.
func (s *State) drainedMetroWarnings(e policy.Entry) (list []string) {
	svc := s.ix.svcOf[policy.ServiceID(e.Key)]
	in, metro := &s.ix.services[svc], s.mainBound(s.orders, svc).metro
	for i := range in.eps {
		for _, at := range in.eps[i].at {
			if site := s.ix.sites[at.site]; site.Metro == metro {
				reason := s.orders.inactiveReason(in, &in.eps[i], site.ID)
				if reason == "" {
					return nil
				}
				list = append(list, fmt.Sprintf("service %s has no eligible endpoint in metro %s: %s", in.ID, metro, reason))
			}
		}
	}
	return list
}

func (s *State) returnWarnings(e policy.Entry) []string {
	svc, ok := s.ix.svcOf[policy.ServiceID(e.Key)]
	if !ok {
		return nil
	}
	var list []string
	for n, name := range s.ix.services[svc].Names {
		if v := s.overrideFor(svc, n, nil); v != nil {
			list = append(list, fmt.Sprintf("does not apply to %s: override %s determines its answer", name, v.Key))
		}
	}
	return list
}
