package failover

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	// syncExpiry is the time since the pair was in sync after which no member is claimed from a free
	// register. An operator's failover takes effect only later.
	syncExpiry = database.QuietTime
	// fenceDelay is the time that a claim of the primary may take, with an election and a second owner.
	fenceDelay = 3 * time.Second
)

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
	rescues   bool          // a primary that is down must be replaced, or its replacement be finished
	actions   []action      // that are necessary, the most urgent first
	obstacles []Obstacle    // without Since
	stuck     bool          // there is a cause, but an obstacle forbids the claim
}

func (d *decision) add(what verb, site policy.SiteID) {
	d.actions = append(d.actions, action{what, site})
}

// decide returns the actions that a pair needs now. A wrong decision can cost time, but no row: the
// procedures and the register are safe in any order.
func decide(v view) decision {
	if v.recorded != "" && v.failover.Other(v.recorded) == "" {
		d := decision{primary: v.recorded, obstacles: []Obstacle{{Reason: OtherMetro, Site: v.recorded}}}
		if v.refences && !v.own.Observe { // after the run, the guard fences each replaced member
			v.fenceReverted(&d)
		}
		return d
	}
	d := decision{primary: v.primary()}
	if d.primary == "" {
		d.obstacles = v.obstacles("")
		return d
	}
	d.cause = v.failure(d.primary)
	// A successor that has served needs no rescue. Its fence may be that of a later run.
	fencedSince := v.members[d.primary].served && v.members[d.primary].fenced()
	// A switchover that gives up its target claims its source. That replaces no primary, and the run lifts its own fence.
	withdrawn := v.switching && v.members[d.primary].Role == database.Primary
	succeeds := v.replaces(d.primary) && !fencedSince && !withdrawn
	d.rescues = d.cause == NoReply || d.cause == NoFlush || succeeds
	if d.rescues && v.yields { // the run can't continue without its primary
		v.held = false
	}
	d.obstacles = v.obstacles(d.primary)
	d.stuck = d.cause != "" && v.forbidsClaim(d)
	d.obstacles = append(d.obstacles, v.risks(d.primary)...)

	switch {
	case v.own.Observe:
	case v.held && v.refences: // a snapshot ends the fence of the run, whose owner may be gone
		v.fenceReverted(&d)
		recordsPrimary := v.recorded == "" || v.recorded == d.primary
		if recordsPrimary && v.revertUnrecorded(d.primary, d.primary) { // the next owner has not seen its former position
			d.add(toRecord, d.primary)
		}
	case !v.held:
		v.fenceReverted(&d)
		v.fenceOthers(&d)
		for _, site := range v.unrecorded(d.primary) {
			d.add(toRecord, site)
		}
		v.changeRoles(&d)
	}
	return d
}

// forbidsClaim reports whether the replica must not replace a primary that has failed.
func (v view) forbidsClaim(d decision) bool {
	if v.claimed(v.failover.Other(d.primary)) { // the obstacles were checked before that claim
		return v.bothAcknowledged(d.primary)
	}
	return len(d.obstacles) > 0 || v.rival(d.primary) != ""
}

// fenceReverted fences each primary whose position went back, whichever member is claimed. Each commit would add to the loss.
func (v view) fenceReverted(d *decision) {
	for _, site := range v.failover.Pair {
		m := v.members[site]
		open := m.is(database.Primary) && !m.fenced()
		// An operator may have chosen its data, and this voter lack the record of that failover.
		chosenElsewhere := m.wasFenced && !v.own.Leader
		if open && v.revert(site) != nil && !chosenElsewhere {
			d.add(toFence, site)
		}
	}
}

// fenceOthers fences a primary whose commits wait in vain, and a replica that accepts writes.
func (v view) fenceOthers(d *decision) {
	// Its claim has failed, or does not end the waiting. A client that cancels such a commit gets a success.
	// The sessions also take all connections, and block the copy of a MariaDB server, so the replica could never return.
	p := v.members[d.primary]
	open := p.is(database.Primary) && !p.fenced()
	if open && v.stalled(d.primary) && !slices.Contains(d.actions, action{toFence, d.primary}) {
		d.add(toFence, d.primary)
	}
	replica := v.failover.Other(d.primary)
	if r := v.members[replica]; r.is(database.Replica) && r.Writable {
		d.add(toFence, replica)
	}
}

// changeRoles replaces a primary that has failed, finishes a promotion, or looks after a primary that works.
func (v view) changeRoles(d *decision) {
	replica := v.failover.Other(d.primary)
	switch p := v.members[d.primary]; {
	case d.cause != "":
		if v.members[replica].current && !d.stuck && v.mayReplace(d.primary) {
			d.add(toClaim, replica)
		}
	case p.is(database.Replica): // an owner has not finished its promotion
		if v.claimed(d.primary) && !v.lacks(d.primary) && !v.reassigned(d.primary) {
			d.add(toClaim, d.primary)
		}
	case p.is(database.Primary):
		v.keepWritable(d)
		v.restorePair(d)
	}
}

// keepWritable lets a primary run alone, or opens it.
func (v view) keepWritable(d *decision) {
	if v.mustRunAlone(d.primary) && v.mayRunAlone(d.primary) {
		d.add(toClaim, d.primary)
	}
	if p := v.members[d.primary]; p.fenced() && p.confirmed {
		d.add(toOpen, d.primary)
	}
}

// restorePair reports a promotion. After that, it makes all other members replicas, and frees the register.
func (v view) restorePair(d *decision) {
	fenced := v.members[d.primary].fenced()
	if v.unreported(d.primary) { // all nodes must know the primary before the data of another member is replaced
		if !fenced {
			d.add(toReport, d.primary)
		}
		return
	}
	if v.mustRelease(d.primary) {
		d.add(toRelease, d.primary)
	}
	// A voter that has restarted takes any server for the primary. No member must become a copy of an empty one.
	if v.anyVoter(func(s sighting) bool { return s.Members[d.primary].Stranger }) {
		return
	}
	for _, site := range v.detached(d.primary) {
		// Without the permission to run alone, a fenced primary opens only with its replica.
		opensPrimary := v.failover.NeverAlone && site == v.failover.Other(d.primary)
		if !fenced || opensPrimary {
			d.add(toRejoin, site)
		}
	}
}

// mustRunAlone reports whether a primary needs a claim, which lets it acknowledge commits without
// its replica. mayRunAlone reports whether that claim is safe.
func (v view) mustRunAlone(primary policy.SiteID) bool {
	if v.claimed(primary) {
		return v.mustRepeatClaim(primary)
	}
	p := v.members[primary]
	runsAlone := !p.pair.Waits
	replicaDiverged := slices.Contains(v.diverged, v.failover.Other(primary))
	switch {
	case runsAlone:
		// The register must say so, or it would permit a promotion that loses commits.
		return true
	case replicaDiverged:
		// Its confirmations prove nothing. A release can overtake the record that says so.
		return true
	case v.replicaDrained(primary):
		// An operator may stop the replica, and all commits would then wait.
		return true
	}
	return v.replicaLate(primary)
}

// mustRepeatClaim is mustRunAlone for a primary that the register names already. Its claim may be
// unfinished, or a release may have begun and failed.
func (v view) mustRepeatClaim(primary policy.SiteID) bool {
	p := v.members[primary]
	runsAlone := !p.pair.Waits
	switch {
	case runsAlone:
		// The claim is finished once the primary is open too.
		return p.fenced()
	case v.failover.NeverAlone:
		// The claim only completes a promotion. Afterwards, fenceOthers handles a primary that waits.
		promotionUnfinished := p.fenced() && v.unreported(primary)
		return promotionUnfinished
	case p.fenced():
		// The claim has neither ended the waiting nor opened the primary.
		return true
	case v.replicaLate(primary), v.replicaDrained(primary):
		// Its commits wait for the replica, or will as soon as an operator stops that.
		return true
	}

	// Without a connected replica, the next commit would wait. But a release reconnects the replica,
	// and a claim would interrupt it.
	linked, _, _ := p.confirmations()
	releasing := v.anyVoter(func(s sighting) bool { return s.Action.Verb == toRelease })
	return !linked && !releasing
}

// replicaLate reports whether a waiting primary has been out of sync for failover.after or longer.
func (v view) replicaLate(primary policy.SiteID) bool {
	return v.members[primary].unconfirmed >= v.failover.After
}

// mayRunAlone reports whether a primary can be claimed. That ends the chance of a promotion, and the other
// member can then be rebuilt. That member may be a primary too: while it waits, it acknowledges nothing.
func (v view) mayRunAlone(primary policy.SiteID) bool {
	if v.register.State != register.Free {
		return v.claimed(primary)
	}
	p, replica := v.members[primary], v.failover.Other(primary)

	// An operator may have promoted the replica without a majority.
	if v.inSync > syncExpiry && !v.unmoved(primary) {
		return false
	}
	// The primary is about to be down, and the replica to be needed.
	if v.majority(primary, func(m memberSighting) bool { return m.Silent >= v.failover.After/2 }) {
		return false
	}
	// A primary that has just returned can have an old copy of its data. One that has waited was compared meanwhile.
	unchecked := !p.compared && p.unconfirmed < v.failover.After
	if unchecked && v.answers(replica) {
		return false
	}
	// The replica may have acknowledged commits that the primary lacks.
	return !v.ahead(replica) && !v.ranAlone(replica)
}

// mustRelease reports whether the pair is connected, and the register does not describe it.
func (v view) mustRelease(primary policy.SiteID) bool {
	replica := v.failover.Other(primary)
	switch {
	case !v.followed(primary):
		return false
	case slices.Contains(v.rebuilding, replica), v.errant(replica) != "": // equal positions would prove nothing
		return false
	case v.replicaDrained(primary) && v.mayRunAlone(primary): // the next claim would follow at once
		return false
	case v.register.State != register.Free, v.register.Site != primary:
		return true
	case v.restarted(replica): // the register would refuse its claim
		return true
	}
	seenAlone := v.own.Members[primary].Alone || v.own.Members[replica].Alone
	return seenAlone || !v.members[primary].pair.Waits
}

// detached returns the members that must be made replicas of the primary.
func (v view) detached(primary policy.SiteID) []policy.SiteID {
	paired := func(site policy.SiteID) bool { return v.failover.Other(site) != "" }
	list := slices.DeleteFunc(slices.Concat(v.replaced, v.rebuilding), paired)
	for site, m := range v.outsiders {
		if m.cutOff {
			list = append(list, site)
		}
	}
	if v.replicaDetached(primary) {
		list = append(list, v.failover.Other(primary))
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// replicaDetached reports whether the other member of the pair must be made a replica, which can replace its data.
func (v view) replicaDetached(primary policy.SiteID) bool {
	replica := v.failover.Other(primary)
	r := v.members[replica]
	switch {
	case !v.claimed(primary) && v.register.State != register.Unknown:
		return false // it may be needed next, with the transactions that it has not applied
	case slices.Contains(v.rebuilding, replica):
		return true // even if the rebuild has left it stopped
	case r.Role == database.Replica && slices.Contains(v.drained, replica):
		return false // an operator may have stopped its replication
	case v.errant(replica) != "":
		return false // it has acknowledged commits that no other member has
	}
	return r.current && !v.followed(primary)
}

// obstacles returns the reasons why the replica could not be promoted now.
func (v view) obstacles(primary policy.SiteID) []Obstacle {
	var list []Obstacle
	add := func(present bool, b Obstacle) {
		if present {
			list = append(list, b)
		}
	}
	replica, free := v.failover.Other(primary), v.register.State == register.Free
	p, r := v.members[primary], v.members[replica]
	incomplete := v.lacks(replica) || slices.Contains(v.diverged, replica)
	add(v.own.Observe, Obstacle{Reason: Observing})
	add(v.held && v.unknownRun == "", Obstacle{Reason: HeldByRun})
	add(v.held && v.unknownRun != "", Obstacle{Reason: UnknownRun, Detail: v.unknownRun})
	if v.bothAcknowledged(primary) {
		add(true, Obstacle{Reason: Diverged, Site: primary, Detail: v.revert(primary).String()})
	}
	add(!v.anyVoter(func(s sighting) bool { return s.Leader }), Obstacle{Reason: NoMajority})
	add(v.register.State == register.Unknown, Obstacle{Reason: NeverInSync, Error: errorText(cmp.Or(p.err, r.err))})
	add(v.register.State == register.Claimed, Obstacle{Reason: RunsAlone, Site: v.register.Site})
	add(v.ranAlone(primary), Obstacle{Reason: RunsAlone, Site: primary})
	add(free && v.inSync > syncExpiry, Obstacle{Reason: NotInSyncLately, Error: errorText(cmp.Or(p.err, r.err))})
	add(free && incomplete, Obstacle{Reason: Incomplete, Site: replica})
	add(free && !incomplete && v.restarted(replica), Obstacle{Reason: Restarted, Site: replica})
	add(replica != "" && !v.answers(replica), Obstacle{Reason: ReplicaDown, Site: replica, Error: errorText(r.err)})
	// The replica may not have replayed the record with these limits yet. Its promotion would shut it down there.
	if low := r.Limits.Below(p.Limits, primary); low != nil && r.current {
		add(true, Obstacle{Reason: Setting, Site: replica, Detail: low.Cause(), Remedy: low.Next()})
	}
	// Nobody would rebuild its indexes before the applications write.
	if other := r.pair.Collations.Differ(p.pair.Collations); other != nil && r.current {
		add(true, Obstacle{Reason: Setting, Site: replica, Detail: other.Cause(), Remedy: other.Next()})
	}
	for _, site := range v.failover.Pair {
		for _, m := range v.wrongSettings(site) {
			add(true, Obstacle{Reason: Setting, Site: site, Detail: m.Text, Error: m.Error, Remedy: m.Remedy})
		}
	}
	// A failover without a majority has no hold, and may have given the replica a new primary.
	repointed := Obstacle{Reason: Setting, Site: replica, Detail: fmt.Sprintf("it follows %s, expected %s", r.Follows, p.address)}
	reassigned := Obstacle{Reason: Setting, Site: primary, Detail: fmt.Sprintf("it follows %s, and a voter is missing", p.Follows)}
	add(free && !v.held && v.repointed(replica), repointed)
	add(!v.held && v.reassigned(primary), reassigned)
	add(v.promotions >= v.failover.MaxPerHour, Obstacle{Reason: TooOften})
	return list
}

// wrongSettings describes the settings of a member that forbid a failover, or names the voter that has read them.
func (v view) wrongSettings(site policy.SiteID) []words.Message {
	own := v.members[site].pair.Obstacles
	i := slices.IndexFunc(v.voters, func(n Voter) bool { return v.sightings[n.Name].Members[site].Unfit })
	if len(own) > 0 || v.own.Members[site].Known || i < 0 {
		return words.Each(own, words.Obstacle.Message)
	}
	return []words.Message{{Remedy: fmt.Sprintf("run pharos databases on node %s, which has read it", v.voters[i].Name)}}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// urgent reports whether a claim may end the session that has the lock.
func (v view) urgent(d decision) bool {
	p := v.members[d.primary]
	// A failover without a majority has no hold. Only its lock protects its fence, and that ends by itself if its owner is gone.
	if p.fenced() && v.mayHaveMoved(d) {
		return false
	}
	blocked := d.cause != "" || p.pair.Waits && !p.confirmed
	holderMayBeGone := len(v.sightings) < len(v.voters)
	return blocked || holderMayBeGone
}
