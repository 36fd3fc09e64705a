package failover

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// This file has the facts about a pair. decide.go has the actions that follow from them.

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
	outsiders map[policy.SiteID]outsider
	awake     time.Duration // for which this node has run without a pause
	inSync    time.Duration // since any voter has seen the pair in sync
	inSyncAt  time.Time

	released   policy.SiteID   // the primary when this node last saw a free register; "" if it never did
	rebuilding []policy.SiteID // members whose rebuild has begun or is unavoidable, and has not ended
}

// facts come from the entries of the cluster.
type facts struct {
	held       bool            // by a run of a plan
	yields     bool            // that run gives way if the primary is down
	refences   bool            // that run lets voters fence a primary whose position went back
	unknownRun string          // that has the hold, and of which this node has no record; "" if there is none
	recorded   policy.SiteID   // of the member that was promoted last; "" if there is none
	replaced   []policy.SiteID // whose members do not follow it yet
	promoted   time.Time       // start of that promotion; zero if there was none
	switching  bool            // a switchover has recorded its target, and has not promoted it yet
	sameData   bool            // that promotion has chosen a replica of the pair, and no server that an operator has named

	// reverted is nil unless the record says that the primary has lost the end of its log.
	// history.revert is the evidence of this voter, for either member.
	reverted *replicaset.Revert
	// diverged has the members that need a full copy: they may have other transactions than the
	// primary at the same positions. Unlike errant transactions, no search finds those.
	diverged []policy.SiteID

	drained    []policy.SiteID
	promotions int // automatic ones in the last hour
}

// memberView is a member of the pair, as this node has seen it last.
type memberView struct {
	check
	history
	behind, forked, ahead *replicaset.Revert // see watched
	stranger              bool               // see watched
	ownFence              bool               // see watched.fencedHere
	err                   error              // of the last check
	current               bool               // the check is recent, and newer than the register
	justReturned          bool               // see watched.justReturned
	confirmed             bool               // it is a waiting primary, and its replica owes nothing or makes progress
	compared              bool               // it is a primary, and was compared with a recent position of its replica
	unconfirmed           time.Duration      // for which it is a waiting primary that is not in sync
}

func (m memberView) is(role database.Role) bool { return m.current && m.Role == role }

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

// ahead reports whether any voter has found transactions on a member that its primary lacks.
func (v view) ahead(site policy.SiteID) bool {
	return v.anyVoter(func(s sighting) bool { return s.Members[site].Ahead })
}

// answers reports whether any voter has just read the role of a member.
func (v view) answers(site policy.SiteID) bool {
	return v.anyVoter(func(s sighting) bool { return s.Members[site].Known })
}

// down returns the reason why a majority considers a member down, or "".
func (v view) down(site policy.SiteID) Cause {
	after := v.failover.After
	silent := func(m memberSighting) bool { return m.Silent >= after }
	stuck := func(m memberSighting) bool { return silent(m) || m.Unflushed >= max(flushLimit, after) }
	switch {
	case v.awake < after: // the sightings may have waited in a queue
		return ""
	case v.majority(site, silent):
		return NoReply
	case v.majority(site, stuck):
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

// primary returns the member of the pair that is the primary or must become it, or "".
func (v view) primary() policy.SiteID {
	named := v.register.Site
	other := v.failover.Other(named)
	if v.revert(named) != nil { // it may even be a replica again
		return named
	}
	// The primary has returned with less data before its successor serves. It may have acknowledged commits since.
	successorWaits := v.members[named].Role == database.Replica || v.members[named].pair.Waits
	if v.revert(other) != nil && v.replaces(named) && successorWaits {
		return other
	}
	if v.register.Pending { // nothing cancels that promotion, so it is finished
		return named
	}
	var primaries []policy.SiteID
	for _, site := range v.failover.Pair {
		if v.members[site].Role != database.Primary {
			continue
		}
		primaries = append(primaries, site)
		// A working pair outranks the register: a claim can be committed late, or its run be rolled back.
		if v.followed(site) && v.down(site) == "" {
			return site
		}
	}
	switch {
	case other != "":
		return named
	case v.recorded == "" && len(primaries) == 1:
		return primaries[0]
	}
	return v.recorded
}

// followed reports whether the other member of the pair is a working replica of a primary.
func (v view) followed(primary policy.SiteID) bool {
	replica := v.members[v.failover.Other(primary)]
	return replica.current && replica.follows(v.members[primary].check)
}

// replaces reports whether the voters have claimed a member in place of the primary, and have not recorded that yet.
func (v view) replaces(site policy.SiteID) bool {
	if v.members[site].Role == database.Replica {
		return v.claimed(site) && v.recorded != site // a run stores its record before its claim
	}
	return v.unreported(site)
}

// unreported reports whether a claim has promoted a member, and the cluster has no record of that.
func (v view) unreported(site policy.SiteID) bool {
	switch {
	case !v.claimed(site), v.recorded == site:
		return false
	case v.released != "":
		return v.released != site
	case v.recorded != "": // this voter has started after the claim
		return true
	}
	// A primary that voters have replaced still waits. If it does not, an operator may have promoted it since the claim.
	other := v.members[v.failover.Other(site)]
	return other.is(database.Primary) && (other.pair.Waits || other.fenced())
}

// ranAlone reports whether a member may have acknowledged commits alone, although the register is
// free. The other member may then lack those commits, so a claim of that member could lose them.
func (v view) ranAlone(site policy.SiteID) bool {
	// Only a free register states that both members have all acknowledged commits.
	if v.register.State != register.Free {
		return false
	}
	m, other := v.members[site], v.members[v.failover.Other(site)]
	expectedReplica := site != v.register.Site // a free register names the primary

	// A full copy will replace its data anyway, so no commit of its own can be kept.
	awaitsFullCopy := expectedReplica && slices.Contains(v.diverged, site)
	if awaitsFullCopy {
		return false
	}

	// The evidence of a voter lasts as long as the register. Even if the member waits again, the
	// other member may still lack the commits from that time.
	seenAlone := v.anyVoter(func(s sighting) bool {
		sameRegister := s.Register.Token == v.register.Token
		return sameRegister && s.Members[site].Alone
	})
	if seenAlone {
		return true
	}

	// A member that an operator has just rebuilt is a fenced primary, so it can seem to run alone.
	// But its identity differs from that of the waiting primary, and no promotion would cause that.
	newServer := m.fenced() && m.pair.Identity != other.pair.Identity
	justRebuilt := expectedReplica && newServer && other.pair.Waits
	if justRebuilt {
		return false
	}

	// A primary that does not wait acknowledges commits that no replica has confirmed.
	return m.is(database.Primary) && !m.pair.Waits
}

// unmoved reports whether no operator can have promoted the replica of a free register. Each such failover is
// recorded by at least one voter before it takes effect, so all voters must answer.
func (v view) unmoved(primary policy.SiteID) bool {
	doubts := func(n Voter) bool {
		s := v.sightings[n.Name]
		return !s.Unmoved || s.Register.Token != v.register.Token
	}
	return v.register.Site == primary && !slices.ContainsFunc(v.voters, doubts)
}

// mayHaveMoved reports whether the fence of the primary may be that of a failover whose record only a missing voter has.
func (v view) mayHaveMoved(d decision) bool {
	replacesPrimary := d.cause != "" || d.rescues // no doubt may delay that
	return !replacesPrimary && !v.unmoved(d.primary)
}

// repointed reports whether a member of the pair is the replica of a server outside it.
func (v view) repointed(site policy.SiteID) bool {
	m := v.members[site]
	return m.current && v.followsOutsider(site, m.Condition)
}

// reassigned reports whether a claimed member may have become the replica of a failover that only a missing voter has recorded.
func (v view) reassigned(site policy.SiteID) bool {
	return v.claimed(site) && v.repointed(site) && !v.unmoved(site)
}

// followsOutsider is repointed for a given condition of the member.
func (v view) followsOutsider(site policy.SiteID, c database.Condition) bool {
	partner := v.members[v.failover.Other(site)].address
	addressesKnown := c.Follows != "" && partner != ""
	return c.Role == database.Replica && addressesKnown && c.Follows != partner
}

// stalled reports whether the commits of a primary have waited for longer than a claim takes.
func (v view) stalled(primary policy.SiteID) bool {
	p := v.members[primary]
	return p.unconfirmed >= v.failover.After+fenceDelay && !p.confirmed
}

// restarted reports whether a replica has started again since the release.
func (v view) restarted(replica policy.SiteID) bool {
	r := v.members[replica]
	return v.register.Started != "" && r.is(database.Replica) && r.pair.Started != v.register.Started
}

// replicaDrained reports whether the primary must not wait, because an operator may stop the replica.
func (v view) replicaDrained(primary policy.SiteID) bool {
	return !v.failover.NeverAlone && slices.Contains(v.drained, v.failover.Other(primary))
}
