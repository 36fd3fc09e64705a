package failover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	checkInterval = 200 * time.Millisecond
	// stale is the age at which the sighting of a voter no longer counts. A voter that has not run for as long was frozen.
	stale = time.Second
	// checkExpiry is the age at which the role of a member is no longer known. It also limits one check.
	checkExpiry = 2 * time.Second
	// firstCheckLimit applies after the first check of a session has run out of time. That check fills the caches
	// of its server process, so on a busy host each new session would fail in the same way.
	firstCheckLimit = 10 * time.Second
	// echoExpiry limits the round trip of sightings between two voters.
	echoExpiry = 2 * time.Second
)

// badDSN reports whether a check has failed before it could ask the server.
func badDSN(err error) bool {
	return database.FaultOf(err) == database.InvalidDSN || errors.Is(err, fs.ErrNotExist)
}

// check is the state of a member at a moment.
type check struct {
	database.Condition
	pair            database.PairState
	address         string
	asked, answered time.Time
}

// fenced reports whether Open would change a primary.
func (c check) fenced() bool { return c.ReadOnly && !c.Open }

// follows reports whether c is a working replica of a primary.
func (c check) follows(primary check) bool {
	return c.Role == database.Replica && c.Stopped == "" && c.Follows == primary.address
}

// confirmations returns the evidence of a primary for its replica. mark changes with each confirmation,
// and owed is true if a confirmation is outstanding.
func (c check) confirmations() (linked bool, mark string, owed bool) {
	linked, mark, owed = c.Waiting, c.pair.Confirmed, c.pair.Waiting > 0
	for _, s := range c.Standbys {
		if s.Sync {
			return true, s.Confirmed.String(), owed || !s.Confirmed.Covers(c.Written)
		}
	}
	return linked, mark, owed
}

// waitsForThird reports whether a primary lists a server other than its replica whose confirmations it accepts.
func (c check) waitsForThird(replica check) bool {
	third := func(s database.Standby) bool { return s.Sync && !strings.EqualFold(s.Name, replica.Name) }
	return replica.Name != "" && slices.ContainsFunc(c.Standbys, third)
}

// watched has the results of the checks of one member.
type watched struct {
	check // the last that has succeeded
	history
	err      error     // of the last check
	replied  time.Time // last time
	stranger bool      // another server answers at its address
	met      time.Time // when that server first answered
	returned time.Time // of the first check after a gap or a failed check; zero until then

	unflushed    time.Time // start of the first flush that has failed since a success; zero if there is none
	flushFailed  bool      // the last flush of this voter has ended with any error
	flushSkipped bool      // this voter has left the last flush to another

	waitsSince time.Time // from when it was seen as a waiting primary without a gap; zero if it is none
	owed       bool      // its replica owes it a confirmation
	confirmed  bool      // its replica has confirmed since the check before, or is connected and owes nothing

	fencedHere time.Time // when this voter fenced it; zero if the present fence may be that of another node

	// These describe a primary.
	compared bool // its last check was compared with a recent position of its replica
	// unbroken reports that one session has checked it without a gap since the pair was in sync. It has not restarted then,
	// and its own history shows if it went back.
	unbroken bool
	behind   *replicaset.Revert // its last check has found it behind its replica, on the same timeline; nil otherwise
	// forked is the same for a replica on a later timeline. That is also the case while an operator promotes it.
	forked *replicaset.Revert

	// These last until the register changes: the evidence can be gone when a decision needs it.
	ahead *replicaset.Revert // the last value of behind that its primary had. Its next confirmation also ends this
	alone bool               // see memberSighting

	goal    check     // of a waiting primary, with the position that its replica must reach next
	reached time.Time // of the last goal that its replica has reached
	doubted bool      // its last confirmation may have come from a third server
}

// confirmedByReplica reports whether the confirmations of a waiting primary come from the other member of the pair.
// MariaDB does not name their source, so that member must keep up with the positions of the primary.
func (m *watched) confirmedByReplica(replica check) bool {
	isOwnReplica := replica.Role == database.Replica && replica.Follows == m.address
	reachedGoal := isOwnReplica && m.goal.Written != nil && replica.Received.Covers(m.goal.Written)
	if reachedGoal {
		m.reached, m.goal = m.goal.answered, check{}
	}
	if m.goal.Written == nil {
		m.goal = m.check
	}
	named := replica.Name != "" && len(m.Standbys) > 0
	return named || m.answered.Sub(m.reached) < checkExpiry
}

// received is the last sighting of another voter.
type received struct {
	sighting
	at time.Time
}

// watcher checks the members of a pair, and collects the results of the other voters.
type watcher struct {
	failover *database.Failover
	self     policy.NodeID
	voters   []Voter
	observe  bool
	pair     *pair
	redials  limit

	mu        sync.Mutex // guards the fields below
	members   map[policy.SiteID]*watched
	outsiders map[policy.SiteID]outsider
	peers     map[policy.NodeID]received
	echoes    map[policy.NodeID]int64 // Sent of the last sighting, also if that did not count
	ticked    time.Time               // last sign that this node runs
	awake     time.Time               // since when it runs without a pause
	ownInSync time.Time               // last time at which this node saw the pair in sync
	inSync    time.Time               // the same for all voters
}

func newWatcher(cfg Config, p *pair, redials limit) *watcher {
	f := p.db.Failover
	return &watcher{
		pair: p, redials: redials, failover: f, self: cfg.Node, voters: cfg.Voters, observe: cfg.Observe,
		outsiders: map[policy.SiteID]outsider{},
		members:   map[policy.SiteID]*watched{f.Pair[0]: {}, f.Pair[1]: {}}, peers: map[policy.NodeID]received{}, echoes: map[policy.NodeID]int64{},
	}
}

// run checks the members until ctx ends. Each kind of check has its own session, because each can hang alone.
func (w *watcher) run(ctx context.Context) {
	var all supervise.WaitGroup
	defer all.Wait()
	for _, site := range w.failover.Pair {
		all.Go(ctx, func() { w.repeat(ctx, site, w.ping, w.pingDue(site)) })
		all.Go(ctx, func() { w.repeat(ctx, site, w.inspect, func() bool { return true }) })
		all.Go(ctx, func() { w.redial(ctx, site) })
		if !w.observe {
			all.Go(ctx, func() { w.flush(ctx, site) })
		}
		if w.pair.db.Engine.WritableReplicas {
			all.Go(ctx, func() { w.searchErrant(ctx, site) })
		}
	}
	for _, m := range w.outsideReplicas() {
		all.Go(ctx, func() { w.watchOutside(ctx, m.Site) })
	}
}

// update changes the results of a member.
func (w *watcher) update(site policy.SiteID, change func(*watched)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(w.members[site])
}

func (w *watcher) member(site policy.SiteID) (m watched) {
	w.update(site, func(current *watched) { m = *current })
	return m
}

// recordReply records the end of a request, and returns its error.
func (w *watcher) recordReply(site policy.SiteID, err error) error {
	if database.FaultOf(err).Down() {
		return err
	}
	// A new server rejects all logins, also that of the replica. After a changed password, the replica stays connected.
	other := w.member(w.failover.Other(site))
	abandoned := other.Role == database.Replica && other.Stopped != "" && time.Since(other.answered) < checkExpiry
	if database.FaultOf(err) == database.LoginRejected && abandoned {
		return err
	}
	w.update(site, func(m *watched) {
		if m.stranger {
			return
		}
		if time.Since(m.replied) > w.failover.After {
			m.unflushed = time.Time{} // no flush could reach it
		}
		m.replied = time.Now()
	})
	return err
}

func (w *watcher) connect(ctx context.Context, site policy.SiteID) (replicaset.Session, error) {
	p, err := w.dial(ctx, site)
	return p, w.recordReply(site, err)
}

func (w *watcher) dial(ctx context.Context, site policy.SiteID) (replicaset.Session, error) {
	return w.pair.host.Watch(ctx, &w.pair.db, w.pair.db.Member(site))
}

// checkLimit returns the time that one check may take.
func (w *watcher) checkLimit() time.Duration { return max(checkExpiry, w.failover.After) }

// repeat runs a check whenever it is due, in one session, which it replaces after an error.
func (w *watcher) repeat(ctx context.Context, site policy.SiteID, do func(context.Context, policy.SiteID, replicaset.Session) error, due func() bool) {
	limit := w.checkLimit()
	for err := error(nil); ctx.Err() == nil; supervise.Sleep(ctx, checkInterval) {
		dialing, cancel := context.WithTimeout(ctx, database.LoginLimit(w.checkLimit(), err))
		var p replicaset.Session
		p, err = w.connect(dialing, site)
		cancel()
		for first := true; err == nil; {
			if due() {
				asking, cancel := context.WithTimeout(ctx, limit)
				err = w.recordReply(site, do(asking, site, p))
				limit = w.checkLimit()
				if first && asking.Err() != nil {
					limit = max(limit, firstCheckLimit)
				}
				first = false
				cancel()
			}
			if err == nil && !supervise.Sleep(ctx, checkInterval) {
				err = ctx.Err()
			}
		}
		if p != nil {
			p.Close()
		}
		w.update(site, func(m *watched) { m.err = err })
	}
}

// pingDue returns a function that reports whether a ping is needed: the other checks have had no reply, or its session would expire.
func (w *watcher) pingDue(site policy.SiteID) func() bool {
	var pinged time.Time
	return func() bool {
		due := w.silence(site) > checkInterval+roundInterval || time.Since(pinged) > database.LockExpiry/2
		if due {
			pinged = time.Now()
		}
		return due
	}
}

// silence returns the time since the last reply of a member.
func (w *watcher) silence(site policy.SiteID) (d time.Duration) {
	w.update(site, func(m *watched) { d = time.Since(m.replied) })
	return d
}

func (*watcher) ping(ctx context.Context, _ policy.SiteID, p replicaset.Session) error {
	return p.Ping(ctx)
}

// redial opens more connections at the start of a silence. Under packet loss, TCP can stall some connections for seconds.
func (w *watcher) redial(ctx context.Context, site policy.SiteID) {
	var all supervise.WaitGroup
	defer all.Wait()
	after := w.failover.After
	for supervise.Sleep(ctx, after/8) {
		if silent := w.silence(site); silent < checkInterval+after/8 || silent > after {
			continue
		}
		leave, ok := w.redials.take()
		if !ok {
			continue
		}
		all.Go(ctx, func() {
			ctx, cancel := context.WithTimeout(ctx, after)
			defer cancel()
			p, err := w.connect(ctx, site)
			if err != nil {
				leave() // only a login counts until its place expires
				return
			}
			p.Close()
		})
	}
}

var errStranger = errors.New("another server answers at its address, for example with an empty data folder")

// inspect reads the state of a member.
func (w *watcher) inspect(ctx context.Context, site policy.SiteID, p replicaset.Session) (err error) {
	defer func() {
		if err != nil {
			w.update(site, func(m *watched) { m.returned = time.Time{} })
		}
	}()
	// The other member's position is older than this one. So a replica is not ahead only because it was asked later.
	other := w.member(w.failover.Other(site)).check
	c := check{address: p.Address(), asked: time.Now()}
	c.pair, c.Condition, err = p.Check(ctx)
	if err != nil && c.pair.Identity == "" {
		return err
	}
	c.answered = time.Now()
	if c.answered.Sub(c.asked) > w.checkLimit() { // the session is ready now, but this result is too old
		return err
	}
	w.update(site, func(m *watched) {
		// An operator can change the identity of a primary that keeps its replica. An earlier check of that replica proves nothing.
		keepsReplica := m.stranger && other.asked.After(m.met) && other.follows(c)
		// A rebuilt server is fenced.
		mayBeRebuilt := c.Role == database.Replica || !c.Writable
		known := err == nil && (mayBeRebuilt || keepsReplica)
		if err == nil && keepsReplica {
			m.identity = c.pair.Identity
		}
		if !m.stranger {
			m.met = c.answered
		}
		m.stranger = m.identity != "" && m.identity != c.pair.Identity && !known
		if m.stranger {
			err = errStranger
		}
	})
	if err == nil {
		w.record(site, c, other)
	}
	return err
}

// record stores a check. other is the last check of the other member that had ended before it began.
func (w *watcher) record(site policy.SiteID, c, other check) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m, replica := w.members[site], w.members[w.failover.Other(site)]
	before := m.check
	c.pair.Waits = c.pair.Waits && !c.waitsForThird(other)
	m.follow(c)
	m.compare(site, other)
	switch c.Role {
	case database.Primary:
		m.followPrimary(site, c, before, other)
		m.compareWithSuccessor(site, c, before, replica.inherited)
	case database.Replica:
		m.followReplica(site, c, before)
	}
	if c.Role != database.Primary {
		replica.ahead = nil
	}
	if c.Role != database.Primary || !c.pair.Waits {
		m.waitsSince, m.owed, m.confirmed = time.Time{}, false, false
		replica.ahead = cmp.Or(m.behind, replica.ahead)
		return
	}
	progress := m.followConfirmations(before, other)
	switch {
	case progress:
		replica.ahead = nil
	case m.confirmed:
		replica.ahead = m.behind
	default: // the primary can write on, and so pass the position of the replica
		replica.ahead = cmp.Or(m.behind, replica.ahead)
	}
	// An idle primary does not notice that its replica is gone.
	connected := m.compared && other.follows(c)
	idle := m.confirmed && connected && replica.ahead == nil
	// A confirmation from a third server, or of a reverted log, says nothing about the pair.
	trusted := !m.doubted && m.revert == nil
	if trusted && (progress || idle) {
		w.recordInSync(c.answered)
		m.identity, replica.identity = c.pair.Identity, c.pair.Identity
		m.unbroken = true
	}
}

// follow makes a check the last one, and forgets all that a gap before it leaves uncertain.
func (m *watched) follow(c check) {
	gap := c.answered.Sub(m.answered) > checkExpiry
	if gap {
		m.waitsSince = time.Time{}
	}
	if gap || m.returned.IsZero() {
		m.returned = c.answered
	}
	sameServer := m.err == nil && c.Role == m.Role && c.pair.Boot == m.pair.Boot
	if gap || !sameServer {
		m.unbroken = false
	}
	opened := !c.fenced() && c.asked.After(m.fencedHere)
	if gap || opened {
		m.fencedHere = time.Time{}
	}
	m.check, m.err = c, nil
}

// justReturned reports whether the checks of a member have worked for less than a turn.
func (m *watched) justReturned() bool {
	return m.returned.IsZero() || m.answered.Sub(m.returned) < turnTime
}

// compare compares the last check of a primary with an earlier check of its replica.
func (m *watched) compare(site policy.SiteID, replica check) {
	recent := m.asked.Sub(replica.answered) < checkExpiry
	m.compared = recent && m.Role == database.Primary && replica.Role == database.Replica
	m.behind, m.forked = nil, nil
	if !m.compared || m.Written.Covers(replica.Received) {
		return
	}
	evidence := &replicaset.Revert{Site: site, From: replica.Received.String(), To: m.Written.String()}
	switch {
	case m.unbroken: // it has lost nothing, so the replica was promoted or rebuilt
	case database.Forked(m.Written, replica.Received):
		m.forked = evidence
	default:
		m.behind = evidence
	}
}

// followConfirmations finds out whether the replica of a waiting primary owes a confirmation. It reports
// whether the primary has got one since the check before.
func (m *watched) followConfirmations(before, replica check) (progress bool) {
	linked, mark, owed := m.confirmations()
	_, markBefore, _ := before.confirmations()
	progress = linked && mark != markBefore && !m.waitsSince.IsZero()
	if m.waitsSince.IsZero() {
		m.waitsSince, m.goal = m.answered, check{}
	}
	// A commit that was canceled no longer waits, but its confirmation is still owed.
	caughtUp := m.compared && replica.Received.Covers(m.Written)
	stillOwed := m.owed && !progress && !caughtUp
	m.owed = owed || stillOwed
	m.confirmed = progress || linked && !m.owed
	// Only a confirmation raises a doubt: a primary whose disk is stuck has a position that no replica can reach.
	m.doubted = !m.confirmedByReplica(replica) && (progress || m.doubted)
	return progress
}

// recordInSync records that this node has seen the pair in sync. w.mu must be held.
func (w *watcher) recordInSync(at time.Time) {
	w.ownInSync, w.inSync = later(w.ownInSync, at), later(w.inSync, at)
}

// released records that this node has proven the pair to be in sync.
func (w *watcher) released() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.recordInSync(time.Now())
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// elapsed returns the time since an event. The monotonic clock stops while a machine is suspended, so the wall clock counts too.
func elapsed(event, now time.Time) time.Duration {
	return min(never, max(0, now.Sub(event), now.Round(0).Sub(event.Round(0))))
}

// receive stores the sighting of another voter. During and just after a pause of this node, messages can be old.
func (w *watcher) receive(from policy.NodeID, s sighting) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if !slices.ContainsFunc(w.voters, func(v Voter) bool { return v.Name == from }) {
		return
	}
	w.echoes[from] = s.Sent
	if now.Sub(time.UnixMilli(s.Echo)).Abs() > echoExpiry || now.Sub(w.ticked) > stale || now.Sub(w.awake) < checkInterval {
		return
	}
	w.peers[from] = received{s, now}
	if s.InSync < never {
		w.inSync = later(w.inSync, now.Add(-s.InSync))
	}
}

// message returns a sighting of this node for another voter.
func (w *watcher) message(to policy.NodeID, s sighting) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	s.Sent, s.Echo = time.Now().UnixMilli(), w.echoes[to]
	message, _ := json.Marshal(s) // has only plain values
	return message
}

// tick records that this node runs, and reports whether it was frozen. That time is no silence of a member.
func (w *watcher) tick(now time.Time) (frozen bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	frozen, w.ticked = now.Sub(w.ticked) > stale, now
	if frozen {
		w.awake = now
	}
	return frozen
}

// fill adds the results of all voters to a view. Checks that began before changed do not count.
func (w *watcher) fill(v *view, now, changed time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	since := func(t time.Time) time.Duration { return now.Sub(later(t, w.awake)) }
	v.awake, v.inSyncAt, v.inSync = since(w.awake), w.inSync, elapsed(w.inSync, now)
	v.members = map[policy.SiteID]memberView{}
	v.own.InSync, v.own.Members = elapsed(w.ownInSync, now), map[policy.SiteID]memberSighting{}
	for site, m := range w.members {
		s := memberSighting{Silent: since(m.replied), Unfit: len(m.pair.Obstacles) > 0, Alone: m.alone, Lacks: m.lacks}
		s.Ahead = m.ahead != nil || m.Role == database.Replica && w.members[w.failover.Other(site)].forked != nil
		s.Unchecked = badDSN(m.err)
		s.Stranger = errors.Is(m.err, errStranger)
		s.FlushFailed = m.flushFailed
		s.Known = s.Silent < stale && now.Sub(m.answered) < checkExpiry
		if !m.unflushed.IsZero() {
			s.Unflushed = since(m.unflushed)
		}
		v.own.Members[site] = s
		next := memberView{
			check: m.check, history: m.history, behind: m.behind, forked: m.forked, ahead: m.ahead, stranger: m.stranger, ownFence: !m.fencedHere.IsZero(),
			err: m.err, confirmed: m.confirmed, compared: m.compared, current: s.Known && m.asked.After(later(changed, w.awake)),
		}
		next.justReturned = m.justReturned()
		// Without recent checks of the primary, it is unknown whether the replica confirms.
		if !m.waitsSince.IsZero() && now.Sub(m.answered) < w.failover.After/2 {
			next.unconfirmed = min(v.inSync, since(m.waitsSince))
		}
		v.members[site] = next
	}
	v.outsiders = maps.Clone(w.outsiders)
	v.sightings = map[policy.NodeID]sighting{}
	for name, r := range w.peers {
		if now.Sub(r.at) < stale {
			v.sightings[name] = r.sighting
		}
	}
}
