package decide

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// evaluateService updates the moves, answers and alarms of a service, and the next time at which
// it must be evaluated again.
func (st *step) evaluateService(svc int) {
	sv := &st.svcs[svc]
	sv.status = nil
	b := st.mainBound(st.orders, svc)
	main := sv.main
	if main.move != nil && main.move.Epoch != b.stamp { // from an earlier epoch
		main = chain{move: st.moves[chainKey(st.ix.services[svc].ID, b.stamp, policy.Stamp{})]}
		st.logFollowedMove(svc, b, chain{}, main)
	}
	main, views := st.advanceChain(svc, b, main)
	sv.main = main
	d := st.resolveAnswer(svc, b, main, views)
	d.pending = st.pendingInBound(svc, d)
	st.serviceDue[svc] = st.chainDue(svc, main, views)
	inside := map[*override]decision{}
	chains := map[policy.Stamp]chain{}
	decide := func(v *override) decision {
		if v == nil {
			return d
		}
		in, ok := inside[v]
		if !ok {
			in = st.evaluateSiteOverride(svc, v, chains)
			inside[v] = in
		}
		return in
	}
	mainChoices := st.answerChoices(&st.ix.services[svc], d)
	failedOver := false
	for n := range sv.answers {
		ofName := st.decisionOf(svc, n, st.overrideFor(svc, n, nil), decide)
		a, full := st.buildAnswer(svc, n, ofName, mainChoices)
		st.setAnswer(sv, n, a, full)
		failedOver = st.trackFailover(sv, n, ofName) || failedOver
	}
	if failedOver {
		sv.failovers++
	}
	for _, stamp := range slices.SortedFunc(maps.Keys(sv.inOverride), policy.Stamp.Compare) {
		if _, ok := chains[stamp]; ok {
			continue
		}
		m := st.moves[chainKey(st.ix.services[svc].ID, policy.Stamp{}, stamp)]
		switch {
		case m == nil:
		case st.overrideEnded(m.OverrideKey, stamp):
			st.dropEntry(policy.EntryKey{Kind: policy.KindMove, Key: moveKey(m)})
		default: // the override is suspended or has not arrived yet
			chains[stamp] = chain{move: m}
		}
	}
	sv.inOverride = chains
}

// decisionOf returns the decision for a name under override v; nil if there is none. The function
// decide returns the decision within the site of an override or, for nil, within the active metro.
func (s *State) decisionOf(svc, n int, v *override, decide func(*override) decision) decision {
	if v == nil || v.site >= 0 {
		return decide(v)
	}
	d := decision{override: v, chain: s.svcs[svc].main, rule: "pin", steer: s.ix.services[svc].Steer}
	if v.KeepOther {
		without := s.decisionOf(svc, n, s.overrideFor(svc, n, v), decide)
		d.otherFamily = &without
	}
	return d
}

// evaluateSiteOverride evaluates a service within the site of an override.
func (st *step) evaluateSiteOverride(svc int, v *override, chains map[policy.Stamp]chain) decision {
	b := bound{override: v}
	c, views := st.advanceChain(svc, b, st.svcs[svc].inOverride[v.Stamp])
	if c.move != nil {
		chains[v.Stamp] = c
	}
	d := st.resolveAnswer(svc, b, c, views)
	d.pending = st.pendingInBound(svc, d)
	st.serviceDue[svc] = sooner(st.serviceDue[svc], st.chainDue(svc, c, views))
	return d
}

// chainDue returns the next time at which a hold or a step of a ramp ends, a copy gets too old, missing
// votes are no longer awaited, or this node must store a move.
func (st *step) chainDue(svc int, c chain, views []endpointView) time.Time {
	in := &st.ix.services[svc]
	due := c.writeAt
	for e := range views {
		for _, at := range in.eps[e].at {
			for _, i := range at.targets {
				if i >= 0 && st.awaitingVotes(i).After(st.now) {
					due = sooner(due, st.awaitingVotes(i))
				}
			}
		}
		v := &views[e]
		due = sooner(due, v.expires)
		if v.awaitsReturn() && v.until.After(st.now) {
			due = sooner(due, nextTTLChange(in, v.until, st.now))
		}
		m := c.history(in.eps[e].ID)
		if v.until.After(st.now) && v.failedReturns > 0 { // the hold gets shorter once they are forgotten
			if at := later(m.Left, m.Returned).Add(failureMemory); at.After(st.now) && at.Before(v.until) {
				due = sooner(due, at)
			}
		}
		if m.Ramp && v.inSet {
			due = sooner(due, st.nextRampStep(in, m))
		}
	}
	return due
}

func (st *step) setAnswer(sv *service, n int, a *policy.Answer, full uint32) {
	if old := sv.answers[n]; old != nil {
		same := equalAnswers(old, a)
		if same && sv.ttls[n] == full {
			return
		}
		st.answersDigest = xor(st.answersDigest, sv.digests[n])
		if same {
			a = old
		} else if !old.Fail && !slices.EqualFunc(old.Choices, a.Choices, sameAddresses) { // a node that has waited for peers has missed the change
			sv.changed[n] = st.now
		}
	}
	if st.rev != nil { // a service can be evaluated twice in one step, and return to its first answer
		if old := st.rev.Answers[a.Name]; old != nil && equalAnswers(old, a) {
			a = old
		}
	}
	sv.answers[n], sv.ttls[n], sv.digests[n] = a, full, digestAnswer(a, full)
	st.answersDigest = xor(st.answersDigest, sv.digests[n])
	st.changedNames = append(st.changedNames, a.Name)
}

// pendingInBound returns the earliest change of a decision that is likely soon.
func (s *State) pendingInBound(svc int, d decision) change {
	var first change
	in := &s.ix.services[svc]
	if run := s.orders.runs[in.ID]; run != "" {
		return change{why: "run " + run + " moves the service"}
	}
	if d.chain.move == nil {
		return first
	}
	for e := range d.views {
		c := change{why: s.pendingEndpoint(in, e, d)}
		if v := &d.views[e]; c.why == "" && v.awaitsReturn() && in.isPreferred(e, d.views) {
			c = change{in.endpointName(e) + " returns after a " + v.why, v.until}
		}
		if c.why != "" && (first.why == "" || c.at.Before(first.at)) {
			first = c
		}
	}
	return first
}

// awaitsReturn reports whether the endpoint returns to the answer at a known time.
func (v *endpointView) awaitsReturn() bool {
	return v.eligible && !v.inSet && v.preferred && !v.until.IsZero()
}

// pendingEndpoint returns the reason why an endpoint can change a decision at any moment, or "". An
// endpoint in the answer may fail or has a ramp. Another endpoint may recover, or its drain ends.
func (s *State) pendingEndpoint(in *serviceInfo, e int, d decision) string {
	v := &d.views[e]
	switch {
	case !v.eligible:
		if key := s.orders.endingDrains[drainedEndpoint{in.ID, e, d.bound.override}]; key != "" && in.isPreferred(e, d.views) {
			return "drain " + key + " ends soon"
		}
		return ""
	case v.inSet && s.rampPercent(in, d.chain.history(in.eps[e].ID)) < 100:
		return in.endpointName(e) + " returns with a ramp"
	case v.inSet && v.health != policy.Down && !d.chain.move.NoneUp:
		return s.countingCheck(in, e, func(i int) bool {
			t := &s.targets[i]
			return t.fails > 0 && t.state != policy.Down || s.awaitingVotes(i).After(s.now)
		})
	case v.awaitsReturn(), !v.inSet && !in.isPreferred(e, d.views):
		return ""
	}
	return s.countingCheck(in, e, func(i int) bool { return s.targets[i].successes > 0 })
}

// nextTTLChange returns the time of the next TTL before a return: it falls with each second, from the
// full TTL on.
func nextTTLChange(in *serviceInfo, until, now time.Time) time.Time {
	left := min(until.Sub(now), in.TTL).Truncate(time.Second)
	if left <= in.TTLFloor {
		return until
	}
	return until.Add(time.Millisecond - left)
}

// awaitingVotes returns until when this node expects further votes on a target that is down only by
// its own checks; zero if it expects none.
func (s *State) awaitingVotes(i int) time.Time {
	t := &s.targets[i]
	if s.ix.singleVoter || t.state != policy.Down || s.targetHealth[i].state == policy.Down || !s.ix.checksEndpoint[i] {
		return time.Time{}
	}
	return t.since.Add(s.siteLossWindow())
}

// countingCheck describes the first check of an endpoint or its site that f selects, or returns "".
func (s *State) countingCheck(in *serviceInfo, e int, f func(i int) bool) string {
	say := func(i int) string { return fmt.Sprintf("%s is %s", s.ix.targets[i].Label, s.targetDetail(i)) }
	for _, at := range in.eps[e].at {
		for _, i := range at.targets {
			if i >= 0 && f(i) {
				return say(i)
			}
		}
		for _, k := range s.ix.siteRequirements[at.site] {
			if i := s.ix.requirements[k].target; f(i) {
				return say(i)
			}
		}
	}
	return ""
}

// targetDetail describes the state of a target by this node's checks, or by the votes if this node
// does not check it.
func (s *State) targetDetail(i int) string {
	switch {
	case !s.probed[i] && s.ix.singleVoter:
		return "not probed by this node, nor by another"
	case !s.probed[i]:
		return "not probed by this node: " + s.voteSummary(i)
	}
	fall := 0
	if n, ok := s.ix.siteOf[s.ix.targets[i].Site]; ok && s.targets[i].fails > 0 {
		fall = s.paths[n].fall()
	}
	return s.targets[i].detailText(s.ix.targets[i], fall)
}
