package promotion

import (
	"cmp"
	"context"
	"errors"
	"slices"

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
	durable database.Position  // that it had as a primary, and that no crash takes from it; nil if unknown
	revert  *replicaset.Revert // nil unless it went back from there. Its value is never changed
	// confirmed is PairState.Confirmed at the first check that found the revert set; nil before that check.
	confirmed *string
	wasFenced bool // since it went back

	applied database.Position // the highest that it had as a replica, under the current register
	lacks   bool              // it is a replica that has less now

	// suspected is set if it has changed its role, and has less than before. Only the register tells whether that is a fault.
	suspected *replicaset.Revert

	identity string // of the pair when it was last in sync, see database.PairState; "" if it is unknown
	errant   string // describes its own transactions as a replica; "" if there are none
	searched string // identifies the state of its log at the last search for them
}

// followPrimary compares the check of a primary with its past. before is its last check, and replica that of the other member.
func (h *history) followPrimary(site policy.SiteID, c, before, replica check) {
	h.applied, h.lacks, h.errant, h.searched = nil, false, "", ""
	if !c.fenced() { // a rebuild by hand also ends as a primary with less
		h.suspectRevert(site, c.Written, before.Applied)
	}
	restarted := c.pair.Boot != before.pair.Boot && c.pair.Resumed != nil
	switch {
	case h.revert != nil:
	case h.durable != nil && database.WentBack(c.Written, h.durable):
		h.wentBack(site, h.durable, c.Written)
	case h.durable != nil && restarted && database.WentBack(c.pair.Resumed, h.durable): // it has already written past it
		h.wentBack(site, h.durable, c.pair.Resumed)
	case replica.follows(c) && c.Written.Covers(replica.Received):
		h.reached(replica.Received)
		fallthrough
	default:
		// A crash can take the last transactions of MariaDB, but only those that it has not acknowledged.
		if before.Role == database.Primary && !before.pair.Waits && !c.pair.Waits && !before.Written.Covers(c.Written) {
			h.reached(before.Written)
		}
	}
	h.noteEffects(c, replica)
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
	h.confirmed, h.wasFenced = cmp.Or(h.confirmed, new(c.pair.Confirmed)), h.wasFenced || c.fenced()
	connects, overwrites := c.pair.Reaches(c.Written, replica.Applied)
	next := *h.revert
	next.Acknowledged = next.Acknowledged || connects || *h.confirmed != c.pair.Confirmed || !c.pair.Waits
	next.Overwritten = next.Overwritten || overwrites
	h.revert = &next
}

// followReplica compares the check of a replica with its past. A snapshot can also turn a primary into a replica.
func (h *history) followReplica(site policy.SiteID, c, before check) {
	if before.Role == database.Primary {
		h.suspectRevert(site, c.Received, before.Written)
	}
	if h.revert == nil && h.durable != nil && database.WentBack(c.Received, h.durable) {
		h.wentBack(site, h.durable, c.Received)
	}
	if h.lacks = h.applied != nil && database.WentBack(c.Received, h.applied); !h.lacks {
		h.applied = c.Applied
	}
}

// forget makes the next position of a primary the start of its history.
func (h *history) forget() {
	h.durable, h.revert, h.suspected, h.confirmed, h.wasFenced = nil, nil, nil, nil, false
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
	if err == nil && (state.Identity != c.pair.Identity || now.Role != database.Primary || database.WentBack(now.Written, c.Written)) {
		return errors.New("it has changed since its last check")
	}
	return err
}

// followRecord aligns the histories with the record of the primary, and adds the evidence that needs the register.
func (o *owner) followRecord(v *view) {
	promoted := !v.promoted.Equal(o.promoted)
	o.promoted = v.promoted
	for _, site := range o.db.Failover.Pair {
		lost := v.lostConfirmed(site)
		o.watcher.update(site, func(m *watched) {
			if promoted && !v.sameData {
				m.identity = ""
			}
			chosen, demoted := promoted && site == v.recorded, m.Role == database.Replica && site != v.register.Site
			// A rebuild that may reuse the data of the member still needs the evidence.
			copied := slices.Contains(v.copies, site) || slices.Contains(v.rebuilding, site) && o.db.Engine.FullCopy == ""
			switch {
			case chosen, demoted, copied, v.register.State == register.Unknown:
				m.forget()
			case m.revert != nil:
			case m.suspected != nil && m.Role == database.Primary && (site == v.register.Site || site == v.recorded): // a run has restored it
				m.suspected = nil
			case m.suspected != nil && v.register.State == register.Claimed: // it would be promoted, or rejoin with its old data
				m.revert = m.suspected
			case v.reverted != nil && v.reverted.Site == site:
				m.revert = v.reverted
			case lost:
				p, r := v.members[site], v.members[o.db.Failover.Other(site)]
				m.wentBack(site, r.Received, p.Written)
				m.noteEffects(p.check, r.check)
			}
			seen := v.members[site]
			seen.history = m.history
			v.members[site] = seen
		})
	}
}

// lostConfirmed reports whether the primary of a free register lacks transactions of its replica. This voter may
// not have seen its former position. A replica of MariaDB can list old domains, so it must also have stopped to confirm.
func (v view) lostConfirmed(site policy.SiteID) bool {
	p := v.members[site]
	if v.held || v.register.State != register.Free || v.register.Site != site || !p.is(database.Primary) {
		return false
	}
	ahead := v.own.Members[v.failover.Other(site)].Ahead
	return p.behind && len(p.Standbys) > 0 || ahead && (p.unconfirmed >= v.failover.After || v.ranAlone(site))
}

// revert returns all that this voter and the record have about a member whose position went back, or nil.
func (v view) revert(site policy.SiteID) *replicaset.Revert {
	own := v.members[site].revert
	if v.reverted == nil || v.reverted.Site != site {
		return own
	}
	return new(v.reverted.With(cmp.Or(own, v.reverted)))
}

// diverged reports whether a primary that went back and its replica may each have acknowledged commits that the other lacks.
func (v view) diverged(primary policy.SiteID) bool {
	r := v.revert(primary)
	return r != nil && (r.Acknowledged || v.claimed(primary))
}

// lacks reports whether any voter has seen a replica with more log than it has now.
func (v view) lacks(replica policy.SiteID) bool {
	return v.anyVoter(func(s sighting) bool { return s.Members[replica].Lacks && s.Register.Token == v.register.Token })
}

// mayReplace reports whether a primary can acknowledge no more commits, if it went back. All nodes must also
// learn that its data is not to be trusted.
func (v view) mayReplace(primary policy.SiteID) bool {
	p := v.members[primary]
	return v.revert(primary) == nil || v.reverted != nil && (p.current && p.fenced() || v.down(primary) != "")
}

// intrudes reports whether a new server or a snapshot accepts writes in place of the replica, and no node knows that
// it needs a fence. No promotion gives a member another identity, or less log.
func (v view) intrudes(site, primary policy.SiteID) bool {
	m, p := v.members[site], v.members[primary]
	other := m.stranger || m.suspected != nil && m.is(database.Primary) && m.Writable
	serves := v.register.Site == primary && p.is(database.Primary) && (p.Open || v.claimed(primary)) && !v.unreported(primary) && v.revert(primary) == nil
	return other && serves && site != primary && site != v.recorded && !slices.Contains(v.replaced, site)
}

// unrecorded returns the members with a history that the record of the primary lacks.
func (v view) unrecorded(primary policy.SiteID) (sites []policy.SiteID) {
	for _, site := range v.failover.Pair {
		r, stored := v.revert(site), v.reverted != nil && v.reverted.Site == site
		switch {
		case v.intrudes(site, primary):
			sites = append(sites, site)
		case r == nil:
		case site == primary && (!stored || *r != *v.reverted),
			site != primary && !v.unreported(primary) && v.members[primary].is(database.Primary):
			sites = append(sites, site)
		}
	}
	return sites
}

// recordHistory stores that the position of a member went back. If another member has replaced it, its data needs a
// full copy. So does that of all other members, if it went back as the primary. A member that intrudes also counts as replaced.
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
		case !slices.Contains(p.Diverged, site):
			p.Diverged = append(p.Diverged, site)
		}
	})
	o.readFacts(ctx)
	return err
}
