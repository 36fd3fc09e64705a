package decide

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// RouteGrace is the time that a node needs at most for its first route. A route that a node has
// never seen is missing only after this time. Otherwise, a cluster that starts would fail over to
// the site with the fastest BGP session.
const RouteGrace = 10 * time.Second

// routeInfo is the route of a VIP at a site that has nodes with the role bgp: its announcers.
// Each service of the VIP has its own, because a failed check of one service says nothing about the others.
type routeInfo struct {
	svc  int
	site int
	vip  netip.Addr
	// A vote has two states for each route, after those of the targets. At the place own, an announcer
	// reports its own route. At the place seen, each node votes down if it reaches no announcer with one.
	own, seen int
}

// checkFails is the vote of an announcer that has a route, while the check of the service fails on the VIP.
const checkFails = unsure

// ServiceVIP is a VIP as the address of one service.
type ServiceVIP struct {
	Service policy.ServiceID
	Address netip.Addr
}

// routeState is the state of all routes. Its fields are immutable, and replaced on each change.
type routeState struct {
	own         []netip.Addr     // VIPs to which this node has a route
	failing     FailingVIPs      // of this node
	health      []combinedHealth // by route; known is set once it was up or down
	due         time.Time        // the next end of a wait; zero if there is none
	quorumSince time.Time        // zero without quorum
	// lowered has the VIPs of this site that have low preference because the site is down, with the
	// reason.
	lowered map[netip.Addr]string
}

// addRoutes adds the routes of all VIPs, and assigns them to the endpoints.
func (x *index) addRoutes() {
	x.routePlace = map[policy.TargetID]int{}
	for _, a := range x.cfg.VIPs {
		for _, svc := range x.vipServices[a] {
			in := &x.services[svc]
			sites := in.eps[in.endpointAt(a)].at
			for i, at := range sites {
				if len(x.announcers[at.site]) > 0 {
					sites[i].routes = append(at.routes, x.addRoute(svc, a, at.site))
					sites[i].announcers = x.announcerScopes(at.site)
				}
			}
		}
	}
}

// addRoute returns the route of a service's VIP at a site, and adds it if it is new.
func (x *index) addRoute(svc int, vip netip.Addr, site int) int {
	id := policy.TargetID(fmt.Sprintf("route %s %s %s", vip, x.sites[site].ID, x.services[svc].ID))
	if _, ok := x.routePlace[id]; !ok {
		own := len(x.targetList)
		x.routePlace[id], x.routePlace[id+" seen"] = own, own+1
		x.targetList, x.routes = append(x.targetList, id, id+" seen"), append(x.routes, routeInfo{svc, site, vip, own, own + 1})
	}
	return x.routeAt(x.routePlace[id])
}

// newStates returns the empty states of a vote.
func (x *index) newStates() States { return newStates(len(x.targets) + 2*len(x.routes)) }

// routeAt returns the route that a place in a vote belongs to.
func (x *index) routeAt(place int) int { return (place - len(x.targets)) / 2 }

// startRoutes creates the health of the routes of a new configuration. Routes of the previous
// configuration keep theirs; old is nil if there is none.
func (s *State) startRoutes(old *index) {
	health := make([]combinedHealth, len(s.ix.routes))
	for k, r := range s.ix.routes {
		health[k].since = s.now
		if old == nil {
			continue
		}
		if place, ok := old.routePlace[s.ix.targetList[r.own]]; ok {
			health[k] = s.routes.health[old.routeAt(place)]
		}
	}
	s.routes.health = health
}

// countRoutes updates this node's vote on all routes and their health, and touches the services that
// depend on a change.
func (st *step) countRoutes() {
	st.routes.due = time.Time{}
	if len(st.ix.routes) == 0 || st.ix.self < 0 {
		return
	}
	if !st.quorum {
		st.routes.quorumSince = time.Time{}
	} else if st.routes.quorumSince.IsZero() {
		st.routes.quorumSince = st.now
	}
	routed := map[netip.Addr]bool{}
	for _, a := range st.routes.own {
		routed[a] = true
	}
	st.routes.health = slices.Clone(st.routes.health)
	for k, r := range st.ix.routes {
		if slices.Contains(st.ix.announcers[r.site], st.ix.self) {
			st.voteOnRoute(r.own, st.ownRouteVote(r, routed[r.vip]))
		}
		h := &st.routes.health[k]
		state := st.countRoute(r, *h)
		if state == h.state {
			continue
		}
		before := *h
		*h = combinedHealth{state: state, since: st.now, known: true}
		st.touch(r.svc)
		st.vipsChanged = true
		if before.known || state == policy.Down {
			st.logChange("route", st.ix.routeName(r), before.state.String(), state.String(), st.announcersText(r))
		}
	}
}

// routeName returns the name of a route in the log. It has the service only if the VIP has several.
func (x *index) routeName(r routeInfo) string {
	name := fmt.Sprintf("%s at %s", r.vip, x.sites[r.site].ID)
	if len(x.vipServices[r.vip]) > 1 {
		name += " for " + string(x.services[r.svc].ID)
	}
	return name
}

// ownRouteVote returns the vote of this node on a route that it announces.
func (s *State) ownRouteVote(r routeInfo, routed bool) policy.HealthState {
	switch {
	case !routed:
		return policy.Down
	case s.routes.failing[ServiceVIP{s.ix.services[r.svc].ID, r.vip}]:
		return checkFails
	}
	return policy.Up
}

func (st *step) voteOnRoute(place int, v policy.HealthState) {
	if own := st.peers[st.ix.self].states; own.raw(place) != v {
		own.set(place, v)
		st.voteChanged = true
	}
}

// countRoute votes on a route and returns its health. It is down if all announcers report that they
// have none, or if a majority of the sites reaches no announcer that has one.
// A route to a VIP that fails its check counts as none.
func (st *step) countRoute(r routeInfo, before combinedHealth) policy.HealthState {
	reports, unreachable := st.routeReports(r)
	seen := policy.Unknown
	if reports.up+reports.unsure == 0 && !st.awaitsRoute(before) && (unreachable == 0 || !st.awaitsAnnouncers()) {
		seen = policy.Down
	}
	st.voteOnRoute(r.seen, seen)
	switch {
	case seen == policy.Down && unreachable == 0, st.sitesWithout(r) >= st.quorumSize():
		return policy.Down
	case reports.up > 0:
		return policy.Up
	case reports.unsure > 0: // its target list has not arrived yet, or lacks the route
		return before.state
	}
	return policy.Unknown
}

// routeReports counts the reports of the reachable announcers of a route, and the other announcers.
func (s *State) routeReports(r routeInfo) (reports tally, unreachable int) {
	for _, n := range s.ix.announcers[r.site] {
		switch p := &s.peers[n]; {
		case s.standsAside(n):
			reports.down++
		case !p.reachable:
			unreachable++
		case p.vote.Stopping, p.states.raw(r.own) == checkFails:
			reports.down++
		default:
			reports.add(cmp.Or(p.states.At(r.own), unsure))
		}
	}
	return reports, unreachable
}

// awaitsRoute reports whether a route is still within RouteGrace.
func (st *step) awaitsRoute(h combinedHealth) bool {
	return !h.known && (st.peerWait != nil || st.waitForRoutes(later(h.since, st.waitEnded()).Add(RouteGrace)))
}

// awaitsAnnouncers reports whether this node is cut off itself, or was so just now. After a partition,
// its peers become reachable one by one, and the last of them has not failed.
func (st *step) awaitsAnnouncers() bool {
	return !st.quorum || st.waitForRoutes(st.routes.quorumSince.Add(st.VoteTTL()))
}

// waitForRoutes reports whether a time is in the future, and then asks for a tick.
func (st *step) waitForRoutes(end time.Time) bool {
	if end.After(st.now) {
		st.routes.due = sooner(st.routes.due, end)
	}
	return end.After(st.now)
}

// sitesWithout returns the number of voting sites that reach no announcer with a route.
func (s *State) sitesWithout(r routeInfo) (count int) {
	for site, voting := range s.votingSites {
		var c tally
		for _, n := range s.ix.voters[site] {
			if p := &s.peers[n]; p.reachable && !p.vote.Isolated {
				c.add(cmp.Or(p.states.At(r.seen), policy.Up))
			}
		}
		if voting && c.majority() == policy.Down {
			count++
		}
	}
	return count
}

// announcersText describes the announcers of a route.
func (s *State) announcersText(r routeInfo) string {
	var parts []string
	for _, n := range s.ix.announcers[r.site] {
		p, text := &s.peers[n], "does not announce it"
		switch {
		case s.standsAside(n):
			text = "is drained"
		case p.vote.Stopping && p.reachable:
			text = "is stopping"
		case p.vote.Stopping:
			text = "has stopped"
		case !p.reachable:
			text = "is unreachable"
		case p.states.At(r.own) == policy.Up:
			text = "announces it"
		case p.states.raw(r.own) == checkFails:
			parts = append(parts, "the VIP fails its check on "+string(s.ix.nodes[n].ID))
			continue
		}
		parts = append(parts, string(s.ix.nodes[n].ID)+" "+text)
	}
	return strings.Join(parts, ", ")
}

// routeHealth returns the health of the routes that an endpoint needs at a site, and the reason
// unless it is up. An endpoint without a VIP is up.
func (s *State) routeHealth(at endpointAtSite) (health policy.HealthState, why string) {
	health = policy.Up
	for _, k := range at.routes {
		switch r := s.ix.routes[k]; s.routes.health[k].state {
		case policy.Down:
			return policy.Down, s.noRouteText(r)
		case policy.Unknown:
			health, why = policy.Unknown, fmt.Sprintf("the route to %s is not confirmed: %s", r.vip, s.announcersText(r))
		}
	}
	return health, why
}

// noRouteText returns the reason why a route is down.
func (s *State) noRouteText(r routeInfo) string {
	if len(s.announcersVoting(r, checkFails)) > 0 {
		return fmt.Sprintf("no working route to %s: %s", r.vip, s.announcersText(r))
	}
	if len(s.announcersVoting(r, policy.Up)) > 0 { // only this node receives their votes
		return fmt.Sprintf("most sites reach no node with a route to %s: %s", r.vip, s.announcersText(r))
	}
	return fmt.Sprintf("no route to %s: %s", r.vip, s.announcersText(r))
}

// announcersVoting returns the announcers of a route with one of the given votes. It omits those that
// are unreachable, stopping or drained.
func (s *State) announcersVoting(r routeInfo, votes ...policy.HealthState) (list []policy.NodeID) {
	for _, n := range s.ix.announcers[r.site] {
		p := &s.peers[n]
		counts := p.reachable && !p.vote.Stopping && !s.standsAside(n)
		if counts && slices.Contains(votes, p.states.raw(r.own)) {
			list = append(list, s.ix.nodes[n].ID)
		}
	}
	return list
}

func (st *step) startStopping() {
	if st.ix.self >= 0 {
		st.peers[st.ix.self].vote.Stopping, st.voteChanged, st.routesChanged = true, true, true
	}
}

// stoppedCleanly reports whether all nodes of a site have announced their stop, so that their absence
// is no loss of the site. Its announcers alone are not enough: they may have stopped long before the
// others failed. Exposed nodes do not count.
func (s *State) stoppedCleanly(site int) bool {
	return !slices.ContainsFunc(s.ix.nodesOf[site], func(n int) bool { return !s.ix.exposed(n) && !s.peers[n].vote.Stopping })
}

// announcersStopped reports whether all announcers of a site have announced their stop. That is
// maintenance, and no failure of its endpoints.
func (s *State) announcersStopped(site int) bool {
	list := s.ix.announcers[site]
	return len(list) > 0 && !slices.ContainsFunc(list, func(n int) bool { return !s.peers[n].vote.Stopping && !s.standsAside(n) })
}

// Handover is the time that a stopping node must still keep its routes.
type Handover struct {
	Answered bool          // one of its VIPs is about to leave the answers
	TTL      time.Duration // after that, resolvers keep the answers for so long; 0 if no client depends on this node
	Pinned   []string      // names that an override keeps at a VIP that loses its last route
}

// Handover returns the wait of a node after the event Stopping. It is zero unless this node is the last
// announcer of a VIP, and the clients can move to another endpoint.
func (s *State) Handover() (h Handover) {
	own := s.ix.ownSite()
	for _, a := range s.routes.own {
		if s.vip(a, own).Withdrawn != "" {
			continue
		}
		for _, svc := range s.ix.vipServices[a] {
			in, c := &s.ix.services[svc], s.svcs[svc].main
			views := s.viewEndpoints(svc, s.mainBound(s.orders, svc), c)
			e := in.endpointAt(a)
			health, _ := s.bestHealth(&in.eps[e])
			if views[e].eligible {
				health = views[e].health // without its drained sites
			}
			if health != policy.Down {
				continue
			}
			pinned := s.pinnedNames(svc, a)
			h.Pinned = append(h.Pinned, pinned...)
			if len(pinned) < len(in.Names) && anyView(views, func(v *endpointView) bool { return v.eligible && v.health != policy.Down }) {
				h.TTL = max(h.TTL, s.longestTTL(svc))
				h.Answered = h.Answered || s.quorum && (views[e].inSet || !c.madeAt.IsZero())
			}
		}
	}
	return h
}

// pinnedNames returns the names of a service that an override keeps at an address that is down.
func (s *State) pinnedNames(svc int, a netip.Addr) (list []string) {
	in := &s.ix.services[svc]
	for n, name := range in.Names {
		o := s.overrideFor(svc, n, nil)
		if o == nil {
			continue
		}
		replaces := func(ep endpointInfo) bool { return ep.inSite(o.site) && !s.isDead(&ep) }
		if slices.Contains(o.Addresses, a) || o.site >= 0 && in.eps[in.endpointAt(a)].inSite(o.site) && !slices.ContainsFunc(in.eps, replaces) {
			list = append(list, name)
		}
	}
	return list
}
