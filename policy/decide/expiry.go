package decide

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// endExpiredOverrides ends overrides that have expired, if the resulting answers are healthy. This
// needs quorum and a trusted clock, and the nodes take turns by name.
// It reports whether an override ended.
func (st *step) endExpiredOverrides() bool {
	fell := false
	st.overrideEndDue = time.Time{}
	for _, v := range st.orders.overrides {
		mayEnd := st.expiry.doubt == "" && v.Expired(st.now) && st.MakesMoves()
		// An expiry must not move traffic to an answer that is not healthy.
		if !mayEnd || v.inEffect() && st.endObstacle(v) != "" {
			delete(st.endingOverrides, v.Stamp)
			continue
		}
		if _, ok := st.endingOverrides[v.Stamp]; !ok {
			st.endingOverrides[v.Stamp] = st.now
		}
		if due := st.endingOverrides[v.Stamp].Add(time.Duration(st.writersBefore()) * writeDelay); due.After(st.now) {
			st.overrideEndDue = sooner(st.overrideEndDue, due)
			continue
		}
		delete(st.endingOverrides, v.Stamp)
		why := "the answer without it is healthy"
		switch {
		case !v.inEffect():
			why = "it had no effect"
		case v.plain != "":
			why = "the zone file applies again; nothing checks its addresses"
		}
		st.writeEntry(policy.KindOverrideEnd, v.Stamp.String(), policy.OverrideEnd{Override: v.Key})
		st.logChange("override", v.Key, "expired", "ended", why)
		st.ordersChanged, fell = true, true
		if v.svc >= 0 {
			st.touch(v.svc)
		} else {
			st.touchAll()
		}
	}
	return fell
}

// endObstacle returns why an expired override must stay in force, or "". Without it, a name would
// get an answer that is unhealthy, outside the active metro, or at a site that lacks its files.
func (s *State) endObstacle(v *override) string {
	for svc, in := range s.servicesInScope(v) {
		for n := range in.Names {
			if v.name >= 0 && v.name != n || !s.overrideDecides(svc, n, v) {
				continue
			}
			if why := s.problemWithout(svc, n, v); why != "" {
				return in.Names[n] + " would be answered with " + why
			}
			copies := s.expiryCopies(svc, n, v)
			if stale, _ := s.staleCopies(copies, v.Stamp.Time()); len(stale) > 0 {
				return fmt.Sprintf("%s would be answered at %s, which %s", in.Names[n], copies[0].To, lacksCopies(stale))
			}
		}
	}
	return ""
}

// overrideProblem returns why an override has no effect, answers with an endpoint that takes no traffic, or stays in force
// after its expiry; "" if there is none of these problems.
func (s *State) overrideProblem(v *override, now time.Time) string {
	switch {
	case v.unmatched != "":
		return v.unmatched
	case v.plain != "" && s.plainProblem(v.plain) != "":
		return s.plainProblem(v.plain)
	case v.suspended != "":
		return ""
	case s.expired(v.Entry, now) && !s.quorum:
		return "there is no quorum"
	case s.expired(v.Entry, now):
		return s.endObstacle(v)
	case v.site >= 0:
		return ""
	}
	for svc, in := range s.servicesInScope(v) {
		if !s.overrideApplies(v, svc) {
			continue
		}
		if ep, by := s.inactiveEndpoint(in, v); by != nil {
			return fmt.Sprintf("%s of service %s takes no traffic: %s", in.endpointName(ep), in.ID, s.inactiveReason(in, ep))
		}
	}
	return ""
}

// overrideDecides reports whether an override determines the answer of a name, if only for one
// address family.
func (s *State) overrideDecides(svc, name int, v *override) bool {
	have := s.overrideFor(svc, name, nil)
	for have != nil && have != v && have.site < 0 && have.KeepOther {
		have = s.overrideFor(svc, name, have)
	}
	return have == v
}

// problemWithout returns the problem of a name's answer without an override, or "".
func (s *State) problemWithout(svc, name int, v *override) string {
	in := &s.ix.services[svc]
	b := s.mainBound(s.orders, svc)
	next := s.overrideFor(svc, name, v)
	if next != nil && next.site < 0 {
		for _, a := range next.Addresses {
			e := in.endpointAt(a)
			if e < 0 {
				return a.String() + ", which is not an endpoint and has no checks"
			}
			if why := s.fallbackProblem(in, e, b); why != "" {
				return why
			}
		}
		return ""
	}
	c := s.svcs[svc].main
	inside := b
	if next != nil {
		inside, c = bound{override: next}, s.svcs[svc].inOverride[next.Stamp]
		if c.move == nil { // there was no decision within this override yet
			return "site " + string(next.Override.Site) + " by override " + next.Key + ", where nothing is decided yet"
		}
	}
	d := s.resolveAnswer(svc, inside, c, s.viewEndpoints(svc, inside, c))
	if d.fail {
		return "SERVFAIL"
	}
	bad := ""
	for e, ok := range d.set {
		if !ok {
			continue
		}
		if bad = s.fallbackProblem(in, e, b); bad == "" {
			return ""
		}
	}
	return bad
}

// fallbackProblem returns why an endpoint is no healthy alternative, or "".
func (s *State) fallbackProblem(in *serviceInfo, e int, b bound) string {
	ep := &in.eps[e]
	if !slices.ContainsFunc(ep.at, func(at endpointAtSite) bool { return b.includes(s.ix, at.site) }) {
		return in.endpointName(e) + ", which is outside the active metro"
	}
	if health, _ := s.bestHealth(ep); health != policy.Up {
		return fmt.Sprintf("%s, which is %s", in.endpointName(e), s.bestHealthText(ep))
	}
	return ""
}
