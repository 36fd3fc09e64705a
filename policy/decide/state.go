package decide

import (
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// defaultRejoinAfter is the default of policy.Config.RejoinAfter.
const defaultRejoinAfter = 10 * time.Minute

// State is the decision state of a node. It is not safe for concurrent use.
type State struct {
	health
	now     time.Time // of the current or last step
	started time.Time

	routes   routeState
	peerWait *peerWait // nil if this node does not wait for peers
	lastVote Vote      // sent last by this node

	// Entries, and the orders in force that result from them.
	entries        map[policy.EntryKey]policy.Entry
	orders         *orders // immutable; replaced on each change
	expiry         expiryClock
	clock          policy.Stamp
	reservedStamps map[policy.EntryKey]policy.Stamp // of orders that are being written to disk
	blocked        []policy.SiteID                  // last value of Effects.Block

	// Moves and answers.
	svcs            []service
	serviceDue      []time.Time                // next change of a service without an event; zero if there is none
	nextServiceDue  time.Time                  // earliest of serviceDue
	touched         []bool                     // services to evaluate; all false between steps
	moves           map[string]*policy.Move    // newest readable move of each chain, by key
	unreadable      map[string]uint64          // number of the newest move of a chain, if a later release wrote it
	endingOverrides map[policy.Stamp]time.Time // expired overrides that may end, and since when
	overrideEndDue  time.Time                  // time to end the next of them; zero if there is none
	rev             *policy.Revision
	answersDigest   [32]byte

	// Status and notifications.
	conflicts   map[policy.EntryKey][]conflict // orders that lost against a later order, since the start
	zonesDigest [8]byte                        // of the zones that this node serves
	findPlain   func(string) policy.PlainName  // in these zones; nil if there are none
	notifier    NotifierStatus
}

// service is the state of a service between steps.
type service struct {
	main       chain
	inOverride map[policy.Stamp]chain // by the stamp of the site override
	answers    []*policy.Answer       // by name
	changed    []time.Time            // by name: see policy.NameStatus
	ttls       []uint32               // TTLs without a pending change, by name
	digests    [][32]byte
	status     *policy.ServiceStatus // cached until the next evaluation, without check results; immutable
	working    []*policy.Answer      // by name: the last answer that was not due to all_down or a wait for peers
	failovers  uint64                // see State.Failovers
}

// chain is the newest move of a service in an epoch or within a site override.
type chain struct {
	move *policy.Move // nil if there is none yet
	// madeAt is the time at which this node made the move; zero if the move is stored. A move takes
	// effect before it is stored. This node stores it at writeAt, unless another node does so
	// first.
	madeAt, writeAt time.Time
	base            *policy.Move // the stored move that it follows; nil if it is the first
	receivedAt      time.Time    // arrival of the newest stored move; zero if this node wrote that move
}

// step is a call of Step or Start: the state and the effects so far.
type step struct {
	*State
	fx              Effects
	touchedServices []int // services to evaluate
	ordersChanged   bool
	// peersChanged reports that a peer became reachable or unreachable, or changed its own state.
	peersChanged  bool
	voteChanged   bool
	routesChanged bool     // a vote on a route may have changed
	changedNames  []string // names whose answers changed
	removedNames  []string
	vipsChanged   bool // an order, the wait for peers or a change of health may have changed the VIPs
}

func newState(cfg *policy.Config, now time.Time) *State {
	s := &State{
		entries: map[policy.EntryKey]policy.Entry{}, moves: map[string]*policy.Move{}, unreadable: map[string]uint64{}, now: now, started: now,
		conflicts: map[policy.EntryKey][]conflict{}, endingOverrides: map[policy.Stamp]time.Time{}, orders: &orders{},
		targetLists: targetLists{map[[32]byte][]policy.TargetID{}, map[[32]byte]time.Time{}}, reservedStamps: map[policy.EntryKey]policy.Stamp{},
	}
	s.useIndex(newIndex(cfg))
	s.startPeers(nil, nil)
	s.startRoutes(nil)
	return s
}

// Start returns the state of a node that starts, from its configuration and the data on its disk.
// Effects.Revision is never nil.
func Start(cfg *policy.Config, stored Stored, now time.Time) (*State, Effects) {
	s := newState(cfg, now)
	st := s.begin(now)
	st.assignTargets(true)
	st.replaceEntries(stored.Entries)
	st.setClock(stored.Clock)
	s.startPeerWait(stored.LastServed, now)
	s.loadHealth(stored, now)
	return s, st.finish(true)
}

// Step applies an event and returns its effects. The time of a state never goes backwards: if now
// is earlier than in the last call, the last time applies. Times of time.Now are compared by their
// monotonic reading, so Step follows a wall clock that is set back.
func Step(s *State, e Event, now time.Time) Effects {
	st := s.begin(now)
	force := false
	switch e := e.(type) {
	case Observed:
		st.applyResults(e)
	case Saving:
		st.reserveStamps(e)
	case Ordered:
		st.releaseStamps(e)
		st.applyEntries(e, true)
	case Reconfigured:
		st.reconfigure(e.Config)
		force = true
	case ZonesLoaded:
		st.zonesDigest, st.findPlain, st.peersChanged = e.Digest, e.Find, true
	case Merged:
		st.applyEntries(e, false)
	case VotesReceived:
		st.receiveVotes(e)
	case Synced:
		st.markSynced(e)
	case ReasonsReceived:
		st.receiveReasons(e)
	case TargetListReceived:
		st.receiveTargetList(e)
	case TombstonesRemoved:
		st.removeTombstones(e)
	case Resynced:
		st.replaceEntries(e)
		force = true
	case Discarded:
		st.discardEntries(e)
	case Countersigned:
		st.setCountersigners(e)
	case Resolved:
		st.writeAddresses(e)
	case Delivered:
		st.recordSent(e)
	case NotifierStatus:
		st.notifier, st.peersChanged = e, true
	case ClockChecked:
		st.setClock(policy.ClockVerdict(e))
	case Routed:
		st.routes.own, st.routesChanged = e, true
	case FailingVIPs:
		st.routes.failing, st.routesChanged = e, true
	case Stopping:
		st.startStopping()
	case Tick:
	}
	return st.finish(force)
}

// Revision returns the newest revision.
func (s *State) Revision() *policy.Revision { return s.rev }

// useIndex replaces the index and resets all state that depends on it.
func (s *State) useIndex(ix *index) {
	s.ix = ix
	s.targets = make([]target, len(ix.targets))
	s.paths = make([]path, len(ix.sites))
	s.svcs = make([]service, len(ix.services))
	s.serviceDue, s.nextServiceDue = make([]time.Time, len(ix.services)), time.Time{}
	s.touched = make([]bool, len(ix.services))
	s.probed, s.checks = make([]bool, len(ix.targets)), checkCounts{}
	s.failing = map[int]struct{}{}
	s.targetHealth, s.requirementHealth = make([]combinedHealth, len(ix.targets)), make([]combinedHealth, len(ix.requirements))
	s.votingSites = nil
	for i := range s.svcs {
		s.svcs[i].inOverride = map[policy.Stamp]chain{}
		s.svcs[i].answers = make([]*policy.Answer, len(ix.services[i].Names))
		s.svcs[i].working = make([]*policy.Answer, len(ix.services[i].Names))
		s.svcs[i].changed = make([]time.Time, len(ix.services[i].Names))
		s.svcs[i].ttls = make([]uint32, len(ix.services[i].Names))
		s.svcs[i].digests = make([][32]byte, len(ix.services[i].Names))
	}
}

// fork returns a copy for dry runs. Steps of the copy do not change s.
func (s *State) fork() *State {
	f := *s
	f.targets = slices.Clone(s.targets)
	f.paths = slices.Clone(s.paths)
	f.failing = maps.Clone(s.failing)
	f.peers = slices.Clone(s.peers)
	if own := s.ix.self; own >= 0 {
		f.peers[own].states = slices.Clone(s.peers[own].states)
	}
	f.targetLists = targetLists{maps.Clone(s.targetLists.known), maps.Clone(s.targetLists.requested)}
	f.targetHealth, f.requirementHealth = slices.Clone(s.targetHealth), slices.Clone(s.requirementHealth)
	f.entries = maps.Clone(s.entries)
	f.svcs = slices.Clone(s.svcs)
	for i := range f.svcs {
		f.svcs[i].inOverride = maps.Clone(s.svcs[i].inOverride)
		f.svcs[i].answers = slices.Clone(s.svcs[i].answers)
		f.svcs[i].working = slices.Clone(s.svcs[i].working)
		f.svcs[i].changed = slices.Clone(s.svcs[i].changed)
		f.svcs[i].ttls = slices.Clone(s.svcs[i].ttls)
		f.svcs[i].digests = slices.Clone(s.svcs[i].digests)
	}
	f.serviceDue = slices.Clone(s.serviceDue)
	f.touched = slices.Clone(s.touched)
	f.conflicts, f.reservedStamps = maps.Clone(s.conflicts), maps.Clone(s.reservedStamps)
	f.moves, f.unreadable, f.endingOverrides = maps.Clone(s.moves), maps.Clone(s.unreadable), maps.Clone(s.endingOverrides)
	if s.peerWait != nil {
		h := *s.peerWait
		h.waitingPeers = maps.Clone(h.waitingPeers)
		f.peerWait = &h
	}
	return &f
}

func (s *State) begin(now time.Time) *step {
	if now.After(s.now) {
		s.now = now
	}
	return &step{State: s}
}

// touch marks services for evaluation in this step.
func (st *step) touch(svcs ...int) {
	for _, i := range svcs {
		if !st.touched[i] {
			st.touched[i] = true
			st.touchedServices = append(st.touchedServices, i)
		}
	}
}

func (st *step) touchAll() {
	for i := range st.svcs {
		st.touch(i)
	}
}

// finish evaluates all touched services and everything that is due, and returns the effects. The
// caller sets force to publish a revision even if no answer changed.
func (st *step) finish(force bool) Effects {
	st.expireVotes()
	if st.due(st.orders.nextChange) {
		st.ordersChanged = true
		st.touchAll()
	}
	if st.due(st.nextServiceDue) {
		for i, at := range st.serviceDue {
			if st.due(at) {
				st.touch(i)
			}
		}
	}
	if st.ordersChanged {
		st.rereadOrders()
	}
	st.followPeers()
	if st.routesChanged || st.peersChanged || st.ordersChanged || st.due(st.routes.due) {
		st.countRoutes()
	}
	decided := st.evaluateTouched()
	for (decided || st.ordersChanged || st.due(st.overrideEndDue)) && st.endExpiredOverrides() {
		st.rereadOrders()
		st.evaluateTouched()
	}
	st.publish(force)
	st.sendVote()
	st.fx.Wake = st.nextWake()
	return st.fx
}

// due reports whether at has been reached. The zero time is never due.
func (s *State) due(at time.Time) bool { return !at.IsZero() && !at.After(s.now) }

// followPeers updates quorum, checks and the wait for peers after a change of peers or orders.
func (st *step) followPeers() {
	if st.peersChanged {
		st.updateQuorum()
		st.assignTargets(false)
	}
	if st.peersChanged || st.ordersChanged || st.due(st.coldStartDue()) {
		st.checkPeerWait()
		st.updateQuorum()
	}
}

// rereadOrders reads the orders after a change. If the set of suspended orders changed, any service
// may be affected.
func (st *step) rereadOrders() {
	before := st.orders
	st.orders = st.readOrders()
	st.vipsChanged = true
	if !sameSuspended(before, st.orders) {
		st.touchAll()
	}
	st.logEndedDrains(before)
	st.updateVotingSites()
	if now := st.BlockedSites(); !slices.Equal(now, st.blocked) {
		st.blocked, st.fx.Block = now, now
	}
}

// evaluateTouched evaluates the touched services in the order of the configuration. It reports
// whether there were any.
func (st *step) evaluateTouched() bool {
	if len(st.touchedServices) == 0 {
		return false
	}
	slices.Sort(st.touchedServices)
	for _, i := range st.touchedServices {
		st.touched[i] = false
		st.evaluateService(i)
	}
	st.touchedServices, st.nextServiceDue = st.touchedServices[:0], time.Time{}
	for _, at := range st.serviceDue {
		st.nextServiceDue = sooner(st.nextServiceDue, at)
	}
	return true
}

// nextWake returns the next time at which something changes without an event, or the zero time.
func (st *step) nextWake() time.Time {
	next := st.orders.nextChange
	for _, at := range []time.Time{st.voteExpiry, st.nextServiceDue, st.coldStartDue(), st.overrideEndDue, st.routes.due} {
		next = sooner(next, at)
	}
	return next
}

// sooner returns the earlier of two times. A zero time means never.
func sooner(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func (st *step) logChange(kind, subject, before, after, why string) {
	st.fx.Changes = append(st.fx.Changes, Change{Kind: kind, Subject: subject, Before: before, After: after, Why: why})
}

// reconfigure applies a new configuration. It keeps the moves of unchanged services and the health
// of targets. A changed check continues from the state of the former one.
func (st *step) reconfigure(cfg *policy.Config) {
	s, oldIx, oldTargets, oldPaths, oldSvcs := st.State, st.ix, st.targets, st.paths, st.svcs
	oldHere, oldVerdicts, oldNeeds, oldPeers := st.probed, st.targetHealth, st.requirementHealth, st.peers
	s.useIndex(newIndex(cfg))
	s.startPeers(oldIx, oldPeers)
	s.startRoutes(oldIx)
	for i, former := range s.ix.counterparts(oldIx.targetList) {
		if agree(former, func(old int) policy.HealthState { return oldTargets[old].state }) {
			old := former[0]
			s.targets[i] = oldTargets[old]
			s.probed[i], s.targetHealth[i] = oldHere[old], oldVerdicts[old]
			st.trackFailing(i)
		}
		if _, ok := oldIx.targetOf[s.ix.targets[i].ID]; !ok { // an entry on disk may be from an earlier configuration
			st.storeHealth(i)
		}
	}
	s.keepRequirements(oldIx, oldNeeds)
	s.resetOwnVote()
	st.assignTargets(true)
	for id, i := range s.ix.siteOf {
		if old, ok := oldIx.siteOf[id]; ok {
			s.paths[i] = oldPaths[old]
		}
	}
	for i := range oldSvcs {
		st.keepAnswers(oldIx, i, oldSvcs[i])
		if svc, ok := s.ix.svcOf[oldIx.services[i].ID]; ok {
			s.svcs[svc].failovers = oldSvcs[i].failovers
		}
	}
	s.loadChains()
	s.loadAddresses()
	if !s.ix.exposed(s.ix.self) {
		st.inheritAddresses(oldIx)
	}
	st.ordersChanged = true
	st.touchAll()
	st.checkIsolation()
}

// keepAnswers copies the answers of service i of the old index, so that unchanged answers stay the
// same pointers. It records the names that no longer exist.
func (st *step) keepAnswers(oldIx *index, i int, old service) {
	for n, name := range oldIx.services[i].Names {
		ref, ok := st.ix.nameOf[name]
		if !ok {
			st.removedNames = append(st.removedNames, name)
			if old.answers[n] != nil {
				st.answersDigest = xor(st.answersDigest, old.digests[n])
			}
			continue
		}
		st.svcs[ref.svc].answers[ref.name] = old.answers[n]
		st.svcs[ref.svc].ttls[ref.name] = old.ttls[n]
		st.svcs[ref.svc].changed[ref.name] = old.changed[n]
		st.svcs[ref.svc].digests[ref.name] = old.digests[n]
	}
}

// keepRequirements copies the health of the requirements that remain.
func (s *State) keepRequirements(oldIx *index, old []combinedHealth) {
	for k, n := range s.ix.requirements {
		for was, o := range oldIx.requirements {
			if o.name == n.name && oldIx.sites[o.site].ID == s.ix.sites[n.site].ID {
				s.requirementHealth[k] = old[was]
			}
		}
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
