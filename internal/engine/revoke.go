package engine

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
)

// PreviewRevoke is the dry run of a revocation. The caller stores Preview.Entries like an order.
func (e *Engine) PreviewRevoke(node policy.NodeID, since time.Time, author, reason string, now time.Time) (policy.Preview, cluster.RevokeEffect, error) {
	if since.After(now) {
		return policy.Preview{}, cluster.RevokeEffect{}, fmt.Errorf("since: found %s, expected a time in the past", since.UTC().Format(time.RFC3339))
	}
	effect, err := e.Replica.PreviewRevoke(node, since)
	if err != nil {
		return policy.Preview{}, effect, err
	}
	p := e.State.PreviewDiscard(effect.Discarded, now)
	for _, r := range effect.Revocations {
		p.Entries = append(p.Entries, e.State.Stamp(policy.Entry{Kind: policy.KindRevoke, Key: r.String(), Author: author, Reason: reason}, now))
	}
	return p, effect, nil
}
