package decide

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const (
	// failureMemory is the time without a failure after which failed returns are forgotten.
	failureMemory = 24 * time.Hour
	// longestHold limits the hold after failed returns.
	longestHold = time.Hour
	// arrivalTime is the time after the order of a run in which its site needs no hold. The run has
	// checked the site, but the regular checks can find it up later than another site.
	arrivalTime = time.Minute
	// rampSteps is the number of steps of a ramp.
	rampSteps = 10
)

// readmission tells whether an endpoint that is up may enter the set.
type readmission struct {
	ready     bool
	until     time.Time // end of the hold; zero if there is none
	preferred bool      // it would be chosen if it were ready
	why       string
	gate      string    // closed gate that delays it; "" if there is none
	stale     []string  // datasets whose copies delay it
	expires   time.Time // when a copy gets too old; zero if no copy matters
}

// checkReadmission applies the return policy to an endpoint that is up and eligible but not in the
// set.
func (s *State) checkReadmission(in *serviceInfo, e int, b bound, c chain, views []endpointView) readmission {
	ep, m := &in.eps[e], c.history(in.eps[e].ID)
	r := readmission{preferred: in.isPreferred(e, views)}
	readmitted := s.orders.readmittedAt(ep)
	freed, _ := s.orders.undrainedAt(in, ep)
	if r.preferred && !views[e].chosen && anyView(views, func(v *endpointView) bool { return v.chosen && isInService(v) }) {
		r.why = fmt.Sprintf("a run chose %s, and return after that is manual", b.site)
		return r
	}
	arrives := views[e].chosen && m.Left.IsZero() && views[e].since.Before(b.stamp.Time().Add(arrivalTime))
	if arrives || s.returnOrdered(in, ep, m, readmitted) {
		r.ready = true
		return r
	}
	// An endpoint that never left needs no hold, unless a failover service would leave a working
	// place for it.
	at := in.currentPlace(views)
	placeFits := in.Steer != policy.Failover || at == ep.place || at == len(in.places)
	newcomer := m.Left.IsZero() && placeFits
	switch {
	case m.SiteLoss && !in.Return.AfterSiteLossSame:
		r.why = "its whole site was down or lost, and return after that is manual"
	case readmitted.After(m.Left):
		r.why = "its site was readmitted, and return after that is manual"
	case newcomer && !freed.After(m.Left):
		r.ready = true
		return r
	case in.Return.Policy == policy.ReturnManual:
		r.why = "return is manual"
	default:
		hold := in.holdFor(m, s.now)
		from := later(views[e].since, freed)
		if until := from.Add(hold); s.now.Before(until) {
			r.until, r.why = until, fmt.Sprintf("hold of %v", hold)
			return r
		}
		r.ready = true
	}
	if gate := s.closedGate(); gate != "" && r.ready {
		r.ready, r.gate, r.why = false, gate, "gate "+gate+" is closed"
	}
	if r.ready && c.move != nil {
		r.stale, r.expires = s.staleCopies(s.returnCopies(in, e, views), c.move.Changed)
		if len(r.stale) > 0 {
			r.ready, r.why = false, "it "+lacksCopies(r.stale)
		}
	}
	return r
}

// returnOrdered reports whether an operator ordered the return of an endpoint after it left.
func (s *State) returnOrdered(in *serviceInfo, ep *endpointInfo, m policy.EndpointHistory, readmitted time.Time) bool {
	order, ok := s.orders.returns[in.ID]
	if given := order.stamp.Time(); !ok || !given.After(m.Left.Truncate(time.Millisecond)) || given.Before(readmitted) {
		return false
	}
	site, ok := s.ix.siteOf[order.to]
	return ok && ep.inSite(site)
}

// holdFor returns how long an endpoint must have been up. The configured hold doubles with each
// return that did not last. A ramp has no hold until such a return.
func (in *serviceInfo) holdFor(m policy.EndpointHistory, now time.Time) time.Duration {
	hold, doublings := in.Return.Hold, failedReturns(m, now)
	if in.Return.Policy == policy.ReturnRamp && doublings > 0 {
		hold = max(hold, in.Return.Over)
		doublings--
	}
	limit := max(longestHold, hold)
	for ; doublings > 0 && 0 < hold && hold < limit; doublings-- { // a move of another node can have any number
		hold = min(2*hold, limit)
	}
	return hold
}

// failedReturns returns how many returns of an endpoint did not last. A day without a failure
// resets it to 0.
func failedReturns(m policy.EndpointHistory, now time.Time) int {
	if now.Sub(later(m.Left, m.Returned)) >= failureMemory {
		return 0
	}
	return m.FailedReturns
}

// isPreferred reports whether an endpoint would be chosen if its return policy allowed it.
func (in *serviceInfo) isPreferred(e int, views []endpointView) bool {
	return in.Steer != policy.Failover || views[e].chosen || views[e].complete || in.eps[e].place <= in.currentPlace(views)
}

// currentPlace returns the place that a failover service is answered with: the most preferred place
// with a working endpoint in the set. If there is none, it returns the number of places.
func (in *serviceInfo) currentPlace(views []endpointView) int {
	for p, place := range in.places {
		for _, e := range place {
			if isInService(&views[e]) {
				return p
			}
		}
	}
	return len(in.places)
}

// rampPercent returns the percentage of its weight that an endpoint currently has.
func (s *State) rampPercent(in *serviceInfo, m policy.EndpointHistory) int {
	over := in.Return.Over
	switch {
	case !m.Ramp:
		return 100
	case m.Percent > 0:
		return min(m.Percent, 100)
	case over <= 0:
		return 100
	}
	run := max(s.now.Sub(m.Returned), 0)
	if run >= over { // also after a jump of the clock by years
		return 100
	}
	if n := int(run * rampSteps / over); n > 0 {
		return n * 100 / rampSteps
	}
	return 100 / rampSteps / 2
}

// nextRampStep returns the time of the next step of a ramp; zero if it is complete or paused.
func (s *State) nextRampStep(in *serviceInfo, m policy.EndpointHistory) time.Time {
	if s.rampPercent(in, m) >= 100 || m.Percent > 0 {
		return time.Time{}
	}
	n := max(s.now.Sub(m.Returned), 0) * rampSteps / in.Return.Over
	// Round up to the first moment at which rampPercent counts the step.
	return m.Returned.Add(((n+1)*in.Return.Over + rampSteps - 1) / rampSteps)
}
