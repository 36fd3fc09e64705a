package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

// Revoke implements api.Backend.
func (n *Node) Revoke(ctx context.Context, q api.RevokeRequest, g api.OrderOptions) (api.RevokeResult, error) {
	o := policy.Order{Kind: policy.KindRevoke, Key: string(q.Node), Author: g.Caller.Author, Reason: strings.TrimSpace(q.Reason)}
	if err := n.acceptsOrders(); err != nil {
		return api.RevokeResult{}, err
	}
	if err := o.CheckText(); err != nil {
		return api.RevokeResult{}, api.ErrInvalid.Errorf("%w", err)
	}
	if g.DryRun {
		result, err := n.previewRevoke(ctx, o, q.Since)
		result.DryRun = true
		return result, err
	}
	if o.Reason == "" {
		return api.RevokeResult{}, api.ErrInvalid.Errorf("a revocation needs a reason")
	}
	recorded := make(chan struct{}, 1)
	result, sealed, err := n.commitRevoke(ctx, o, q.Since, recorded)
	if err == nil {
		n.finishOrder(ctx, o, g, sealed, &result.OrderResult, recorded)
	}
	return result, err
}

// commitRevoke previews, stores and applies a revocation while no order or deployment runs.
func (n *Node) commitRevoke(ctx context.Context, o policy.Order, since time.Time, recorded chan struct{}) (api.RevokeResult, []*cluster.Sealed, error) {
	if err := n.deploying.lock(ctx); err != nil {
		return api.RevokeResult{}, nil, err
	}
	defer n.deploying.unlock()
	result, err := n.previewRevoke(ctx, o, since)
	if err != nil {
		return result, nil, err
	}
	record := orderRecord(o, result.Preview)
	record.Subject = "cluster revoke " + o.Key
	if !since.IsZero() {
		record.Subject += " since " + since.UTC().Format(time.RFC3339)
	}
	record.Subject += fmt.Sprintf(" (entries discarded: %d)", len(result.Discarded))
	sealed, err := n.commitEntries(ctx, result.Preview.Entries, &result.OrderResult, []cluster.Record{record}, recorded)
	return result, sealed, err
}

// previewRevoke returns the effect of a revocation without changing anything.
func (n *Node) previewRevoke(ctx context.Context, o policy.Order, since time.Time) (api.RevokeResult, error) {
	var rejected error
	result, err := n.loop.query(ctx, func(l *loop, now time.Time) api.RevokeResult {
		preview, effect, err := l.PreviewRevoke(policy.NodeID(o.Key), since, o.Author, o.Reason, now)
		if err != nil {
			rejected = api.ErrInvalid.Errorf("%w", err)
		}
		if m, configured := members(l.deployed.settings, l.key)[policy.NodeID(o.Key)]; configured {
			preview.Warnings = append(preview.Warnings, fmt.Sprintf("the current key of %s stays valid: %s", o.Key, PublicText(m.PublicKey)))
		}
		return api.RevokeResult{
			Preview: preview, Author: o.Author,
			Discarded: revokedEntries(effect.Discarded), Kept: revokedEntries(effect.Kept),
		}
	})
	return result, cmp.Or(err, rejected)
}

func revokedEntries(list []policy.Entry) []api.RevokedEntry {
	all := make([]api.RevokedEntry, len(list))
	for i, e := range list {
		all[i] = api.RevokedEntry{Kind: e.Kind, Text: decide.OrderText(list[i : i+1]), Reason: e.Reason, Given: e.Stamp.Time(), Replaces: e.Replaces}
		if e.Author != "machine" {
			all[i].Author = e.Author
		}
	}
	return all
}

// revocations returns the revoked keys, oldest first.
func (l *loop) revocations() []api.RevocationStatus {
	var list []api.RevocationStatus
	for _, e := range l.stored(policy.KindRevoke) {
		if r, err := policy.ParseRevocation(e.Key); err == nil {
			list = append(list, api.RevocationStatus{Node: r.Node, Key: PublicText(r.Key), Since: r.Since, OrderOrigin: e.Origin()})
		}
	}
	slices.SortFunc(list, func(a, b api.RevocationStatus) int {
		return cmp.Or(a.Given.Compare(b.Given), cmp.Compare(a.Key, b.Key))
	})
	return list
}
