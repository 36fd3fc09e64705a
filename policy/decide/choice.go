package decide

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// bound limits the sites of a choice: to the active metro of an epoch, to the members of a database
// with a role, or to the site of an override.
type bound struct {
	epoch
	override *override  // nil for the active metro
	role     *roleBound // nil with an override, or if the service follows no database
}

func (b bound) overrideStamp() policy.Stamp {
	if b.override == nil {
		return policy.Stamp{}
	}
	return b.override.Stamp
}

// endpointView is the state of an endpoint for a choice within a bound.
type endpointView struct {
	health         policy.HealthState // over family
	family         policy.Family      // that counts; the same for all endpoints of the choice
	ipv4, ipv6     policy.HealthState // equal unless the health of its families differs
	complete       bool               // it is up in both families, while the answer works only over IPv4
	since          time.Time          // last change of health
	inBound        bool               // one of its sites is within the bound
	eligible       bool               // in bound, and neither drained nor at a lost site
	inactiveReason string             // why it is in bound but not eligible, or lacks the role of the bound
	inSet          bool               // in the set of the newest move
	chosen         bool               // at the site that a run chose, see markChosen
	place          int                // index in serviceInfo.places
	failedReturns  int                // see the function failedReturns
	readmission
}

// mainBound returns the active metro of a service.
func (s *State) mainBound(o *orders, svc int) bound {
	in := &s.ix.services[svc]
	if in.Follows.Database != "" {
		return s.followBound(o, in)
	}
	if e, ok := o.metros[in.ID]; ok {
		return bound{epoch: e}
	}
	return bound{metro: in.metro}
}

// includes reports whether the endpoints of a site are within the bound.
func (b bound) includes(ix *index, site int) bool {
	if ix.sites[site].Role == policy.Witness {
		return false
	}
	if b.override != nil {
		return b.override.site == site
	}
	if b.role != nil {
		return slices.Contains(b.role.Sites, ix.sites[site].ID)
	}
	if ix.sites[site].Metro != b.metro || b.metro == "" {
		return false
	}
	// After an operator chose the metro, its standby sites can be used too.
	return ix.sites[site].Role == policy.Production || b.stamp != policy.Stamp{}
}

// viewEndpoints returns the state of all endpoints of a service for a choice within b.
func (s *State) viewEndpoints(svc int, b bound, c chain) []endpointView {
	in := &s.ix.services[svc]
	if in.dualStack {
		return s.viewBestFamilies(in, b, c)
	}
	views := s.viewOver(policy.AllFamilies, in, b, c)
	s.checkReadmissions(in, b, c, views)
	return views
}

// viewOver returns the state of all endpoints by their health over a family, without readmissions.
func (s *State) viewOver(f policy.Family, in *serviceInfo, b bound, c chain) []endpointView {
	views := make([]endpointView, len(in.eps))
	if c.move != nil {
		for _, id := range c.move.Set {
			if e, ok := in.epOf[id]; ok {
				views[e].inSet = true
			}
		}
	}
	for e := range in.eps {
		views[e].place, views[e].failedReturns = in.eps[e].place, failedReturns(c.history(in.eps[e].ID), s.now)
		views[e].family = f
		s.viewEndpoint(in, in.eps[e].over(f), b, &views[e])
		// It may have left because of the other family. Its hold then starts with that failure.
		if f != policy.AllFamilies && !views[e].inSet {
			views[e].since = later(views[e].since, c.history(in.eps[e].ID).Left)
		}
	}
	s.markChosen(in, b, c, views)
	return views
}

// checkReadmissions applies the return policy to all endpoints that could enter the set.
func (s *State) checkReadmissions(in *serviceInfo, b bound, c chain, views []endpointView) {
	for e := range views {
		if v := &views[e]; v.eligible && !v.inSet && v.health == policy.Up {
			v.readmission = s.checkReadmission(in, e, b, c, views)
		}
	}
}

// markChosen marks the endpoints of a failover service at the site that a run chose.
func (s *State) markChosen(in *serviceInfo, b bound, c chain, views []endpointView) {
	chosen := s.chosenSite(in, b, c)
	if chosen == "" || in.Steer != policy.Failover {
		return
	}
	for e := range views {
		views[e].chosen = in.eps[e].inSite(s.ix.siteOf[chosen])
	}
}

// chosenSite returns the site that a run chose for a service, or "". The choice has ended after an operator
// has returned the service to another site, or while all endpoints of the site are out after a failure.
func (s *State) chosenSite(in *serviceInfo, b bound, c chain) policy.SiteID {
	site, known := s.ix.siteOf[b.site]
	order := s.orders.returns[in.ID]
	returned := order.to != b.site && order.stamp.Compare(b.stamp) > 0
	if !known || returned {
		return ""
	}
	for e := range in.eps {
		ep := &in.eps[e]
		inSet := c.move != nil && slices.Contains(c.move.Set, ep.ID)
		if ep.inSite(site) && (inSet || c.history(ep.ID).Left.IsZero()) {
			return b.site
		}
	}
	return ""
}

// currentChoice returns the chosenSite of the active metro. Only the moves since its order can have ended the choice.
func (s *State) currentChoice(svc int) policy.SiteID {
	b, c := s.mainBound(s.orders, svc), s.svcs[svc].main
	if c.move != nil && c.move.Epoch != b.stamp {
		c = chain{}
	}
	return s.chosenSite(&s.ix.services[svc], b, c)
}

// viewEndpoint sets the bound, eligibility and health of v. A shared VIP is up if it is up at one
// of its sites, even at a site outside the override, because BGP selects the site.
func (s *State) viewEndpoint(in *serviceInfo, ep *endpointInfo, b bound, v *endpointView) {
	free := false
	for _, at := range ep.at {
		takes := b.includes(s.ix, at.site)
		v.inBound = v.inBound || takes
		if !takes && b.override == nil {
			continue
		}
		if off := s.orders.inactiveReason(in, ep, s.ix.sites[at.site].ID); off != "" {
			v.inactiveReason = off
			continue
		}
		health, since := s.healthAt(at)
		switch {
		case !free, health == policy.Up && v.health != policy.Up:
			v.health, v.since = health, since
		case health == policy.Up && since.Before(v.since):
			v.since = since
		case health == policy.Unknown && v.health == policy.Down:
			v.health, v.since = health, since
		}
		free = true
	}
	v.eligible = v.inBound && free
	if v.eligible {
		v.inactiveReason = ""
	} else if !free { // still report its health
		v.health, v.since = s.bestHealth(ep)
	}
	if b.role != nil && !v.inBound {
		v.inactiveReason = b.role.why
	}
}

// bestHealth returns the best health of an endpoint at any of its sites, whether or not it is
// eligible there, and the time since when it applies.
func (s *State) bestHealth(ep *endpointInfo) (policy.HealthState, time.Time) {
	best, since := s.healthAt(ep.at[0])
	for _, at := range ep.at[1:] {
		if h, when := s.healthAt(at); worse(best, h) == best && h != best {
			best, since = h, when
		}
	}
	return best, since
}

// choice is the set of endpoints that a service should be answered with.
type choice struct {
	set    []bool
	noneUp bool
	family policy.Family // that counted for the set
	ramp   []bool        // enters the set with a rising weight
	why    string        // why a less strict rule applied, for display; "" if none did
}

// chooseEndpoints returns the set that should follow the newest move of c. An endpoint leaves the
// set only if it is down or not eligible, or another endpoint is preferred. It enters the set only
// if it is up and its return policy allows it. An unknown endpoint is tried only if all endpoints
// in the set are down and none is up.
func (s *State) chooseEndpoints(in *serviceInfo, c chain, views []endpointView) choice {
	fresh := !anyView(views, isInSet) // there is no move yet, or its endpoints are no longer configured
	stays := func(v *endpointView) bool { return v.eligible && v.health != policy.Down && (v.inSet || fresh) }
	keptOrReady := func(v *endpointView) bool { return stays(v) || v.eligible && v.health == policy.Up && v.ready }
	// An endpoint that returned and failed again within a day is not tried while it is unknown.
	downIn := anyView(views, func(v *endpointView) bool { return v.inSet && v.eligible })
	unknown := func(v *endpointView) bool {
		return v.eligible && v.health == policy.Unknown && (v.failedReturns == 0 || !downIn)
	}
	wasNone := c.move != nil && c.move.NoneUp && !fresh
	if wasNone {
		// The last move found no endpoint up. Its set then stays until an endpoint is up, or until
		// all of its endpoints are down and another may be up.
		stays = func(*endpointView) bool { return false }
		keptOrReady = isUp
		if anyView(views, isInService) {
			unknown = stays
		}
	}
	least := max(in.MinHealthy, 1)
	// An endpoint that waits for its return is used if its place has no other endpoint in service.
	// If the place has some, but fewer than min_healthy, the endpoint still waits. Otherwise, the
	// hold would never apply to a flapping endpoint.
	inService := in.placesInService(views)
	upElsewhere := func(v *endpointView) bool { return isUp(v) && (keptOrReady(v) || !inService[v.place]) }
	keptInPlace := keptOrReady
	if at := in.currentPlace(views); in.Steer == policy.Failover && at < len(in.places) && !wasNone {
		keptInPlace = func(v *endpointView) bool { return keptOrReady(v) && v.place == at } // no other place is better
	}
	for i, pass := range []struct {
		ok    func(*endpointView) bool
		least int
		why   string
	}{
		{keptOrReady, least, ""},
		{upElsewhere, least, ""},
		{keptInPlace, 1, "no site has min_healthy of its endpoints up"},
		{isUp, 1, "no site has min_healthy of its endpoints up"},
		{unknown, 1, "no endpoint is up, so unknown ones are tried"},
	} {
		set, ok := in.pickPlaces(views, pass.ok, pass.least)
		if !ok {
			continue
		}
		ch := choice{set: set, family: views[0].family, why: pass.why, ramp: make([]bool, len(views))}
		if i == 0 && !fresh && !wasNone {
			s.addRamps(in, c, views, stays, &ch)
		}
		return ch
	}
	ch := choice{set: filterViews(views, isInSet), noneUp: true, ramp: make([]bool, len(views))}
	if !anyView(views, isEligible) { // nothing to choose from: the last set stays
		ch.noneUp, ch.family = wasNone, c.family()
		return ch
	}
	if fresh {
		ch.set, _ = in.pickPlaces(views, isEligible, 1)
	}
	return ch
}

// placesInService reports for each place whether any of its endpoints is in service.
func (in *serviceInfo) placesInService(views []endpointView) []bool {
	list := make([]bool, len(in.places))
	for e := range views {
		if v := &views[e]; isInService(v) {
			list[v.place] = true
		}
	}
	return list
}

// placesInOrder returns the places in order of preference, but that of a chosen endpoint first.
func (in *serviceInfo) placesInOrder(views []endpointView) [][]int {
	e := slices.IndexFunc(views, func(v endpointView) bool { return v.chosen })
	if e < 0 {
		return in.places
	}
	p := views[e].place
	return slices.Concat(in.places[p:p+1], in.places[:p], in.places[p+1:])
}

// pickPlaces returns the matching endpoints of the places that have at least the given number of
// them. Failover uses only the first such place. The result is false if there is no such place.
func (in *serviceInfo) pickPlaces(views []endpointView, ok func(*endpointView) bool, least int) ([]bool, bool) {
	set, some := make([]bool, len(views)), false
	for _, place := range in.placesInOrder(views) {
		n := 0
		for _, e := range place {
			if ok(&views[e]) {
				n++
			}
		}
		if n < least {
			continue
		}
		for _, e := range place {
			set[e] = ok(&views[e])
		}
		some = true
		if in.Steer == policy.Failover {
			break
		}
	}
	return set, some
}

// addRamps marks the endpoints that enter the set with a rising weight. If a failover service
// returns to a preferred place, the previous place stays in the set until the ramp ends.
func (s *State) addRamps(in *serviceInfo, c chain, views []endpointView, stays func(*endpointView) bool, ch *choice) {
	if in.Return.Policy != policy.ReturnRamp || in.Return.Over <= 0 {
		return
	}
	ramping := false
	for e := range views {
		if !ch.set[e] {
			continue
		}
		if !views[e].inSet {
			ch.ramp[e] = true
		}
		ramping = ramping || ch.ramp[e] || s.rampPercent(in, c.history(in.eps[e].ID)) < 100
	}
	others := false
	for e := range views {
		if in.Steer == policy.Failover && ramping && !ch.set[e] && stays(&views[e]) {
			ch.set[e], others = true, true
		}
		others = others || ch.set[e] && views[e].inSet
	}
	if !others { // no endpoint to share the traffic with
		clear(ch.ramp)
	}
}

func anyView(views []endpointView, f func(*endpointView) bool) bool {
	for e := range views {
		if f(&views[e]) {
			return true
		}
	}
	return false
}

func isEligible(v *endpointView) bool { return v.eligible }
func isInSet(v *endpointView) bool    { return v.inSet }

// isUp reports whether an endpoint is eligible and up.
func isUp(v *endpointView) bool { return v.eligible && v.health == policy.Up }

// isInService reports whether an endpoint is in the set, eligible and not down.
func isInService(v *endpointView) bool { return v.inSet && v.eligible && v.health != policy.Down }
