package decide

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// combinedHealth is the health of a target or a requirement that results from the votes.
type combinedHealth struct {
	state policy.HealthState
	since time.Time
	known bool // for a requirement: the site's nodes check it
}

// tally counts the votes of a site's nodes.
type tally struct{ up, down, unsure int }

// majority returns the vote of the majority of the nodes with a result, or Unknown for a tie.
func (c tally) majority() policy.HealthState {
	switch {
	case c.up > c.down:
		return policy.Up
	case c.down > c.up:
		return policy.Down
	}
	return policy.Unknown
}

func (c *tally) add(v policy.HealthState) {
	switch v {
	case policy.Up:
		c.up++
	case policy.Down:
		c.down++
	case unsure:
		c.unsure++
	}
}

// effectiveVote returns node n's vote on target i, or Unknown if it does not count. While the
// target fails on this node, a down vote that arrived before the first failure does not count. It
// may predate a link failure that also separates this node from the voter.
func (h *health) effectiveVote(n, i int) policy.HealthState {
	p := &h.peers[n]
	if !p.reachable || p.vote.Isolated {
		return policy.Unknown
	}
	v := p.states.raw(i)
	if n == h.ix.self {
		return v
	}
	if failed := h.targets[i].failingSince; v == policy.Down && !failed.IsZero() && p.lastVoteAt.Before(failed) {
		return policy.Unknown
	}
	return v
}

// siteVotes counts the votes of a site's nodes on target i.
func (h *health) siteVotes(site, i int) tally {
	var c tally
	for _, n := range h.ix.voters[site] {
		c.add(h.effectiveVote(n, i))
	}
	return c
}

// quorumHealth returns the health of target i for more than half of the voting sites, or Unknown if
// there is no such majority.
func (h *health) quorumHealth(i int) policy.HealthState {
	up, down := 0, 0
	for site, voting := range h.votingSites {
		if !voting {
			continue
		}
		switch h.siteVotes(site, i).majority() {
		case policy.Up:
			up++
		case policy.Down:
			down++
		}
	}
	switch {
	case up >= h.quorumSize():
		return policy.Up
	case down >= h.quorumSize():
		return policy.Down
	}
	return policy.Unknown
}

// requirementVote returns the health of a requirement by the votes of the site's own nodes. It
// reports false if none of them checks it.
func (h *health) requirementVote(k int) (policy.HealthState, bool) {
	n := h.ix.requirements[k]
	c := h.siteVotes(n.site, n.target)
	if n.site == h.ix.ownSite() && !h.isolatedSince.IsZero() && h.peers[h.ix.self].states.raw(n.target) == unsure {
		c.unsure++ // it checks the requirement, but is isolated
	}
	return c.majority(), c.up+c.down+c.unsure > 0
}

// recount updates the combined health of target i and touches the services that depend on it. If
// quiet is set, it does not log changes.
func (st *step) recount(i int, quiet bool) {
	if st.votingSites == nil { // the voting sites are not known yet
		return
	}
	if st.ix.checksEndpoint[i] {
		if state := st.quorumHealth(i); state != st.targetHealth[i].state {
			before := st.targetHealth[i].state
			st.targetHealth[i] = combinedHealth{state: state, since: st.healthSince(i, state, st.targetHealth[i]), known: true}
			st.touch(st.ix.byTarget[i]...)
			st.vipsChanged = true
			if !quiet {
				st.logChange("target", st.ix.targets[i].Label, before.String(), state.String(), st.voteSummary(i))
			}
		}
	}
	for _, k := range st.ix.targetRequirements[i] {
		was := st.requirementHealth[k]
		state, known := st.requirementVote(k)
		if state == was.state && known == was.known {
			continue
		}
		if state != was.state {
			st.requirementHealth[k].since = st.healthSince(i, state, was)
		}
		st.requirementHealth[k].state, st.requirementHealth[k].known = state, known
		st.touch(st.ix.byTarget[i]...)
		st.vipsChanged = true
		loggedByCheck := st.ix.singleVoter && st.ix.checksEndpoint[i]
		if !quiet && state != was.state && !loggedByCheck {
			label := st.ix.targets[i].Label
			if !st.ix.singleVoter {
				label += " of site " + string(st.ix.sites[st.ix.requirements[k].site].ID)
			}
			st.logChange("target", label, was.state.String(), state.String(), st.voteSummary(i))
		}
	}
}

// healthSince returns the start of a new combined health. A restarted node keeps the time on its
// disk for a target that is still down. For a target that is up, the time is now on all nodes,
// because holds start then.
func (s *State) healthSince(i int, state policy.HealthState, before combinedHealth) time.Time {
	own := &s.targets[i]
	kept := state == policy.Down && before.since.IsZero() && own.since.Before(s.started)
	if own.state == state && (s.ix.singleVoter || kept) {
		return own.since
	}
	return s.now
}

// recountAll updates the health of all targets after the voting sites or nodes changed.
func (st *step) recountAll() {
	for i := range st.targets {
		st.recount(i, true)
	}
}

// recountChanged updates the health of the targets on which two votes differ.
func (st *step) recountChanged(a, b States) {
	for at := range max(len(a), len(b)) {
		var x, y byte
		if at < len(a) {
			x = a[at]
		}
		if at < len(b) {
			y = b[at]
		}
		if x == y {
			continue
		}
		for place := 4 * at; place < min(4*at+4, len(st.targets)); place++ {
			if a.raw(place) != b.raw(place) {
				st.recount(place, false)
			}
		}
	}
}

// recountVoted updates the health of all targets on which any of the votes has a state.
func (st *step) recountVoted(lists ...States) {
	for i := range st.targets {
		for _, states := range lists {
			if states.raw(i) != policy.Unknown {
				st.recount(i, true)
				break
			}
		}
	}
}

// recountFailing updates the health of the targets that fail on this node and are down in a new
// vote of p, which may now count.
func (st *step) recountFailing(p *peer) {
	for _, i := range slices.Sorted(maps.Keys(st.failing)) { // sorted, so that a step has the same result when it is replayed
		if p.states.raw(i) == policy.Down {
			st.recount(i, false)
		}
	}
}

// voteSummary lists the sites that vote a target down or up. A node without peers returns the
// reason of its last check.
func (h *health) voteSummary(i int) string {
	if h.ix.singleVoter {
		return h.targets[i].reason
	}
	var up, down []string
	for site := range h.ix.sites {
		switch name := string(h.ix.sites[site].ID); h.siteVotes(site, i).majority() {
		case policy.Up:
			up = append(up, name)
		case policy.Down:
			down = append(down, name)
		}
	}
	var parts []string
	if len(down) > 0 {
		parts = append(parts, "down for "+strings.Join(down, ", "))
	}
	if len(up) > 0 {
		parts = append(parts, "up for "+strings.Join(up, ", "))
	}
	if len(parts) == 0 {
		return "no site says anything"
	}
	return strings.Join(parts, "; ")
}

// targetReason returns the reason why a target is down: from this node's check if that has a
// reason, otherwise from a peer.
func (h *health) targetReason(i int) string {
	if t := &h.targets[i]; t.reason != "" && (t.state == policy.Down || h.ix.singleVoter) {
		return t.reason
	}
	if reason := h.peerReason(i); reason != "" {
		return reason
	}
	return h.voteSummary(i)
}

// peerReason returns the reason of a reachable node that votes a target down, or "".
func (h *health) peerReason(i int) string {
	id := h.ix.targets[i].ID
	for n := range h.peers {
		p := &h.peers[n]
		if n == h.ix.self || !p.reachable || p.states.At(i) != policy.Down {
			continue
		}
		for _, r := range p.reasons {
			if r.Target == id && r.State == policy.Down && r.Text != "" {
				return r.Text + ", says " + string(h.ix.nodes[n].ID)
			}
		}
	}
	return ""
}
