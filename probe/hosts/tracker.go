package hosts

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
)

// tracker has the state of the endpoints that this node checks. It is not safe for concurrent use.
type tracker struct {
	node      policy.NodeID
	endpoints []*endpoint
	names     map[string]*name
	targets   map[policy.TargetID]*target
	byCheck   map[policy.TargetID]*address // by the ID of its own check
}

// target is a health check of a host. Several services can share it.
type target struct {
	Endpoint  // the first that has it
	name      *name
	addresses []*address // those of name, sorted
	reported  time.Time  // last result while there are no addresses
}

// address is the health of an address of a target.
type address struct {
	of               *target
	check            probe.Target
	state            policy.HealthState // unknown until a success, or Fall failures
	fell             bool               // it was up before it was down
	fails, successes int                // in a row
	last             policy.Observation
	fresh            bool // last is no part of a combined result yet
}

// configure sets the endpoints. It keeps the state of unchanged hosts and checks.
func (t *tracker) configure(node policy.NodeID, list []Endpoint) {
	old := *t
	*t = tracker{node: node, names: map[string]*name{}, targets: map[policy.TargetID]*target{}, byCheck: old.byCheck}
	known := map[string]*endpoint{}
	for _, e := range old.endpoints {
		known[e.Key()] = e
	}
	for _, e := range list {
		host, id := e.Target.Host, e.Target.ID
		t.names[host] = cmp.Or(t.names[host], old.names[host], newName())
		t.targets[id] = cmp.Or(t.targets[id], old.targets[id], &target{Endpoint: e, name: t.names[host]})
		t.targets[id].Target.Names = e.Target.Names // they can change while the ID stays
		kept := cmp.Or(known[e.Key()], &endpoint{})
		kept.Endpoint, kept.target = e, t.targets[id]
		t.endpoints = append(t.endpoints, kept)
	}
}

// due returns the hosts to resolve now, and the time of the next lookup; zero if there is none.
func (t *tracker) due(now time.Time) (hosts []string, next time.Time) {
	for host, n := range t.names {
		switch {
		case n.asking:
		case !now.Before(n.next()):
			n.asking, n.asked, hosts = true, now, append(hosts, host)
		case next.IsZero() || n.next().Before(next):
			next = n.next()
		}
	}
	return hosts, next
}

// checks updates the addresses of all targets from their names, and returns their health checks by target.
func (t *tracker) checks() map[policy.TargetID][]probe.Target {
	all := map[policy.TargetID][]probe.Target{}
	t.byCheck = map[policy.TargetID]*address{}
	for id, tg := range t.targets {
		var list []*address
		for _, a := range tg.name.current() {
			next := cmp.Or(tg.address(a), &address{of: tg})
			next.check = tg.Target.At(a)
			list, all[id], t.byCheck[next.check.ID] = append(list, next), append(all[id], next.check), next
		}
		tg.addresses = list
	}
	return all
}

// address returns nil unless the target checks an address.
func (tg *target) address(a netip.Addr) *address {
	if i := slices.IndexFunc(tg.addresses, func(own *address) bool { return own.check.Address == a }); i >= 0 {
		return tg.addresses[i]
	}
	return nil
}

// observe applies the result of an address. Once all addresses of its target have a new result, it
// returns the best as the result of the target. changed reports that the entry may have to change.
func (t *tracker) observe(o policy.Observation) (combined []policy.Observation, changed bool) {
	a := t.byCheck[o.Target]
	if a == nil {
		return nil, false
	}
	changed = a.count(o)
	if slices.ContainsFunc(a.of.addresses, func(other *address) bool { return !other.fresh }) {
		return nil, changed
	}
	// A timeout may be due to packet loss, so it counts before a refusal.
	order := []policy.Outcome{policy.Success, policy.Timeout, policy.Refused, policy.Unable}
	best := o
	for _, other := range a.of.addresses {
		other.fresh = false
		if slices.Index(order, other.last.Outcome) < slices.Index(order, best.Outcome) {
			best = other.last
		}
	}
	best.Target, best.At = a.of.Target.ID, o.At
	return []policy.Observation{best}, changed
}

// count applies a result, and reports whether the state has changed.
func (a *address) count(o policy.Observation) bool {
	before := a.state
	a.last, a.fresh = o, true
	switch o.Outcome {
	case policy.Unable:
	case policy.Success:
		a.fails, a.successes = 0, a.successes+1
		if !a.fell || a.successes >= a.of.Rise {
			a.state = policy.Up
		}
	default:
		a.fails, a.successes = a.fails+1, 0
		if a.fails >= a.of.Fall {
			a.state, a.fell = policy.Down, a.fell || a.state == policy.Up
		}
	}
	return a.state != before
}

// withoutAddresses returns a failure for each target whose host has no address, once in its interval.
func (t *tracker) withoutAddresses(now time.Time) (list []policy.Observation) {
	for _, id := range slices.Sorted(maps.Keys(t.targets)) {
		tg := t.targets[id]
		if len(tg.addresses) > 0 || !tg.name.answered || now.Sub(tg.reported) < tg.Target.Interval {
			continue
		}
		tg.reported = now
		list = append(list, policy.Observation{Target: id, At: now, Outcome: policy.Refused, Reason: tg.name.problem(tg.Target.Host)})
	}
	return list
}

// problem returns the reason why a host has no address.
func (n *name) problem(host string) string {
	switch {
	case n.err != nil:
		return fmt.Sprintf("%s can't be resolved: %v", host, n.err)
	case len(n.ignored) > 0:
		return fmt.Sprintf("%s has no usable address, only %s", host, addressList(n.ignored))
	}
	return host + " has no address in DNS"
}
