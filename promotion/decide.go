package promotion

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

const (
	// syncExpiry is the time since the pair was in sync after which no member is claimed from a free
	// register. An operator's failover takes effect only later.
	syncExpiry = database.QuietTime
	// fenceDelay is the time that a claim of the primary may take, with an election and a second owner.
	fenceDelay = 3 * time.Second
)

// view has everything on which a voter bases a decision about one database.
type view struct {
	failover *database.Failover
	self     Voter
	voters   []Voter
	register register.Register
	facts

	own       sighting
	sightings map[policy.NodeID]sighting // those that are fresh, also own
	members   map[policy.SiteID]memberView
	awake     time.Duration // for which this node has run without a pause
	inSync    time.Duration // since any voter has seen the pair in sync
	inSyncAt  time.Time

	released   policy.SiteID   // the primary when this node last saw a free register; "" if it never did
	cutOff     []policy.SiteID // members outside the pair that can't catch up
	rebuilding []policy.SiteID // members whose rebuild has begun or is unavoidable, and has not ended
}

// facts come from the entries of the cluster.
type facts struct {
	held       bool               // by a run of a plan
	yields     bool               // that run gives way if the primary is down
	recorded   policy.SiteID      // of the member that was promoted last; "" if there is none
	replaced   []policy.SiteID    // whose members do not follow it yet
	promoted   time.Time          // start of that promotion; zero if there was none
	sameData   bool               // that promotion has chosen a replica of the pair, and no server that an operator has named
	reverted    *replicaset.Revert // nil unless the position of the primary went back
	copies     []policy.SiteID    // members that need a full copy
	drained    []policy.SiteID
	promotions int // automatic ones in the last hour
}

// memberView is a member of the pair, as this node has seen it last.
type memberView struct {
	check
	history
	behind, stranger bool          // see watched
	err              error         // of the last check
	current          bool          // the check is recent, and newer than the register
	confirmed        bool          // it is a waiting primary, and its replica owes nothing or makes progress
	compared         bool          // it is a primary, and was compared with a recent position of its replica
	unconfirmed      time.Duration // for which it is a waiting primary that is not in sync
}

func (m memberView) is(role database.Role) bool { return m.current && m.Role == role }

// verb is the kind of an action.
type verb string

const (
	toClaim   verb = "claim"
	toRelease verb = "release"
	toFence   verb = "fence"
	toOpen    verb = "open"
	toReport  verb = "report"
	toRejoin  verb = "rejoin"
	toRecord  verb = "record"
)

// action is a procedure for the member at a site.
type action struct {
	Verb verb          `json:"verb"`
	Site policy.SiteID `json:"site"`
}

// decision is the result of decide.
type decision struct {
	primary   policy.SiteID // "" if it is unknown
	cause     Cause         // for which the replica must replace the primary; "" if there is none
	actions   []action      // that are necessary, the most urgent first
	obstacles []Obstacle    // without Since
	stuck     bool          // there is a cause, but an obstacle forbids the claim
}

// decide returns the actions that a pair needs now. A wrong decision can cost time, but no row: the
// procedures and the register are safe in any order.
func decide(v view) decision {
	if v.recorded != "" && v.failover.Other(v.recorded) == "" {
		return decision{primary: v.recorded, obstacles: []Obstacle{{Reason: OtherMetro, Site: v.recorded}}}
	}
	d := decision{primary: v.primary()}
	if d.primary != "" && v.yields && v.failure(d.primary) != ReplicaAhead && v.down(d.primary) != "" {
		v.held = false // the run can't continue without its primary
	}
	d.obstacles = v.obstacles(d.primary)
	if d.primary == "" {
		return d
	}
	replica := v.failover.Other(d.primary)
	d.cause = v.failure(d.primary)
	d.stuck = d.cause != "" && len(d.obstacles) > 0 && !v.claimed(replica)
	d.obstacles = append(d.obstacles, v.risks(d.primary)...)
	if v.held || v.own.Observe {
		return d
	}
	add := func(needed bool, what verb, site policy.SiteID) {
		if needed {
			d.actions = append(d.actions, action{what, site})
		}
	}
	p := v.members[d.primary]
	add(p.is(database.Primary) && v.mustFence(d.primary), toFence, d.primary)
	add(v.members[replica].is(database.Replica) && v.members[replica].Writable, toFence, replica)
	for _, site := range v.unrecorded(d.primary) {
		add(true, toRecord, site)
	}
	switch {
	case d.cause != "":
		add(v.members[replica].current && !d.stuck && v.mayReplace(d.primary), toClaim, replica)
	case p.is(database.Replica):
		add(v.claimed(d.primary) && !v.lacks(d.primary), toClaim, d.primary) // an owner has not finished its promotion
	case p.is(database.Primary):
		reported := !v.unreported(d.primary)
		add(v.mustRunAlone(d.primary) && v.mayRunAlone(d.primary), toClaim, d.primary)
		add(p.fenced() && p.confirmed, toOpen, d.primary)
		add(!reported && !p.fenced(), toReport, d.primary)
		add(reported && v.mustRelease(d.primary), toRelease, d.primary)
		for _, site := range v.detached(d.primary) {
			add(reported && (!p.fenced() || v.failover.NeverAlone && site == replica), toRejoin, site)
		}
	}
	return d
}

func (v view) claimed(site policy.SiteID) bool {
	return v.register.State == register.Claimed && v.register.Site == site
}

// majority reports whether more than half of all voters have a fresh sighting of a member that matches.
func (v view) majority(site policy.SiteID, matches func(memberSighting) bool) bool {
	n := 0
	for _, s := range v.sightings {
		if matches(s.Members[site]) {
			n++
		}
	}
	return 2*n > len(v.voters)
}

// anyVoter reports whether a voter has a fresh sighting that matches.
func (v view) anyVoter(matches func(sighting) bool) bool {
	for _, s := range v.sightings {
		if matches(s) {
			return true
		}
	}
	return false
}

// down returns the reason why a majority considers a member down, or "".
func (v view) down(site policy.SiteID) Cause {
	after := v.failover.After
	switch {
	case v.awake < after: // the sightings may have waited in a queue
	case v.majority(site, func(m memberSighting) bool { return m.Silent >= after }):
		return NoReply
	case v.majority(site, func(m memberSighting) bool { return m.Silent >= after || m.Unflushed >= max(flushLimit, after) }):
		return NoFlush
	}
	return ""
}

// failure returns the reason why the replica must replace the primary, or "".
func (v view) failure(primary policy.SiteID) Cause {
	if v.revert(primary) != nil {
		return ReplicaAhead
	}
	return v.down(primary)
}

// ranAlone reports whether a member may have acknowledged commits alone, although the register is free.
func (v view) ranAlone(site policy.SiteID) bool {
	m := v.members[site]
	seen := v.anyVoter(func(s sighting) bool { return s.Members[site].Alone && s.Register.Token == v.register.Token })
	// A member that an operator has just rebuilt is a fenced primary, but no promotion gives it another identity.
	other := v.members[v.failover.Other(site)]
	rebuilt := m.fenced() && site != v.register.Site && other.pair.Waits && m.pair.Identity != other.pair.Identity
	givenUp := site != v.register.Site && slices.Contains(v.copies, site)
	return v.register.State == register.Free && !givenUp && (seen || m.is(database.Primary) && !m.pair.Waits && !rebuilt)
}

// ahead reports whether any voter has found transactions on a member that its primary lacks.
func (v view) ahead(site policy.SiteID) bool {
	return v.anyVoter(func(s sighting) bool { return s.Members[site].Ahead })
}

// answers reports whether any voter has just read the role of a member.
func (v view) answers(site policy.SiteID) bool {
	return v.anyVoter(func(s sighting) bool { return s.Members[site].Known })
}

// primary returns the member of the pair that is the primary or must become it, or "".
func (v view) primary() policy.SiteID {
	if v.revert(v.register.Site) != nil { // it may even be a replica again
		return v.register.Site
	}
	var primaries []policy.SiteID
	for _, site := range v.failover.Pair {
		m, other := v.members[site], v.members[v.failover.Other(site)]
		if m.Role != database.Primary {
			continue
		}
		primaries = append(primaries, site)
		// A working pair outranks the register: a claim can be committed late, or its run be rolled back.
		if other.current && other.follows(m.check) && v.down(site) == "" {
			return site
		}
	}
	switch {
	case v.failover.Other(v.register.Site) != "":
		return v.register.Site
	case v.recorded == "" && len(primaries) == 1:
		return primaries[0]
	}
	return v.recorded
}

// mustRunAlone reports whether a primary needs a claim.
func (v view) mustRunAlone(primary policy.SiteID) bool {
	p := v.members[primary]
	if !v.claimed(primary) {
		differs := slices.Contains(v.copies, v.failover.Other(primary)) // a release can overtake that record
		return p.unconfirmed >= v.failover.After || !p.pair.Waits || v.replicaDrained(primary) || differs
	}
	if !p.pair.Waits {
		return p.fenced()
	}
	if v.failover.NeverAlone { // the claim only completes a promotion; mustFence applies afterwards
		return p.fenced() && v.unreported(primary)
	}
	linked, _, _ := p.confirmations()
	releasing := v.anyVoter(func(s sighting) bool { return s.Action.Verb == toRelease })
	return p.fenced() || p.unconfirmed >= v.failover.After || !linked && !releasing || v.replicaDrained(primary)
}

// replicaDrained reports whether the primary must not wait, because an operator may stop the replica.
func (v view) replicaDrained(primary policy.SiteID) bool {
	return !v.failover.NeverAlone && slices.Contains(v.drained, v.failover.Other(primary))
}

// mayRunAlone reports whether a primary can be claimed. That ends the chance of a promotion, and the other
// member can then be rebuilt. That member may be a primary too: while it waits, it acknowledges nothing.
func (v view) mayRunAlone(primary policy.SiteID) bool {
	if v.register.State != register.Free {
		return v.claimed(primary)
	}
	replica := v.failover.Other(primary)
	failing := v.majority(primary, func(m memberSighting) bool { return m.Silent >= v.failover.After/2 })
	// A primary that has just returned can have an old copy of its data. One that has waited was compared meanwhile.
	p := v.members[primary]
	unchecked := !p.compared && p.unconfirmed < v.failover.After && v.answers(replica)
	return (v.inSync <= syncExpiry || v.unmoved(primary)) && !failing && !unchecked && !v.ahead(replica) && !v.ranAlone(replica)
}

// unmoved reports whether no operator can have promoted the replica of a free register. Each such failover is
// recorded by at least one voter before it takes effect, so all voters must answer.
func (v view) unmoved(primary policy.SiteID) bool {
	return v.register.Site == primary && !slices.ContainsFunc(v.voters, func(n Voter) bool {
		s := v.sightings[n.Name]
		return !s.Unmoved || s.Register.Token != v.register.Token
	})
}

// mustFence reports whether the commits of a primary have waited for so long that its claim has failed,
// or does not end the waiting. A client that cancels such a commit gets a success. Their sessions also take
// all connections, and block the copy of a MariaDB server, so that the replica could never return.
// A primary whose position went back is fenced too: each commit would add to the loss.
func (v view) mustFence(primary policy.SiteID) bool {
	p := v.members[primary]
	chosenElsewhere := p.wasFenced && !v.own.Leader // this voter may lack the record of an operator's failover
	return (v.stalled(primary) || v.revert(primary) != nil && !chosenElsewhere) && !p.fenced()
}

// stalled reports whether the commits of a primary have waited for longer than a claim takes.
func (v view) stalled(primary policy.SiteID) bool {
	p := v.members[primary]
	return p.unconfirmed >= v.failover.After+fenceDelay && !p.confirmed
}

// mustRelease reports whether the pair is connected, and the register does not describe it.
func (v view) mustRelease(primary policy.SiteID) bool {
	replica := v.failover.Other(primary)
	p, r := v.members[primary], v.members[replica]
	differs := slices.Contains(v.rebuilding, replica) || v.errant(replica) != ""
	if !r.current || !r.follows(p.check) || differs || v.replicaDrained(primary) && v.mayRunAlone(primary) {
		return false
	}
	ranAlone := !p.pair.Waits || v.own.Members[primary].Alone || v.own.Members[replica].Alone
	return v.register.State != register.Free || v.register.Site != primary || ranAlone || v.restarted(replica)
}

// restarted reports whether a replica has started again since the release.
func (v view) restarted(replica policy.SiteID) bool {
	r := v.members[replica]
	return v.register.Started != "" && r.is(database.Replica) && r.pair.Started != v.register.Started
}

// unreported reports whether a claim has promoted a member, and the cluster has no record of that.
func (v view) unreported(site policy.SiteID) bool {
	switch {
	case !v.claimed(site) || v.recorded == site:
		return false
	case v.released != "":
		return v.released != site
	}
	return v.recorded != "" || v.members[v.failover.Other(site)].is(database.Primary)
}

// detached returns the members that must be made replicas of the primary.
func (v view) detached(primary policy.SiteID) []policy.SiteID {
	replica := v.failover.Other(primary)
	list := slices.DeleteFunc(slices.Concat(v.replaced, v.rebuilding, v.cutOff), func(s policy.SiteID) bool { return s == primary || s == replica })
	// From a free register, the replica may be needed next, with the transactions that it has not applied.
	if r := v.members[replica]; v.claimed(primary) || v.register.State == register.Unknown {
		inMaintenance := r.Role == database.Replica && slices.Contains(v.drained, replica)
		if r.current && !r.follows(v.members[primary].check) && !inMaintenance && v.errant(replica) == "" || slices.Contains(v.rebuilding, replica) {
			list = append(list, replica)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// obstacles returns the reasons why the replica could not be promoted now.
func (v view) obstacles(primary policy.SiteID) []Obstacle {
	var list []Obstacle
	add := func(present bool, reason Reason, site policy.SiteID, detail string) {
		if present {
			list = append(list, Obstacle{Reason: reason, Site: site, Detail: detail})
		}
	}
	replica, free := v.failover.Other(primary), v.register.State == register.Free
	p, r := v.members[primary], v.members[replica]
	add(v.own.Observe, Observing, "", "")
	add(v.held, HeldByRun, "", "")
	if v.diverged(primary) {
		add(true, Diverged, primary, v.revert(primary).String())
	}
	add(!v.anyVoter(func(s sighting) bool { return s.Leader }), NoMajority, "", "")
	add(v.register.State == register.Unknown, NeverInSync, "", errorText(cmp.Or(p.err, r.err)))
	add(v.register.State == register.Claimed, RunsAlone, v.register.Site, "")
	add(v.ranAlone(primary), RunsAlone, primary, "")
	add(free && v.inSync > syncExpiry, NotInSyncLately, "", errorText(cmp.Or(p.err, r.err)))
	add(free && (v.restarted(replica) || v.lacks(replica) || slices.Contains(v.copies, replica)), Restarted, replica, "")
	add(replica != "" && !v.answers(replica), ReplicaDown, replica, errorText(r.err))
	for _, site := range v.failover.Pair {
		own := v.members[site].pair.Obstacles
		for _, text := range own {
			add(true, Setting, site, text)
		}
		i := slices.IndexFunc(v.voters, func(n Voter) bool { return v.sightings[n.Name].Members[site].Unfit })
		if len(own) == 0 && i >= 0 && !v.own.Members[site].Known {
			add(true, Setting, site, fmt.Sprintf("run pharos databases on node %s, which has read it", v.voters[i].Name))
		}
	}
	add(v.promotions >= v.failover.MaxPerHour, TooOften, "", "")
	return list
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// turn returns the number of voters that go before this one with an action. ok is false if this voter
// must not start it. A voter at the member's site goes first.
func (v view) turn(a action, primary policy.SiteID) (before int, ok bool) {
	able := func(n Voter) bool {
		s, fresh := v.sightings[n.Name]
		reaches := func(site policy.SiteID) bool { return s.Members[site].Known }
		switch {
		case !fresh || s.Observe:
			return false
		case a.Verb == toFence:
			stalled := a.Site == primary && v.revert(primary) == nil // only a voter at its site can be sure of that
			return (n.Site == a.Site || !stalled) && reaches(a.Site)
		case a.Verb == toRecord:
			return n == v.self // only this voter may have the evidence
		case a.Verb == toOpen, a.Verb == toReport:
			return reaches(a.Site)
		case a.Verb == toRelease:
			return s.Leader && reaches(a.Site) && reaches(v.failover.Other(a.Site))
		case a.Verb == toRejoin:
			return s.Leader && reaches(primary)
		}
		return s.Leader && reaches(a.Site)
	}
	order := slices.DeleteFunc(slices.Clone(v.voters), func(n Voter) bool { return !able(n) })
	for _, n := range order {
		running := v.sightings[n.Name].Action
		// Only a claim interrupts another owner, and not if that is the same claim.
		if n != v.self && running != (action{}) && (running == a || a.Verb != toClaim && a.Verb != toFence && a.Verb != toRejoin) {
			return 0, false
		}
	}
	remote := func(n Voter) int {
		if n.Site == a.Site {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(order, func(x, y Voter) int { return cmp.Compare(remote(x), remote(y)) })
	before = slices.Index(order, v.self)
	return before, before >= 0
}

// urgent reports whether a claim may end the session that has the lock: writes are blocked, or its owner may be unreachable.
func (v view) urgent(d decision) bool {
	p := v.members[d.primary]
	return d.cause != "" || p.pair.Waits && !p.confirmed || len(v.sightings) < len(v.voters)
}
