package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// compareAnswers returns the answers before (s) and after an order, for the names in its scope and
// all others that change.
func (s *State) compareAnswers(after *State, order []policy.Entry) []policy.PreviewName {
	var scopes []policy.Scope
	for _, e := range order {
		scopes = append(scopes, orderKinds[e.Kind].scope(e))
	}
	var list []policy.PreviewName
	for svc := range s.ix.services {
		in := &s.ix.services[svc]
		for n, name := range in.Names {
			changed := s.svcs[svc].digests[n] != after.svcs[svc].digests[n]
			if changed || slices.ContainsFunc(scopes, func(scope policy.Scope) bool { return in.nameIn(name, scope) }) {
				list = append(list, s.compareName(after, name))
			}
		}
	}
	return append(list, s.comparePlain(after, scopes)...)
}

// nameIn reports whether a scope has a name of the service, or any of its endpoints.
func (in *serviceInfo) nameIn(name string, scope policy.Scope) bool {
	if scope.Type == policy.ScopeService {
		return scope.Service == in.ID
	}
	covered := func(ep endpointInfo) bool { return in.endpointIn(&ep, scope) }
	return scope.Type == policy.ScopeAll || scope.Name == name || slices.ContainsFunc(in.eps, covered)
}

// compareName returns the answer of a name before (s) and after a change. If both read the same, it
// adds the settings that differ.
func (s *State) compareName(after *State, name string) policy.PreviewName {
	p := policy.PreviewName{Name: name, Before: "not steered", After: "not steered", Changed: true}
	was, had := s.ix.nameOf[name]
	is, has := after.ix.nameOf[name]
	var a, b *policy.Answer
	if had {
		a = s.svcs[was.svc].answers[was.name]
		p.Service, p.Before = s.ix.services[was.svc].ID, s.answerText(a)
		p.BeforeByHost = s.answerTextByHost(a)
	}
	if has {
		b = after.svcs[is.svc].answers[is.name]
		p.Service, p.After = after.ix.services[is.svc].ID, after.answerText(b)
		p.AfterByHost = after.answerTextByHost(b)
	}
	if had && has {
		p.Changed = s.svcs[was.svc].digests[was.name] != after.svcs[is.svc].digests[is.name]
	}
	if !had || !has || p.Before != p.After {
		return p
	}
	add := func(format string, before, then any) {
		if a, b := fmt.Sprintf(format, before), fmt.Sprintf(format, then); a != b {
			p.Before, p.After = p.Before+", "+a, p.After+", "+b
		}
	}
	add("service %s", a.Service, b.Service)
	add("TTL %d s", s.svcs[was.svc].ttls[was.name], after.svcs[is.svc].ttls[is.name])
	add("pick_by %s", a.PickBy, b.PickBy)
	if x, y := weights(a.Choices[0]), weights(b.Choices[0]); len(x) > 1 && len(y) > 1 {
		add("weights %s", weightText(x), weightText(y))
	}
	return p
}

// weightText returns the weights of an answer's members, such as "2:1".
func weightText(members []policy.WeightStatus) string {
	return strings.Join(words.Each(members, func(w policy.WeightStatus) string { return fmt.Sprint(w.Weight) }), ":")
}

// ConfigPreview is the effect of a reload.
type ConfigPreview struct {
	Names    []policy.PreviewName
	Warnings []string
}

// PreviewConfig is the dry run of a reload. It returns the names whose answers change, appear or
// disappear, and a warning for each order that loses its object and each VIP that may lack a route.
func (s *State) PreviewConfig(cfg *policy.Config, now time.Time) ConfigPreview {
	base := s.fork()
	Step(base, Tick{}, now)
	after := base.fork()
	Step(after, Reconfigured{cfg}, now)
	var list []policy.PreviewName
	for _, name := range slices.Compact(slices.Sorted(slices.Values(append(base.names(), after.names()...)))) {
		if p := base.compareName(after, name); p.Changed {
			list = append(list, p)
		}
	}
	return ConfigPreview{Names: list, Warnings: slices.Concat(base.strayWarnings(after), base.vipChangeWarnings(after))}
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
				return e.Deleted && in.eps[in.epOf[w.Endpoint]].coveredBy(offScope(e), in.ID, w.Site)
			}
			if slices.ContainsFunc(order, freed) {
				list = append(list, policy.PreviewWait{Service: in.ID, WaitStatus: w})
			}
		}
	}
	return list
}
