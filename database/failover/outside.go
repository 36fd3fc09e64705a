package failover

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// This file has the checks of the replicas outside the pair.

const (
	// outsideInterval is the time between two checks of a member outside the pair, while the pair accepts writes.
	outsideInterval = 5 * time.Second
	// rivalRetry is the pause of watchForRival after a member has not answered.
	rivalRetry = time.Second
)

// outsider has the results of the checks of a member outside the pair.
type outsider struct {
	cutOff bool // it is a replica that can't catch up
	// besidePrimary counts the checks in a row that have found it a primary while the pair accepted writes.
	besidePrimary int
	inOutage      database.Role // from watchForRival; zero unless that checks it, and it answers
}

// noteRole records the role that a check has found while the pair accepted writes.
func (m *outsider) noteRole(role database.Role) {
	m.besidePrimary++
	if role != database.Primary {
		m.besidePrimary = 0
	}
}

// independent reports whether it was a primary before the outage of the pair, so that it is no sign of a failover.
// A single check proves nothing: it can overlap with the fence of that failover.
func (m outsider) independent() bool { return m.besidePrimary > 1 }

// rival returns a member outside the pair that a failover of a missing voter may have promoted, or "".
// The replica must not be promoted too. The checks for that run while the primary is silent, so a claim does not wait for them.
func (v view) rival(primary policy.SiteID) policy.SiteID {
	if !v.mayLackRecord(primary) {
		return ""
	}
	for _, site := range slices.Sorted(maps.Keys(v.outsiders)) {
		m := v.outsiders[site]
		leftBehind := slices.Contains(v.replaced, site) || slices.Contains(v.rebuilding, site)
		if m.inOutage == database.Primary && !leftBehind && !m.independent() {
			return site
		}
	}
	return ""
}

// mayLackRecord reports whether a failover may have replaced a primary of the pair without the knowledge of this voter.
func (v view) mayLackRecord(primary policy.SiteID) bool {
	paired := v.failover.Other(primary) != ""
	return paired && !v.held && !v.unmoved(primary)
}

// outsideReplicas returns the members outside the pair that this voter checks.
func (w *watcher) outsideReplicas() []database.Member {
	unchecked := func(m database.Member) bool { return w.observe || m.RestoreOnly || w.pair.db.Paired(m.Site) }
	return slices.DeleteFunc(slices.Clone(w.pair.db.Members), unchecked)
}

func (w *watcher) updateOutsider(site policy.SiteID, change func(*outsider)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.outsiders[site]
	change(&m)
	w.outsiders[site] = m
}

// openPrimary returns the member of the pair whose last check has found that it accepts writes, or "".
func (w *watcher) openPrimary() policy.SiteID {
	for _, site := range w.failover.Pair {
		if m := w.member(site); m.Open && m.err == nil {
			return site
		}
	}
	return ""
}

// serves reports whether the pair has just accepted writes. The check of a silent host fails only later.
func (w *watcher) serves() bool {
	primary := w.openPrimary()
	return primary != "" && time.Since(w.member(primary).answered) < w.failover.After/2
}

// watchForRival checks a member outside the pair whenever view.rival may need its role, until ctx ends.
func (o *owner) watchForRival(ctx context.Context, configured database.Member) {
	member := o.cluster.Members.Member(&o.db, configured)
	defer member.Close()
	for supervise.Sleep(ctx, checkInterval) {
		var role database.Role
		needed := o.mayLackRecord.Load() && !o.watcher.serves()
		if needed {
			member.Err = nil // so that Connect waits for a distant member
			member.Connect(ctx)
			member.Inspect(ctx, replicaset.Session.InspectRole)
		} else {
			member.Close()
		}
		if member.Session != nil {
			role = member.State.Role
		}
		o.watcher.updateOutsider(configured.Site, func(m *outsider) { m.inOutage = role })
		if needed && member.Err != nil {
			supervise.Sleep(ctx, rivalRetry)
		}
	}
}

// watchOutside finds out whether a replica outside the pair can catch up, until ctx ends.
func (w *watcher) watchOutside(ctx context.Context, site policy.SiteID) {
	var last database.State
	for supervise.Sleep(ctx, outsideInterval) {
		state, cutOff := w.checkOutside(ctx, site, last)
		last = state
		w.updateOutsider(site, func(m *outsider) { m.cutOff = cutOff })
	}
}

// checkOutside reports whether a replica has stopped, and the primary has deleted the log that it needs. It leaves a
// replica alone that an operator has stopped, that gets its log from an archive, or that has more than the primary.
func (w *watcher) checkOutside(ctx context.Context, site policy.SiteID, last database.State) (_ database.State, cutOff bool) {
	primary := w.openPrimary()
	if primary == "" {
		return database.State{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, outsideInterval)
	defer cancel()
	member, err := w.dial(ctx, site)
	if err != nil {
		return database.State{}, false
	}
	defer member.Close()
	c, err := member.InspectRole(ctx)
	if err != nil {
		return database.State{}, false
	}
	w.updateOutsider(site, func(m *outsider) { m.noteRole(c.Role) })
	if c.Role != database.Replica || c.Stopped == "" {
		return database.State{}, false
	}
	written := w.member(primary).Written
	stuck := last.Received != nil && last.Received.Covers(c.Received)
	behind := written != nil && written.Covers(c.Received)
	if !stuck || !behind {
		return c.State, false
	}
	source, err := w.dial(ctx, primary)
	if err != nil {
		return c.State, false
	}
	defer source.Close()
	cutOff, _ = source.NeedsRebuild(ctx, c.State) // the next check repeats it
	return c.State, cutOff
}
