package failover

import (
	"cmp"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// turn returns the number of voters that go before this one with an action. ok is false if this voter
// must not start it. A voter at the member's site goes first.
func (v view) turn(a action, primary policy.SiteID) (before int, ok bool) {
	order := slices.DeleteFunc(slices.Clone(v.voters), func(n Voter) bool { return !v.able(n, a, primary) })
	if slices.ContainsFunc(order, func(n Voter) bool { return v.waitsFor(n, a) }) {
		return 0, false
	}
	distance := func(n Voter) int {
		if n.Site == a.Site {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(order, func(x, y Voter) int { return cmp.Compare(distance(x), distance(y)) })
	before = slices.Index(order, v.self)
	return before, before >= 0
}

// awaitsRecord reports whether an action waits for a turn, because the record of another node may be on its way.
func (v view) awaitsRecord(a action) bool {
	if a.Verb == toFence || a.Verb == toRecord {
		return false
	}
	// A snapshot may have made the promoted member a replica again. Only voters that have not restarted can tell.
	promoted := v.claimed(v.recorded) && !v.switching
	undone := promoted && v.members[v.recorded].Role == database.Replica
	return a.Verb == toReport || undone
}

// able reports whether a voter can execute an action.
func (v view) able(n Voter, a action, primary policy.SiteID) bool {
	s, fresh := v.sightings[n.Name]
	if !fresh || s.Observe {
		return false
	}
	reaches := func(site policy.SiteID) bool { return s.Members[site].Known }
	switch a.Verb {
	case toFence:
		stalled := a.Site == primary && v.revert(primary) == nil // only a voter at its site can be sure of that
		return reaches(a.Site) && (n.Site == a.Site || !stalled)
	case toRecord:
		return n == v.self // only this voter may have the evidence
	case toReport:
		return reaches(a.Site)
	case toOpen: // without a majority, any other fence may be that of a run
		ownFence := n == v.self && v.members[a.Site].ownFence
		return reaches(a.Site) && (s.Leader || ownFence)
	case toRelease:
		return s.Leader && reaches(a.Site) && reaches(v.failover.Other(a.Site))
	case toRejoin:
		return s.Leader && reaches(primary)
	}
	return s.Leader && reaches(a.Site)
}

// waitsFor reports whether an action must wait for the action that another voter executes.
func (v view) waitsFor(n Voter, a action) bool {
	running := v.sightings[n.Name].Action
	if n == v.self || running == (action{}) {
		return false
	}
	cannotWait := a.Verb == toClaim || a.Verb == toFence
	needsOtherLock := a.Verb == toRejoin
	return running == a || !cannotWait && !needsOtherLock
}
