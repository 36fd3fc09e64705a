package failover

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A position is only a number. A server that was reverted to a snapshot uses the same numbers again for other
// transactions, and replication notices nothing once it has passed its former position. So the voters
// remember how far each member was, and store a position that went back in the record of the primary.

// history has the evidence about the past of one member.
type history struct {
	durable database.Position // that it had as a primary, and that no crash takes from it; nil if unknown
	// revert is nil unless it went back from there. Its value is never changed. A reverted member
	// has lost transactions, while an errant one has additional transactions.
	revert *replicaset.Revert
	// confirmed is PairState.Confirmed at the first check that found the revert set; nil before that check.
	confirmed *string
	wasFenced bool // since it went back
	// wasOpen reports that it has accepted writes since it went back, and still has that log. A rebuild keeps a server fenced.
	wasOpen bool

	served bool // it was seen open as a primary, and not as a replica since

	applied database.Position // the highest that it had as a replica, under the current register
	lacks   bool              // it has less now, as a replica or as a primary that no node has chosen

	inherited database.Position // that it had applied before its promotion; nil if it is a replica, or this voter has missed that
	// promotedWith is the end of its own log at that time. A new replica of MariaDB has applied more than it has logged.
	promotedWith database.Position

	// suspected is set if the roles have changed, and it has less than before. Only the register tells whether it was reverted.
	suspected *replicaset.Revert

	identity string // of the pair when it was last in sync, see database.PairState; "" if it is unknown
	// errant describes the transactions that it has committed as a replica, and that its primary
	// lacks; "" if there are none. They protect its data from a rebuild, unlike facts.diverged.
	errant         string
	searched       searchInput // of the last search for them
	wroteAsReplica bool        // it has, and no search has found since that the primary has those transactions
}

// followPrimary compares the check of a primary with its past. before is its last check, and replica that of the other member.
func (h *history) followPrimary(site policy.SiteID, c, before, replica check) {
	h.applied = nil
	h.served = h.served || c.Open
	if before.Role == database.Replica {
		h.inherited, h.promotedWith = before.Applied, before.logEnd()
		// A snapshot of its time as the primary needs no promotion, so a claim would simply open it.
		h.lacks = h.lacks || h.promotedWith != nil && database.WentBack(c.Written, h.promotedWith)
	}
	h.errant, h.searched, h.wroteAsReplica = "", searchInput{}, false
	// A rebuild of MariaDB by hand also ends as a fenced primary with less. That of PostgreSQL ends as a replica.
	if !c.fenced() || c.resumedSince(before) {
		h.suspectRevert(site, c.Written, before.Applied)
	}
	switch {
	case h.revert != nil:
	case h.durable != nil && database.WentBack(c.Written, h.durable):
		h.wentBack(site, h.durable, c.Written)
	case h.durable != nil && c.resumedSince(before) && database.WentBack(c.pair.Resumed, h.durable): // it has already written past it
		h.wentBack(site, h.durable, c.pair.Resumed)
	default:
		h.advance(c, before, replica)
	}
	h.noteEffects(c, replica)
}

// logEnd returns the position with which a replica would begin as a primary.
func (c check) logEnd() database.Position {
	if c.Written == nil {
		return c.Applied
	}
	return c.Written
}

// resumedSince reports whether a primary has started since an earlier check, and tells with which log.
func (c check) resumedSince(before check) bool {
	return c.pair.Boot != before.pair.Boot && c.pair.Resumed != nil
}

// compareWithSuccessor suspects a former primary that returns with less log than it had passed on. Its last
// commits before a failure are in none of its checks.
func (h *history) compareWithSuccessor(site policy.SiteID, c, before check, inherited database.Position) {
	if before.Role != database.Primary || inherited == nil {
		return
	}
	var end database.Position // of the log with which it has returned
	switch {
	case c.resumedSince(before):
		end = c.pair.Resumed
	case database.WentBack(c.Written, before.Written): // MariaDB does not tell of its start
		end = c.Written
	default:
		return
	}
	if !database.Forked(end, inherited) { // otherwise, the successor has followed another primary since
		h.suspectRevert(site, end, inherited)
	}
}

// advance raises the durable position of a primary.
func (h *history) advance(c, before, replica check) {
	if replica.follows(c) && c.Written.Covers(replica.Received) {
		h.reached(replica.Received)
	}
	// A crash can take the last transactions of MariaDB, but only those that it has not acknowledged.
	// A primary that runs alone has acknowledged its former position once it has written further.
	ranAlone := before.Role == database.Primary && !before.pair.Waits && !c.pair.Waits
	if ranAlone && !before.Written.Covers(c.Written) {
		h.reached(before.Written)
	}
}

// suspectRevert compares the end of the log of a member with an earlier one, which may be nil.
func (h *history) suspectRevert(site policy.SiteID, end, earlier database.Position) {
	if earlier != nil && database.WentBack(end, earlier) {
		h.suspected = &replicaset.Revert{Site: site, From: earlier.String(), To: end.String()}
	}
}

func (h *history) reached(p database.Position) {
	if h.durable == nil || p.Covers(h.durable) {
		h.durable = p
	}
}

func (h *history) wentBack(site policy.SiteID, from, to database.Position) {
	h.revert = &replicaset.Revert{Site: site, From: from.String(), To: to.String()}
}

// noteEffects records whether a reverted primary may have acknowledged commits, or overwritten the log of its replica.
func (h *history) noteEffects(c, replica check) {
	if h.revert == nil || c.Role != database.Primary {
		return
	}
	h.confirmed = cmp.Or(h.confirmed, new(c.pair.Confirmed))
	h.wasFenced = h.wasFenced || c.fenced()
	h.wasOpen = h.wasOpen || !c.fenced()
	connects, overwrites := c.pair.Reaches(c.Written, replica.Applied)
	next := *h.revert
	gotConfirmation := connects || *h.confirmed != c.pair.Confirmed
	next.Acknowledged = next.Acknowledged || gotConfirmation || !c.pair.Waits
	next.Overwritten = next.Overwritten || overwrites
	h.revert = &next
}

// followReplica compares the check of a replica with its past. A snapshot can also turn a primary into a replica.
func (h *history) followReplica(site policy.SiteID, c, before check) {
	h.served, h.inherited, h.promotedWith = false, nil, nil
	if c.answered.Sub(before.answered) > checkExpiry { // it may have been rebuilt meanwhile
		h.wasOpen = false
	}
	if before.Role == database.Primary {
		h.suspectRevert(site, c.Received, before.Written)
	}
	if h.revert == nil && h.durable != nil && database.WentBack(c.Received, h.durable) {
		h.wentBack(site, h.durable, c.Received)
	}
	h.lacks = h.applied != nil && database.ReplicaWentBack(c.Received, h.applied)
	if !h.lacks {
		h.applied = c.Applied
	}
	if before.Role == database.Replica && before.pair.Own != c.pair.Own {
		h.wroteAsReplica = true
	}
}

// forget makes the next position of a primary the start of its history.
func (h *history) forget() {
	h.durable, h.revert, h.suspected, h.confirmed = nil, nil, nil, nil
	h.wasFenced, h.wasOpen = false, false
}

// recognize returns an error unless a session is on the primary of a check, with all its data. A server can be
// replaced between the check and an action, and no member must become a copy of that.
func (c check) recognize(ctx context.Context, s replicaset.Session) error {
	ctx, cancel := context.WithTimeout(ctx, quick)
	defer cancel()
	state, err := s.Pair(ctx)
	if err != nil {
		return err
	}
	now, err := s.InspectRole(ctx)
	samePrimary := state.Identity == c.pair.Identity && now.Role == database.Primary
	if err == nil && (!samePrimary || database.WentBack(now.Written, c.Written)) {
		return errors.New("it has changed since its last check")
	}
	return err
}

// followRecord aligns the histories with the record of the primary, and adds the evidence that needs the register.
func (o *owner) followRecord(v *view) {
	promoted := !v.promoted.Equal(o.promoted)
	o.promoted = v.promoted
	if promoted || v.held {
		o.promoting = time.Now()
	}
	releasedOther := v.register.State == register.Free && v.register.Site != v.recorded
	// A run stores its record before its claim, and a voter without the leader has an old register.
	settled := !v.held && v.own.Leader
	swappedNow := settled && releasedOther
	o.swapped = !promoted && (o.swapped || swappedNow)
	for _, site := range o.db.Failover.Pair {
		o.watcher.update(site, func(m *watched) {
			if promoted && !v.sameData {
				m.identity = ""
			}
			chosen := promoted && site == v.recorded
			// Another voter may have made it a replica with SQL, before this one could record its revert.
			demoted := m.Role == database.Replica && site != v.register.Site && !m.wasOpen
			// A rebuild that may reuse the data of the member still needs the evidence.
			rebuildCopiesAll := slices.Contains(v.rebuilding, site) && o.db.Engine.FullCopy == ""
			copied := slices.Contains(v.diverged, site) || rebuildCopiesAll
			historyObsolete := chosen || demoted || copied
			switch {
			case historyObsolete, v.register.State == register.Unknown:
				m.forget()
			case m.revert == nil && !o.swapped && v.promotionUndone(site, o.promoting):
				m.revert = &replicaset.Revert{Site: site, From: "its promotion", To: v.members[site].Received.String()}
			case m.revert == nil:
				v.findRevert(site, m)
			}
			v.followPromotion(site, m)
			if m.Role == database.Primary && site == v.recorded { // an operator may have chosen older data
				m.lacks = false
			}
			seen := v.members[site]
			seen.history = m.history
			v.members[site] = seen
		})
	}
}

// promotionUndone reports whether a member is a replica, although all voters know that its promotion has ended.
// This evidence needs no former position. A check counts only if it began after the given time.
func (v view) promotionUndone(site policy.SiteID, after time.Time) bool {
	m := v.members[site]
	promoted := v.recorded == site && !v.promoted.IsZero() && v.claimed(site)
	replicaAgain := m.is(database.Replica) && m.asked.After(after)
	return promoted && v.unmoved(site) && replicaAgain
}

// followPromotion begins the history of a promoted member with the log that it had as a replica.
func (v view) followPromotion(site policy.SiteID, m *watched) {
	switch {
	case site != v.recorded, v.promoted.IsZero(), m.promotedWith == nil:
	case v.sameData:
		m.history.reached(m.promotedWith)
	default: // an operator may have chosen older data
		m.promotedWith = nil
	}
}

// findRevert sets the revert of a member from other evidence than its durable position.
func (v view) findRevert(site policy.SiteID, m *watched) {
	expectedPrimary := m.Role == database.Primary && (site == v.register.Site || site == v.recorded)
	switch {
	case m.suspected != nil && expectedPrimary: // a run has restored it
		m.suspected = nil
	case m.suspected != nil && v.register.State == register.Claimed: // it would be promoted, or rejoin with its old data
		m.revert = m.suspected
		m.noteEffects(m.check, v.members[v.failover.Other(site)].check)
	case v.reverted != nil && v.reverted.Site == site: // another voter has found it
		m.revert = v.reverted
	default:
		m.revert = v.lostConfirmed(site)
		m.noteEffects(v.members[site].check, v.members[v.failover.Other(site)].check)
	}
}

// lostConfirmed returns the evidence that the primary of a free register lacks transactions of its replica, or nil.
// This voter may not have seen its former position.
func (v view) lostConfirmed(site policy.SiteID) *replicaset.Revert {
	p, r := v.members[site], v.members[v.failover.Other(site)]
	released := v.register.State == register.Free && v.register.Site == site
	if v.held || !released || !p.is(database.Primary) {
		return nil
	}
	if p.behind != nil && len(p.Standbys) > 0 {
		return p.behind
	}
	if v.ranAlone(site) { // no promotion of its replica ends the waiting of a primary
		return cmp.Or(r.ahead, p.forked)
	}
	// A replica of MariaDB can list old domains, so it must also have stopped to confirm.
	if p.unconfirmed >= v.failover.After {
		return r.ahead
	}
	return nil
}

// revert returns all that this voter and the record have about a member whose position went back, or nil.
func (v view) revert(site policy.SiteID) *replicaset.Revert {
	own := v.members[site].revert
	if v.reverted == nil || v.reverted.Site != site {
		return own
	}
	return new(v.reverted.With(cmp.Or(own, v.reverted)))
}

// bothAcknowledged reports whether a reverted primary and its replica may each have acknowledged commits that the other lacks.
func (v view) bothAcknowledged(primary policy.SiteID) bool {
	r := v.revert(primary)
	return r != nil && (r.Acknowledged || v.claimed(primary))
}

// lacks reports whether any voter has seen a member as a replica with more log than it has now.
func (v view) lacks(replica policy.SiteID) bool {
	return v.anyVoter(func(s sighting) bool { return s.Members[replica].Lacks && s.Register.Token == v.register.Token })
}

// mayReplace reports whether a primary can acknowledge no more commits, if it went back.
func (v view) mayReplace(primary policy.SiteID) bool {
	if v.revert(primary) == nil {
		return true
	}
	if v.reverted == nil { // all nodes must first learn that its data is not to be trusted
		return false
	}
	p := v.members[primary]
	return p.current && p.fenced() || v.down(primary) != ""
}

// intrudes reports whether a new server or a snapshot accepts writes in place of the replica, and no node knows that
// it needs a fence.
func (v view) intrudes(site, primary policy.SiteID) bool {
	if site == primary || site == v.recorded || slices.Contains(v.replaced, site) {
		return false
	}
	// No promotion gives a member another identity, or less log.
	m := v.members[site]
	snapshot := m.suspected != nil && m.is(database.Primary) && m.Writable
	return (m.stranger || snapshot) && v.serves(primary)
}

// serves reports whether the register, the record and the checks agree on a primary that has all its data.
func (v view) serves(primary policy.SiteID) bool {
	p := v.members[primary]
	if v.register.Site != primary || v.unreported(primary) || v.revert(primary) != nil {
		return false
	}
	return p.is(database.Primary) && (p.Open || v.claimed(primary))
}

// unrecorded returns the members with a history that the record of the primary lacks.
func (v view) unrecorded(primary policy.SiteID) (sites []policy.SiteID) {
	for _, site := range v.failover.Pair {
		if v.intrudes(site, primary) || v.revertUnrecorded(site, primary) {
			sites = append(sites, site)
		}
	}
	return sites
}

// revertUnrecorded reports whether the record must learn that the position of a member went back.
func (v view) revertUnrecorded(site, primary policy.SiteID) bool {
	r := v.revert(site)
	switch {
	case r == nil:
		return false
	case site == primary:
		return v.reverted == nil || *r != *v.reverted
	}
	// It then needs a full copy, but only of a successor that all nodes know.
	return v.members[primary].is(database.Primary) && !v.unreported(primary)
}

// recordHistory stores that the position of a member went back. If another member has replaced it, its data needs a
// full copy. So does that of all other members, if it went back as the primary.
// A member that intrudes also counts as replaced.
func (o *owner) recordHistory(ctx context.Context, v view, site, primary policy.SiteID) error {
	r, intrudes := v.revert(site), v.intrudes(site, primary)
	if intrudes {
		o.log.Error("a new server or a snapshot has taken the place of the replica", "site", site)
	} else {
		o.log.Error("the position of a member went back", "site", site, "from", r.From, "to", r.To, "acknowledged_since", r.Acknowledged)
	}
	err := o.cluster.Members.Amend(ctx, o.db.Name, primary, func(p *replicaset.Primary) {
		switch {
		case !p.Promoted().Equal(v.promoted): // an operator has just chosen
		case intrudes:
			p.Replaced, p.Diverged = words.Unique(append(p.Replaced, site)), words.Unique(append(p.Diverged, site))
		case site == primary:
			p.Reverted = new(cmp.Or(p.Reverted, r).With(r))
		case p.Reverted != nil:
			p.Reverted, p.Diverged = nil, o.db.SitesBesides(primary)
		default: // a replica that does not follow the successor yet may have copied the new log of that member
			p.Diverged = words.Unique(slices.Concat(p.Diverged, []policy.SiteID{site}, p.MissingReplicas(&o.db)))
		}
	})
	o.readFacts(ctx)
	return err
}
