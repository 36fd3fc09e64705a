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

// searchInput identifies the logs that a search compares, see database.PairState.
type searchInput struct {
	own        string // of the replica
	replicated string // of the primary
}

// needsSearch reports whether the last search of a replica is out of date. Needless searches would do harm:
// a primary that has purged its log or was restored seems to have all transactions before the start of that log.
func (h *history) needsSearch(now searchInput) bool {
	if now.own != h.searched.own {
		return true
	}
	// Its commits as a primary can reach the other member through a third one. Those as a replica can't.
	mayHaveArrived := h.errant != "" && !h.wroteAsReplica
	return mayHaveArrived && now.replicated != h.searched.replicated
}

// searchErrant looks for transactions of a replica's own whenever that is needed, until ctx ends.
func (w *watcher) searchErrant(ctx context.Context, site policy.SiteID) {
	for supervise.Sleep(ctx, checkInterval) {
		primary := w.failover.Other(site)
		m, p := w.member(site), w.member(primary)
		input := searchInput{own: m.pair.Own, replicated: p.pair.Replicated}
		if m.Role != database.Replica || p.Role != database.Primary || !m.needsSearch(input) {
			continue
		}
		found, err := w.errant(ctx, site, primary)
		if err != nil {
			supervise.Sleep(ctx, checkExpiry)
			continue
		}
		w.update(site, func(now *watched) {
			now.errant, now.searched = found, input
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
