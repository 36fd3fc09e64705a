package promotion

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// This file has the checks that find members which need a repair. They are slower than those of watch.go.

// outsideInterval is the time between two checks of a member outside the pair.
const outsideInterval = 5 * time.Second

// searchErrant looks for transactions of a replica's own whenever it has written one, until ctx ends.
func (w *watcher) searchErrant(ctx context.Context, site policy.SiteID) {
	for supervise.Sleep(ctx, checkInterval) {
		primary := w.failover.Other(site)
		m, p := w.member(site), w.member(primary)
		if m.Role != database.Replica || p.Role != database.Primary || m.pair.Own == m.searched {
			continue
		}
		found, err := w.errant(ctx, site, primary)
		if err != nil {
			supervise.Sleep(ctx, checkExpiry)
			continue
		}
		w.update(site, func(now *watched) {
			now.errant, now.searched = found, m.pair.Own
			now.wroteAsReplica = now.wroteAsReplica && (found != "" || now.pair.Own != m.pair.Own)
		})
	}
}

func (w *watcher) errant(ctx context.Context, site, primary policy.SiteID) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, quick)
	defer cancel()
	member, err := w.dial(ctx, site)
	if err != nil {
		return "", err
	}
	defer member.Close()
	source, err := w.dial(ctx, primary)
	if err != nil {
		return "", err
	}
	defer source.Close()
	return replicaset.Errant(ctx, member, source)
}

// errant describes the acknowledged transactions that only the replica at a site has, or returns "".
func (v view) errant(site policy.SiteID) string {
	if v.givenUp(site) || slices.Contains(v.rebuilding, site) {
		return ""
	}
	return v.members[site].errant
}

// givenUp reports whether the last promotion has given up the errant transactions of a member. Those of
// a former primary were never acknowledged, or an operator has accepted their loss.
func (v view) givenUp(site policy.SiteID) bool {
	promotion := !v.promoted.IsZero() // a withdrawn switchover lists members as replaced too
	return promotion && slices.Contains(v.replaced, site) && !v.members[site].wroteAsReplica
}

// watchOutside finds out whether a replica outside the pair can catch up, until ctx ends.
func (w *watcher) watchOutside(ctx context.Context, site policy.SiteID) {
	var last database.State
	for supervise.Sleep(ctx, outsideInterval) {
		state, cutOff := w.checkOutside(ctx, site, last)
		last = state
		w.mu.Lock()
		w.cutOff[site] = cutOff
		w.mu.Unlock()
	}
}

// checkOutside reports whether a replica has stopped, and the primary has deleted the log that it needs. It leaves a
// replica alone that an operator has stopped, that gets its log from an archive, or that has more than the primary.
func (w *watcher) checkOutside(ctx context.Context, site policy.SiteID, last database.State) (_ database.State, cutOff bool) {
	i := slices.IndexFunc(w.failover.Pair[:], func(s policy.SiteID) bool { return w.member(s).Open && w.member(s).err == nil })
	if i < 0 {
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
	if err != nil || c.Role != database.Replica || c.Stopped == "" {
		return database.State{}, false
	}
	written := w.member(w.failover.Pair[i]).Written
	stuck := last.Received != nil && last.Received.Covers(c.Received)
	behind := written != nil && written.Covers(c.Received)
	if !stuck || !behind {
		return c.State, false
	}
	source, err := w.dial(ctx, w.failover.Pair[i])
	if err != nil {
		return c.State, false
	}
	defer source.Close()
	cutOff, _ = source.NeedsRebuild(ctx, c.State) // the next check repeats it
	return c.State, cutOff
}
