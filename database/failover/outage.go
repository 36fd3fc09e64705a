package failover

import (
	"errors"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// This file has the findings that only operators get. No action depends on them.

// risks returns the obstacles that operators must know, but that stop no claim.
func (v view) risks(primary policy.SiteID) (list []Obstacle) {
	replica := v.failover.Other(primary)
	if v.ranAlone(replica) {
		list = append(list, Obstacle{Reason: RunsAlone, Site: replica})
	}
	if v.claimed(primary) && v.restarted(primary) { // the register refuses to complete its promotion
		list = append(list, Obstacle{Reason: Restarted, Site: primary})
	}
	if r := v.members[replica]; r.is(database.Replica) && r.Writable {
		list = append(list, Obstacle{
			Reason: Setting, Site: replica, Detail: "the replica accepts writes",
			Remedy: "run SET GLOBAL read_only = 1; CALL pharos.keep_fence(TRUE)",
		})
	}
	if found := v.errant(replica); found != "" {
		list = append(list, Obstacle{Reason: Errant, Site: replica, Detail: found})
	}
	var missing []string
	var absent policy.SiteID
	survivors := 0
	for _, n := range v.voters {
		switch s, fresh := v.sightings[n.Name]; {
		case n.Site == primary:
		case !fresh:
			missing = append(missing, string(n.Name)+" is unreachable from "+string(v.self.Name))
			absent = n.Site
		case s.Members[primary].Unchecked:
			missing = append(missing, string(n.Name)+" can't use its admin account for "+string(primary))
		default:
			survivors++
		}
	}
	if 2*survivors <= len(v.voters) {
		list = append(list, Obstacle{Reason: FewVoters, Site: primary, Detail: words.And(missing), Missing: absent})
	}
	return list
}

// outage returns the reason why a primary serves no writes, or "", and the member that an operator should promote.
func (v view) outage(d decision) (Outage, policy.SiteID) {
	primary, cause := d.primary, d.cause
	replica := v.failover.Other(primary)
	p := v.members[primary]
	closed := p.Role == database.Primary && (p.fenced() || v.stalled(primary))
	heldByKnownRun := v.held && v.unknownRun == ""
	switch {
	case replica == "": // the primary is unknown, or in another metro
	case cause == ReplicaAhead && v.revert(primary).Overwritten:
		return Behind, primary
	case cause == ReplicaAhead:
		return Behind, replica
	case cause != "":
		return Failed, replica
	case v.unreachable(primary):
		return Unreachable, replica
	case heldByKnownRun, v.own.Observe, !v.own.Members[primary].Known:
	case v.takenAway(d) != "":
		return Contested, primary
	case p.Role == database.Replica:
		return NotPromoted, primary
	case closed && (v.ranAlone(replica) || v.ahead(replica)):
		return Blocked, replica
	case closed && !v.failover.NeverAlone: // otherwise, no command ends the waiting
		return Blocked, primary
	}
	return "", ""
}

// takenAway returns the member of the pair that a failover of a missing voter may have made its replica, or "".
func (v view) takenAway(d decision) policy.SiteID {
	replica := v.failover.Other(d.primary)
	switch {
	case v.reassigned(d.primary):
		return d.primary
	case v.members[d.primary].fenced() && v.repointed(replica) && v.mayHaveMoved(d):
		return replica
	}
	return ""
}

// stuckAfter is the time after which operators learn that a primary can't flush its log. A claim waits for flushLimit.
const stuckAfter = 3 * time.Second

// stuck reports whether a primary answers, but can't write its log.
func (v view) stuck(primary policy.SiteID) bool {
	return v.own.Members[primary].Known &&
		(v.members[primary].DiskFull || v.majority(primary, func(m memberSighting) bool { return m.Unflushed >= stuckAfter }))
}

// unreachable reports whether a member is down for all voters that this node reaches, and that can check it.
func (v view) unreachable(site policy.SiteID) bool {
	silent := func(s sighting) bool { return s.Members[site].Silent >= v.failover.After }
	return v.anyVoter(silent) && !v.anyVoter(func(s sighting) bool { return !silent(s) && !s.Members[site].Unchecked })
}

// addOutage adds an outage to a status if no claim can end it, or if it has lasted for longer than a claim takes.
func (o *owner) addOutage(s *Status, v view, d decision, now time.Time) {
	outage, target := v.outage(d)
	if outage == "" {
		o.outageSeen, o.contested = time.Time{}, nil
		return
	}
	failed := o.lastError(target)
	switch site := v.takenAway(d); {
	case outage == Contested: // no voter may be trying to open it
		o.contested = staysFenced(site, "follows "+v.members[site].Follows)
	case d.stuck && v.rival(d.primary) != "":
		o.contested = fmt.Errorf("%s has become a primary, so no member is promoted until all voters answer, and perhaps not even then", v.rival(d.primary))
	case errors.Is(failed, errStaysFenced):
		o.contested = failed
	case !v.mayHaveMoved(d):
		o.contested = nil
	}
	if o.contested != nil { // later attempts can fail for other reasons, or end
		outage, failed = Contested, o.contested
	}
	if o.outageSeen.IsZero() {
		o.outageSeen, o.outageBegan = now, now.Add(-v.own.Members[d.primary].Silent)
	}
	if !d.stuck && now.Sub(o.outageSeen) < obstacleDelay {
		return
	}
	s.Down, s.Outage, s.Target, s.Error = o.outageBegan, outage, target, errorText(failed)
}

// lastError returns the error of this voter's attempts to claim or open a member, or nil. errStaysFenced comes first.
func (o *owner) lastError(site policy.SiteID) (err error) {
	for _, verb := range []verb{toOpen, toClaim} {
		if at := o.attempts[action{verb, site}]; at != nil && at.err != nil && !errors.Is(err, errStaysFenced) {
			err = at.err
		}
	}
	return err
}
