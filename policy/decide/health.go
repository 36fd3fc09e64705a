package decide

import (
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// health has the checks of this node, the votes of all nodes, and the health and the quorum that
// result from them. Its methods can't read orders, moves or answers. Methods of step change it,
// because each change has effects on services, the log and the vote of this node.
type health struct {
	ix *index

	// Health checks of this node.
	targets       []target
	paths         []path           // packet loss, by site
	probed        []bool           // this node checks the target; by target
	checks        checkCounts      // tell whether this node is isolated
	failing       map[int]struct{} // targets whose last result is a failure
	lastFailure   time.Time        // latest start of a series of failures
	isolatedSince time.Time        // zero if this node is not isolated

	// Votes of all nodes.
	peers       []peer // by node, including this node
	targetLists targetLists
	voteExpiry  time.Time // no vote expires earlier

	// Results of the votes. Only the voting sites depend on orders: a lost site does not vote.
	targetHealth      []combinedHealth // by target
	requirementHealth []combinedHealth // by requirement
	votingSites       []bool           // by site; nil before the first count
	votingSiteCount   int
	quorum            bool // this node reaches more than half of the voting sites, including its own
}

// healthAt returns the health of an endpoint at one of its sites, by its checks and its routes.
func (s *State) healthAt(at endpointAtSite) (policy.HealthState, time.Time) {
	var h combinedHealth
	h.state, h.since = s.checkedHealth(at)
	if at.unresolved {
		h.require(policy.Unknown, time.Time{})
	}
	for _, k := range at.routes {
		if route := s.routes.health[k]; h.state != policy.Down {
			h.require(route.state, route.since)
		}
	}
	return h.state, h.since
}

// checkedHealth returns the health of an endpoint at one of its sites, without its routes. It is down
// if the site, the member of its database or any of its targets is down, and up if all of them are up.
// With AnyUp, the best target of each family counts.
func (s *State) checkedHealth(at endpointAtSite) (policy.HealthState, time.Time) {
	if at.families != nil {
		var h combinedHealth
		h.state, h.since = s.checkedHealth(at.over(policy.IPv4))
		h.require(s.checkedHealth(at.over(policy.IPv6)))
		return h.state, h.since
	}
	h := s.siteHealth(at.site)
	member, since, _ := s.memberHealth(at)
	h.require(member, since)
	if h.state == policy.Down {
		return policy.Down, h.since
	}
	if at.anyUp {
		best, changed := s.bestTargetHealth(at.targets)
		if worse(h.state, best) != h.state {
			return best, changed
		}
		return h.state, later(h.since, changed)
	}
	for _, i := range at.targets {
		if i < 0 {
			h.state = worse(h.state, policy.Unknown)
			continue
		}
		h.require(s.targetHealth[i].state, s.targetHealth[i].since)
	}
	return h.state, h.since
}

// require adds the health of a part that must be up. The worst state counts, with the latest time
// at which a part entered it.
func (h *combinedHealth) require(state policy.HealthState, since time.Time) {
	if state == h.state {
		h.since = later(h.since, since)
	} else if worse(h.state, state) == state {
		h.state, h.since = state, since
	}
}

// bestTargetHealth returns the health of the best of several targets.
func (h *health) bestTargetHealth(targets []int) (policy.HealthState, time.Time) {
	best, since := policy.Down, time.Time{}
	for _, i := range targets {
		v := combinedHealth{}
		if i >= 0 {
			v = h.targetHealth[i]
		}
		switch {
		case v.state == best:
			since = later(since, v.since)
		case worse(best, v.state) == best:
			best, since = v.state, v.since
		}
	}
	return best, since
}

// worse returns the worse of two states: down, then unknown, then up.
func worse(a, b policy.HealthState) policy.HealthState {
	rank := [...]int{policy.Unknown: 1, policy.Up: 2, policy.Down: 0}
	if rank[b] < rank[a] {
		return b
	}
	return a
}

// siteHealth returns the health of a site by its requirements. It is down if any is down and up if
// all are up. If none of its nodes checks a requirement, it is up but not known: then only the checks
// of its endpoints count.
func (h *health) siteHealth(site int) combinedHealth {
	combined := combinedHealth{state: policy.Up}
	for _, k := range h.ix.siteRequirements[site] {
		if v := &h.requirementHealth[k]; v.known {
			combined.known = true
			combined.require(v.state, v.since)
		}
	}
	return combined
}

// applyResults applies the results of this node's checks. It first determines whether any check
// succeeds, because results of an isolated node count differently.
func (st *step) applyResults(list []policy.Observation) {
	for _, o := range list {
		if i, ok := st.ix.targetOf[o.Target]; ok && st.probed[i] {
			st.countOutcome(i, o)
		}
	}
	if st.checks.succeeding > 0 {
		st.setIsolated(false)
	}
	for _, o := range list {
		if i, ok := st.ix.targetOf[o.Target]; ok && st.probed[i] { // otherwise the target is no longer configured or assigned to this node
			st.applyResult(i, o)
		}
	}
	st.checkIsolation()
}

// countOutcome updates the counts that tell whether this node is isolated.
func (st *step) countOutcome(i int, o policy.Observation) {
	tg, cfg := &st.targets[i], st.ix.targets[i]
	st.checks.add(tg, cfg, -1)
	if o.Outcome == policy.Unable {
		tg.countUnable(o.Reason, cfg)
	} else {
		tg.checked, tg.lastOutcome, tg.unable, tg.unableReason = true, o.Outcome, 0, ""
	}
	st.checks.add(tg, cfg, 1)
}

// checkCounts counts the targets that this node checks. They tell whether it is isolated.
type checkCounts struct {
	total      int // all of them
	unable     int // those that this host can't check
	pending    int // the others without a result
	succeeding int // those whose last result is a success
}

// add adds a target n times; n is 1 or -1.
func (c *checkCounts) add(tg *target, cfg policy.Target, n int) {
	c.total += n
	switch {
	case tg.isUncheckable(cfg):
		c.unable += n
	case !tg.checked:
		c.pending += n
	case tg.lastOutcome == policy.Success:
		c.succeeding += n
	}
}

func (st *step) applyResult(i int, o policy.Observation) {
	tg, cfg := &st.targets[i], st.ix.targets[i]
	if o.Outcome == policy.Unable {
		return
	}
	if o.At.IsZero() || o.At.After(st.now) {
		o.At = st.now
	}
	before, wasChanging := tg.state, tg.isChanging()
	fall := 0
	if site, ok := st.ix.siteOf[cfg.Site]; ok {
		if o.Outcome == policy.Success {
			st.paths[site].addSuccess(tg.timeouts)
		} else {
			fall = st.paths[site].fall()
		}
	}
	tg.countResult(o, cfg, fall, st.checks.succeeding == 0)
	if !st.isolatedSince.IsZero() && st.checks.succeeding == 0 { // results of an isolated node are no evidence
		tg.fails, tg.refusals, tg.timeouts = 0, 0, 0
	}
	st.trackFailing(i)
	st.updateOwnVote(i)
	if tg.state != before {
		st.recordHealth(i, before)
	} else if tg.isChanging() != wasChanging {
		st.touch(st.ix.byTarget[i]...)
	}
}

// trackFailing updates the set of failing targets.
func (st *step) trackFailing(i int) {
	if at := st.targets[i].failingSince; at.IsZero() {
		delete(st.failing, i)
	} else if _, ok := st.failing[i]; !ok {
		st.failing[i] = struct{}{}
		st.lastFailure = later(st.lastFailure, at)
	}
}

// updateOwnVote updates this node's vote on target i.
func (st *step) updateOwnVote(i int) {
	if st.ix.self < 0 {
		return
	}
	own := &st.peers[st.ix.self]
	if v := st.targets[i].vote(); v != own.states.raw(i) {
		own.states.set(i, v)
		st.voteChanged = true
		st.recount(i, false)
	}
}

// vote returns the state of a target for this node's vote.
func (t *target) vote() policy.HealthState {
	if t.state == policy.Unknown && !t.lastResult.IsZero() {
		return unsure
	}
	return t.state
}

func (st *step) storeHealth(i int) {
	tg := &st.targets[i]
	st.fx.Health = append(st.fx.Health, policy.HealthEntry{
		Target: st.ix.targets[i].ID, State: tg.state, Since: tg.since, LastResult: tg.lastResult, Reason: tg.reason,
	})
}

func (st *step) recordHealth(i int, before policy.HealthState) {
	tg := &st.targets[i]
	st.storeHealth(i)
	st.touch(st.ix.byTarget[i]...)
	if !st.ix.singleVoter {
		st.logChange("vote", st.ix.targets[i].Label, before.String(), tg.state.String(), tg.reason)
	}
}

// checkIsolation detects whether this node is isolated: all checks fail that its host can make. The
// first success ends the isolation. While results are still missing after a start or a reload, it
// changes nothing.
func (st *step) checkIsolation() {
	switch {
	case st.checks.total == 0, st.checks.succeeding > 0:
		st.endIsolation()
	case st.checks.pending == 0 && st.checks.unable < st.checks.total && st.isolatedSince.IsZero():
		st.startIsolation()
	}
}

func (st *step) endIsolation() {
	if st.isolatedSince.IsZero() {
		return
	}
	why := "a check succeeds"
	if st.checks.succeeding == 0 {
		why = "it has no checks any more"
	}
	st.isolatedSince = time.Time{}
	st.setIsolated(false)
	st.logChange("node", string(st.ix.cfg.Self), "isolated", "not isolated", why)
}

func (st *step) startIsolation() {
	st.isolatedSince = st.now
	st.logChange("node", string(st.ix.cfg.Self), "not isolated", "isolated", st.isolationReason())
	for i := range st.targets {
		st.targets[i].resetState(st.now)
	}
	st.setIsolated(true)
	st.touchAll()
}

// isolationReason names a failed check. An isolated node logs no other result, because it marks no
// target down.
func (h *health) isolationReason() string {
	const all = "all of its checks fail"
	for i, tg := range h.targets {
		if h.probed[i] && tg.checked {
			return all + ", such as " + h.ix.targets[i].Label + words.Prefix(": ", tg.reason)
		}
	}
	return all
}

// setIsolated sets whether this node's votes count.
func (st *step) setIsolated(is bool) {
	if st.ix.self < 0 || st.peers[st.ix.self].vote.Isolated == is {
		return
	}
	own := &st.peers[st.ix.self]
	own.vote.Isolated, st.peersChanged, st.voteChanged = is, true, true
	own.isolatedSince = time.Time{}
	if is {
		own.isolatedSince = st.now
		st.resetOwnVote()
	}
	st.recountAll()
}

// loadHealth restores the health states from disk, unless they are too old.
func (h *health) loadHealth(stored Stored, now time.Time) {
	keep := h.rejoinAfter()
	for _, combined := range stored.Health {
		i, ok := h.ix.targetOf[combined.Target]
		neverChecked := combined.State == policy.Unknown && combined.LastResult.IsZero()
		if !ok || !h.probed[i] || neverChecked {
			continue
		}
		last := later(combined.LastResult, stored.LastServed)
		if age := now.Sub(last); age >= 0 && age <= keep {
			h.targets[i] = restoreTarget(combined)
		}
	}
	h.resetOwnVote()
}

// resetOwnVote sets this node's vote to the state of its targets.
func (h *health) resetOwnVote() {
	if h.ix.self < 0 {
		return
	}
	for i := range h.targets {
		h.peers[h.ix.self].states.set(i, h.targets[i].vote())
	}
}
