package failover

import (
	"context"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// This file has the search for errant transactions. It is slower than the checks of watch.go.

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
