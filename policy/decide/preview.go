package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// compareAnswers returns the answers before (s) and after an order, for the names in its scope and
// all others that change.
func (s *State) compareAnswers(after *State, order []policy.Entry) []policy.PreviewName {
	var list []policy.PreviewName
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for n, name := range in.Names {
			changed := s.svcs[svc].digests[n] != after.svcs[svc].digests[n]
			inScope := func(e policy.Entry) bool { return orderKinds[e.Kind].inScope(e, in, name) }
			if !changed && !slices.ContainsFunc(order, inScope) {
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
				return e.Deleted && offScope(e).Covers(in.ID, w.Site, in.eps[in.epOf[w.Endpoint]].Addresses)
			}
			if slices.ContainsFunc(order, freed) {
				list = append(list, policy.PreviewWait{Service: in.ID, WaitStatus: w})
			}
		}
	}
	return list
}
