package decide

import (
	"fmt"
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
