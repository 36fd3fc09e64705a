package decide

import (
	"cmp"
	"hash/fnv"
	"slices"

	"github.com/scloudstack/pharos/policy"
)

// assignTargets determines the targets that this node checks: the requirements of its site and its
// share of the endpoints. Rendezvous hashing assigns each target to some of the site's working
// nodes. All nodes find the same assignment, and a failed node affects only its own targets.
func (st *step) assignTargets(anew bool) {
	own := st.ix.ownSite()
	if own < 0 || !st.ix.nodes[st.ix.self].Probes {
		st.setProbed(make([]bool, len(st.targets)), anew)
		return
	}
	var rivals []policy.NodeID
	for _, n := range st.ix.voters[own] {
		if p := &st.peers[n]; n != st.ix.self && p.reachable && !p.vote.Isolated {
			rivals = append(rivals, st.ix.nodes[n].ID)
		}
	}
	observers := cmp.Or(st.ix.cfg.Observers, defaultObservers)
	here := make([]bool, len(st.targets))
	for i := range here {
		here[i] = st.ix.checksEndpoint[i] && isObserver(st.ix.cfg.Self, rivals, st.ix.targets[i], observers) ||
			slices.ContainsFunc(st.ix.targetRequirements[i], func(k int) bool { return st.ix.requirements[k].site == own })
	}
	st.setProbed(here, anew)
}

// isObserver reports whether a node is among the first observers of a target. They depend on its
// address, so that a changed check stays on the nodes that have its results.
func isObserver(self policy.NodeID, rivals []policy.NodeID, t policy.Target, most int) bool {
	if len(rivals) < most {
		return true
	}
	id := cmp.Or(t.Address, string(t.ID))
	mine, above := observerHash(self, id), 0
	for _, r := range rivals {
		if c := observerHash(r, id); c > mine || c == mine && r < self {
			above++
		}
	}
	return above < most
}

func observerHash(n policy.NodeID, id string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id)) // never returns an error
	_, _ = h.Write([]byte{0})
	_, _ = h.Write([]byte(n))
	// FNV alone gives similar values to names that differ only in the last character.
	v := h.Sum64()
	v ^= v >> 33
	v *= 0xff51afd7ed558ccd
	v ^= v >> 33
	return v
}

// setProbed sets the targets that this node checks. It forgets the state of targets that it no
// longer checks. A new target starts from the combined health, so that it is not marked down
// earlier than on the previous node.
func (st *step) setProbed(here []bool, anew bool) {
	if !anew && slices.Equal(here, st.probed) {
		return
	}
	for i := range here {
		if here[i] == st.probed[i] {
			continue
		}
		tg := &st.targets[i]
		if here[i] {
			switch st.targetHealth[i].state {
			case policy.Up:
				tg.recovery = needsFall
			case policy.Down:
				tg.recovery = needsRise
			}
			continue
		}
		*tg = target{}
		st.trackFailing(i)
		st.fx.Health = append(st.fx.Health, policy.HealthEntry{Target: st.ix.targets[i].ID})
		st.updateOwnVote(i)
	}
	st.probed, st.checks = here, checkCounts{}
	st.fx.Probe = []policy.TargetID{}
	for i, is := range here {
		if !is {
			continue
		}
		st.checks.add(&st.targets[i], st.ix.targets[i], 1)
		st.fx.Probe = append(st.fx.Probe, st.ix.targets[i].ID)
	}
}
