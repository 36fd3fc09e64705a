package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// history returns the history of an endpoint in the newest move.
func (c chain) history(id policy.EndpointID) policy.EndpointHistory {
	if c.move != nil {
		for _, m := range c.move.History {
			if m.Endpoint == id {
				return m
			}
		}
	}
	return policy.EndpointHistory{Endpoint: id}
}

// writeDelay is the time that each node waits for the nodes before it, by name, to write an entry.
// It is also the time that votes may need to arrive after a move.
const writeDelay = time.Second

// writersBefore returns how many reachable nodes write moves before this node.
func (s *State) writersBefore() int {
	n := 0
	for i := range s.peers {
		if p := &s.peers[i]; i != s.ix.self && p.reachable && p.vote.MakesMoves && s.ix.nodes[i].ID < s.ix.cfg.Self {
			n++
		}
	}
	return n
}

// advanceChain makes the next move of a chain if this node has quorum and the choice differs from
// the newest move. The new move takes effect at once.
//
// The first node by name stores it at once. Any other node stores it only if it is still missing
// after its own delay. After a move from another node, this node waits before it makes a different
// move, because the votes for that move may still be in transit. The parameter current is the chain
// that was in effect until now.
func (st *step) advanceChain(svc int, b bound, current chain) (chain, []endpointView) {
	in := &st.ix.services[svc]
	base := chain{move: st.moves[chainKey(in.ID, b.stamp, b.overrideStamp())]}
	views := st.viewEndpoints(svc, b, base)
	base.receivedAt = st.moveReceivedAt(current, base)
	var next *policy.Move
	pending := !current.madeAt.IsZero() && current.base == base.move
	if wait := base.receivedAt.Add(writeDelay); pending {
		next = st.nextMove(in, svc, b, base, in.stillUp(views, current.move))
	} else if base.receivedAt.IsZero() || !wait.After(st.now) || st.ordersChanged {
		next = st.nextMove(in, svc, b, base, views)
	} else {
		base.writeAt = wait
	}
	if next == nil {
		st.logFollowedMove(svc, b, current, base)
		return base, views
	}
	at, known := st.now, !current.madeAt.IsZero() && sameMove(current.move, next)
	if known {
		next, at = current.move, current.madeAt
	} else if !sameSet(current.move, next) { // otherwise only the history changed
		st.logChange("service", moveSubject(in, b), in.setText(st.previousChain(svc, b, current)), in.setText(chain{move: next}), next.Cause)
	}
	c := chain{move: next, madeAt: at, writeAt: at.Add(time.Duration(st.writersBefore()) * writeDelay), base: base.move, receivedAt: base.receivedAt}
	if !c.writeAt.After(st.now) {
		st.writeMove(*next)
		c = chain{move: next}
	}
	return c, st.viewEndpoints(svc, b, c)
}

// stillUp treats endpoints added by a pending move as up until they are known to be down, so that
// missing votes do not revert the move.
func (in *serviceInfo) stillUp(views []endpointView, m *policy.Move) []endpointView {
	views = slices.Clone(views)
	for _, id := range m.Set {
		if e, ok := in.epOf[id]; ok && views[e].eligible && views[e].health != policy.Down {
			views[e].health, views[e].ready = policy.Up, true
		}
	}
	return views
}

// moveReceivedAt returns when the newest move of a chain arrived from another node, or zero if this
// node wrote it.
func (st *step) moveReceivedAt(current, base chain) time.Time {
	last := current.move
	if !current.madeAt.IsZero() {
		last = current.base
	}
	if base.move == last || base.move == nil {
		return current.receivedAt
	}
	if e := st.entries[policy.EntryKey{Kind: policy.KindMove, Key: moveKey(base.move)}]; e.Stamp.Node == st.ix.cfg.Self {
		return time.Time{}
	}
	return st.now
}

// nextMove returns the move that should follow the newest move of c. It returns nil if none is
// needed or this node may not make moves.
func (st *step) nextMove(in *serviceInfo, svc int, b bound, c chain, views []endpointView) *policy.Move {
	if !st.MakesMoves() {
		return nil
	}
	ch := st.chooseEndpoints(in, c, views)
	history := st.nextHistory(in, c, views, ch)
	last, unreadable := st.unreadable[chainKey(in.ID, b.stamp, b.overrideStamp())]
	differs := c.move == nil || st.needsMove(in, c, ch, history)
	if !differs && !unreadable {
		return nil
	}
	set := in.endpointIDs(ch.set)
	if len(set) == 0 {
		return nil
	}
	next := &policy.Move{
		Service: in.ID, Epoch: b.stamp, Set: set, NoneUp: ch.noneUp, Family: ch.family,
		Cause: "the newest move can't be decoded, so the previous one applies again", Start: st.now, History: history,
	}
	if differs {
		next.Cause = st.moveCause(svc, b, c, views, ch, history)
	}
	if c.move != nil && slices.Equal(set, c.move.Set) {
		next.Changed, next.From, next.Reason, next.Evidence = c.move.Changed, c.move.From, c.move.Reason, c.move.Evidence
	} else {
		next.Changed = st.now
		if c.move != nil {
			next.From = c.move.Set
		}
		next.Reason, next.Evidence = st.moveReason(in, c, views, ch)
	}
	if b.override != nil {
		next.Epoch, next.Override, next.OverrideKey = policy.Stamp{}, b.override.Stamp, b.override.Key
	}
	next.Ramp = slices.ContainsFunc(history, func(m policy.EndpointHistory) bool { return m.Ramp })
	if c.move != nil {
		last = max(last, c.move.Number)
	}
	next.Number = max(last, last+1) // stays at the highest number instead of overflowing
	return next
}

// sameMove reports whether two moves have the same effect, apart from their times.
func sameMove(a, b *policy.Move) bool {
	return sameSet(a, b) && slices.EqualFunc(a.History, b.History, func(x, y policy.EndpointHistory) bool {
		return x.Endpoint == y.Endpoint && x.Ramp == y.Ramp && x.Percent == y.Percent && x.SiteLoss == y.SiteLoss
	})
}

// sameSet reports whether two moves have the same number and set.
func sameSet(a, b *policy.Move) bool {
	return a != nil && b != nil && a.Number == b.Number && a.NoneUp == b.NoneUp && a.Family == b.Family && slices.Equal(a.Set, b.Set)
}

// logFollowedMove logs a move of another node, or the withdrawal of a move that this node had not
// stored.
func (st *step) logFollowedMove(svc int, b bound, current, base chain) {
	in := &st.ix.services[svc]
	if current.move == base.move || sameSet(current.move, base.move) {
		return
	}
	why := "its cause is gone"
	if base.move != nil && (current.move == nil || base.move.Number >= current.move.Number) {
		why = base.move.Cause
		if e, ok := st.entries[policy.EntryKey{Kind: policy.KindMove, Key: moveKey(base.move)}]; ok {
			why += "; by " + string(e.Stamp.Node)
		}
	}
	st.logChange("service", moveSubject(in, b), in.setText(st.previousChain(svc, b, current)), in.setText(base), why)
}

// previousChain returns current or, if it has no move yet, the chain that was in effect before:
// that of the override that b replaces, if any, otherwise the service's main chain.
func (st *step) previousChain(svc int, b bound, current chain) chain {
	if current.move != nil {
		return current
	}
	if b.override != nil {
		for stamp, c := range st.svcs[svc].inOverride {
			if stamp != b.override.Stamp && c.move.OverrideKey == b.override.Key {
				return c
			}
		}
	}
	return st.svcs[svc].main
}

// firstCause returns the cause of the first move of a chain: an operator order, or the first
// decision for a service.
func (st *step) firstCause(svc int, b bound) string {
	in := &st.ix.services[svc]
	var text string
	e := st.entries[policy.EntryKey{Kind: policy.KindActiveMetro, Key: string(in.ID)}]
	switch {
	case b.override != nil:
		text = "override " + b.override.Key + " to site " + string(b.override.Override.Site) + " by " + b.override.Author
	case b.stamp != policy.Stamp{} && e.Stamp == b.stamp:
		text = "failover to " + string(b.metro) + " by " + e.Author
	default:
		return "first decision"
	}
	if was := st.previousChain(svc, b, chain{}); was.move != nil {
		text += ", previously " + in.setText(was)
	}
	return text
}

func moveSubject(in *serviceInfo, b bound) string {
	if b.override != nil {
		return string(in.ID) + " inside override " + b.override.Key
	}
	return string(in.ID)
}

// needsMove reports whether a choice requires a new move. History that merely expired does not.
func (st *step) needsMove(in *serviceInfo, c chain, ch choice, history []policy.EndpointHistory) bool {
	if ch.family != c.move.Family {
		return true
	}
	// An endpoint that is no longer configured leaves the set, so that it does not reappear with
	// its configuration.
	if set := in.configuredIDs(c.move.Set); ch.noneUp != c.move.NoneUp || len(set) != len(c.move.Set) || !slices.Equal(set, in.endpointIDs(ch.set)) {
		return true
	}
	for _, m := range history {
		was := c.history(m.Endpoint)
		// Without a move, a node whose clock is behind would continue the ramp.
		rampEnds := was.Ramp && !m.Ramp && st.timesRamp(in, c)
		if rampEnds || m.Percent != was.Percent || m.SiteLoss && !was.SiteLoss {
			return true
		}
	}
	return false
}

// timesRamp reports whether this node may end a ramp for all nodes. A clock that may be ahead must
// not cut it short, so such a node must have written the move, or have had it for the whole ramp.
func (s *State) timesRamp(in *serviceInfo, c chain) bool {
	return s.expiry.doubt == "" || s.now.Sub(c.receivedAt) >= in.Return.Over
}

func (in *serviceInfo) endpointIDs(set []bool) []policy.EndpointID {
	var ids []policy.EndpointID
	for e, ok := range set {
		if ok {
			ids = append(ids, in.eps[e].ID)
		}
	}
	return ids
}

// configuredIDs returns those of the IDs that are still configured, in the order of the
// configuration.
func (in *serviceInfo) configuredIDs(ids []policy.EndpointID) []policy.EndpointID {
	set := make([]bool, len(in.eps))
	for _, id := range ids {
		if e, ok := in.epOf[id]; ok {
			set[e] = true
		}
	}
	return in.endpointIDs(set)
}

// nextHistory returns the history for the next move.
func (st *step) nextHistory(in *serviceInfo, c chain, views []endpointView, ch choice) []policy.EndpointHistory {
	gate := st.closedGate() != ""
	var history []policy.EndpointHistory
	for e := range views {
		m, v := c.history(in.eps[e].ID), &views[e]
		switch {
		case v.inSet && !ch.set[e]:
			m = st.leaveHistory(in, e, m, v)
		case !v.inSet && ch.set[e]:
			if !m.Left.IsZero() || ch.ramp[e] {
				m.Returned = st.now
			}
			m.SiteLoss, m.Ramp, m.Percent = false, ch.ramp[e], 0
		case !v.inSet && !m.SiteLoss && v.health == policy.Down && st.now.Sub(m.Left) <= st.siteLossWindow():
			m.SiteLoss = st.wholeSiteLost(&in.eps[e])
		}
		if m.Ramp && st.rampPercent(in, m) >= 100 {
			m.Ramp = false // complete, so that a gate can no longer pause it
		}
		m = st.pauseRamp(in, m, gate)
		if ch.set[e] && !m.Ramp && !m.Returned.IsZero() && st.now.Sub(m.Returned) >= failureMemory {
			continue
		}
		if m != (policy.EndpointHistory{Endpoint: m.Endpoint}) {
			history = append(history, m)
		}
	}
	return history
}

// leaveHistory returns the history of an endpoint that leaves the set.
func (st *step) leaveHistory(in *serviceInfo, e int, m policy.EndpointHistory, v *endpointView) policy.EndpointHistory {
	m.Ramp, m.Percent = false, 0
	down := v.health == policy.Down
	if v.eligible && !down {
		return m // it leaves for a preferred endpoint, which is no failure
	}
	m.FailedReturns = failedReturns(m, st.now)
	planned := !slices.ContainsFunc(in.eps[e].at, func(at endpointAtSite) bool { return len(at.routes) == 0 || !st.announcersStopped(at.site) })
	if down && !planned && !m.Returned.IsZero() && st.now.Sub(m.Returned) < failureMemory {
		m.FailedReturns++
	}
	m.Left = st.now
	m.SiteLoss = st.wholeSiteLost(&in.eps[e])
	return m
}

// wholeSiteLost reports whether all sites of an endpoint are down, declared lost or unreachable.
func (st *step) wholeSiteLost(ep *endpointInfo) bool {
	for _, at := range ep.at {
		if st.IsLost(st.ix.sites[at.site].ID) || st.siteUnreachable(at.site) && !st.stoppedCleanly(at.site) {
			continue
		}
		if st.siteHealth(at.site).state != policy.Down {
			return false
		}
	}
	return true
}

// siteLossWindow is the time after an endpoint left in which its whole site can still be found
// lost. When the load balancers of a failed site are found down, the last votes of its nodes are
// still valid.
func (s *State) siteLossWindow() time.Duration { return 2 * s.VoteTTL() }

// siteUnreachable reports whether a site has nodes and none of them is reachable. Exposed nodes do
// not count.
func (s *State) siteUnreachable(site int) bool {
	nodes := slices.DeleteFunc(slices.Clone(s.ix.nodesOf[site]), s.ix.exposed)
	return len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n int) bool { return s.peers[n].reachable })
}

// pauseRamp keeps the weight of a ramp while a gate is closed, and resumes the ramp afterwards.
func (st *step) pauseRamp(in *serviceInfo, m policy.EndpointHistory, gate bool) policy.EndpointHistory {
	switch {
	case m.Ramp && gate && m.Percent == 0:
		m.Percent = st.rampPercent(in, m)
	case m.Ramp && !gate && m.Percent > 0:
		m.Returned = st.now.Add(-in.Return.Over * time.Duration(min(m.Percent, 100)) / 100)
		m.Percent = 0
	}
	return m
}

// moveCause returns the changes of a move and their reasons as text.
func (st *step) moveCause(svc int, b bound, c chain, views []endpointView, ch choice, history []policy.EndpointHistory) string {
	in := &st.ix.services[svc]
	var parts []string
	switch {
	case c.move == nil:
		parts = append(parts, st.firstCause(svc, b))
	case !anyView(views, isInSet):
		parts = append(parts, "the endpoints are no longer configured")
	default:
		for _, id := range c.move.Set {
			if _, ok := in.epOf[id]; !ok {
				parts = append(parts, string(id)+" is no longer configured")
			}
		}
	}
	if ch.noneUp {
		parts = append(parts, "no endpoint is up")
	}
	switch {
	case ch.family != policy.AllFamilies:
		parts = append(parts, "only the health over "+string(ch.family)+" counts")
	case c.family() != policy.AllFamilies && !ch.noneUp:
		parts = append(parts, "both IP families count again")
	}
	if ch.why != "" {
		parts = append(parts, ch.why)
	}
	for e := range views {
		v, name := &views[e], in.endpointName(e)
		switch {
		case ch.noneUp && v.eligible && v.health == policy.Down:
			parts = append(parts, name+" is down"+words.Prefix(": ", st.endpointDownReason(in, e, v)))
		case v.inSet && !ch.set[e]:
			parts = append(parts, name+st.leaveReason(in, e, v))
			if v.eligible && v.health == policy.Down && slices.ContainsFunc(history, func(m policy.EndpointHistory) bool { return m.Endpoint == in.eps[e].ID && m.SiteLoss }) {
				parts = append(parts, "its whole site is down, so it returns "+in.afterSiteLoss())
			}
		case !v.inSet && ch.set[e] && c.move != nil:
			parts = append(parts, name+st.enterReason(in, e, v, c, ch))
		}
	}
	if len(parts) == 0 && c.move.NoneUp {
		parts = append(parts, "an endpoint is up again")
	}
	if len(parts) == 0 {
		for _, m := range history {
			if m.SiteLoss && !c.history(m.Endpoint).SiteLoss {
				// The set is the same, so the cause of the previous move still applies.
				parts = append(parts, c.move.Cause, in.endpointName(in.epOf[m.Endpoint])+" is down with its whole site and returns "+in.afterSiteLoss())
				break
			}
			if m.Percent != c.history(m.Endpoint).Percent {
				parts = append(parts, "a gate pauses or resumes a ramp")
				break
			}
			if c.history(m.Endpoint).Ramp && !m.Ramp {
				parts = append(parts, "the ramp of "+in.endpointName(in.epOf[m.Endpoint])+" has ended")
				break
			}
		}
	}
	const most = 6
	if len(parts) > most {
		parts = append(parts[:most], fmt.Sprintf("and %d more", len(parts)-most))
	}
	return strings.Join(parts, "; ")
}

// moveReason returns the reason of an automatic failover or return, and its evidence.
func (st *step) moveReason(in *serviceInfo, c chain, views []endpointView, ch choice) (policy.MoveReason, string) {
	if c.move == nil || ch.noneUp {
		return "", "" // the first move, or a failure that leaves the answer unchanged
	}
	reason := policy.MoveReason("")
	for e := range views {
		v := &views[e]
		switch {
		case v.inSet && !ch.set[e] && v.eligible && v.health == policy.Down:
			return policy.MoveFailover, st.endpointDownReason(in, e, v)
		case v.inSet && !ch.set[e] && !v.eligible:
			return "", "" // an operator order
		case !v.inSet && ch.set[e]:
			reason = policy.MoveReturn
		}
	}
	return reason, ""
}

// afterSiteLoss describes how an endpoint returns after the loss of its whole site.
func (in *serviceInfo) afterSiteLoss() string {
	switch {
	case !in.Return.AfterSiteLossSame, in.Return.Policy == policy.ReturnManual:
		return "manually"
	case in.Return.Policy == policy.ReturnRamp:
		return "with a ramp over " + in.Return.Over.String()
	}
	return "after its hold"
}

func (st *step) leaveReason(in *serviceInfo, e int, v *endpointView) string {
	switch {
	case !v.eligible && v.inactiveReason != "":
		return " leaves: " + v.inactiveReason
	case !v.eligible:
		return " leaves: it is not eligible"
	case v.health == policy.Down:
		return " is down" + words.Prefix(": ", st.endpointDownReason(in, e, v))
	}
	return " leaves: another endpoint is preferred"
}

func (st *step) enterReason(in *serviceInfo, e int, v *endpointView, c chain, ch choice) string {
	how := ""
	if ch.ramp[e] {
		how = ", with a ramp over " + in.Return.Over.String()
	}
	if o, ok := st.orders.returns[in.ID]; ok && v.ready && v.health == policy.Up && st.now.Sub(o.stamp.Time()) < time.Second {
		if site, known := st.ix.siteOf[o.to]; known && in.eps[e].inSite(site) {
			how += ", returned by an operator"
		}
	}
	left := c.history(in.eps[e].ID).Left
	if freed, drain := st.orders.undrainedAt(in, &in.eps[e]); !left.IsZero() && freed.After(left) {
		how += fmt.Sprintf(", since the drain %s ended at %s", drain, freed.UTC().Format(time.DateTime))
	}
	return " is " + v.healthText() + how
}

// endpointDownReason returns why an endpoint is down, or "". It names the family if the
// other is up.
func (s *State) endpointDownReason(in *serviceInfo, e int, v *endpointView) string {
	switch {
	case v.ipv4 == policy.Down && v.ipv6 == policy.Up:
		return "only IPv4 fails" + words.Prefix(": ", s.downReasonOver(policy.IPv4, in.eps[e].at))
	case v.ipv6 == policy.Down && v.ipv4 == policy.Up:
		return "only IPv6 fails" + words.Prefix(": ", s.downReasonOver(policy.IPv6, in.eps[e].at))
	}
	return s.downReasonOver(v.family, in.eps[e].at)
}

// downReasonOver returns the reason of the first failed check of an endpoint over a family, or "".
func (s *State) downReasonOver(f policy.Family, sites []endpointAtSite) string {
	for _, at := range sites {
		at = at.over(f)
		for _, k := range s.ix.siteRequirements[at.site] {
			if s.requirementHealth[k].state == policy.Down {
				return "site " + string(s.ix.sites[at.site].ID) + " is down, " + s.targetReason(s.ix.requirements[k].target)
			}
		}
		if health, _, why := s.memberHealth(at); health == policy.Down {
			return why
		}
		for _, i := range at.targets {
			if i < 0 || s.targetHealth[i].state != policy.Down {
				continue
			}
			if why := s.targetReason(i); why != "" {
				return why
			}
		}
		if health, why := s.routeHealth(at); health == policy.Down {
			return why
		}
	}
	return ""
}

// setText describes the set of the newest move.
func (in *serviceInfo) setText(c chain) string {
	if c.move == nil {
		return "nothing"
	}
	var parts []string
	for _, id := range c.move.Set {
		if e, ok := in.epOf[id]; ok {
			parts = append(parts, in.endpointName(e))
		} else {
			parts = append(parts, string(id))
		}
	}
	text := strings.Join(parts, " ")
	if c.move.NoneUp {
		text += ", none up"
	}
	return text + words.Prefix(", for ", string(c.move.Family))
}
