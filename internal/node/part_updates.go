package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const updatesName = "updates"

// updatesPart accepts DNS updates of TXT records, if this node answers DNS.
func (n *Node) updatesPart(b *builder) (part, error) {
	p := part{name: updatesName}
	if n.dns == nil {
		return p, nil
	}
	p.run = n.updates.Run
	p.missing = &fault{}
	setKeys := func(s *config.Settings) {
		cfg, missing := s.UpdateKeys()
		p.missing.set(missing)
		n.updates.Reconfigure(cfg)
		n.primary.SetQueryKeys(cfg.Keys())
	}
	setKeys(b.settings)
	p.apply = infallible(setKeys)
	return p, nil
}

// storeUpdate stores and applies the entries of an update. It takes no lock of orders, and adds no
// audit record: a flood of updates must neither delay orders nor displace their records.
func (n *Node) storeUpdate(ctx context.Context, u policy.Update) ([]policy.Stamp, error) {
	var entries []policy.Entry
	rejected, err := n.loop.change(ctx, func(l *loop, now time.Time) (err error) {
		if site := l.deployed.settings.Node.Site; l.State.IsLost(site) { // the other nodes would reject the entries
			return fmt.Errorf("site %s is declared lost: send the update to a node of another site", site)
		}
		for _, c := range u.Changes {
			if !l.deployed.servesTexts(c.Name) {
				return fmt.Errorf("this node does not serve TXT records at %s: see pharos zone list", c.Name)
			}
		}
		entries, err = l.State.UpdateEntries(u, now)
		return err
	})
	if err := errors.Join(err, rejected); err != nil || len(entries) == 0 {
		return nil, err
	}
	sealed, err := n.commitEntries(ctx, entries, &api.OrderResult{}, nil, nil)
	return stampsOf(sealed), err
}

// awaitUpdate waits until all reachable nodes have acknowledged entries, and names those that have not.
func (n *Node) awaitUpdate(ctx context.Context, stamps []policy.Stamp) []policy.NodeID {
	if len(stamps) == 0 {
		return nil
	}
	acks, _ := n.collectAcks(context.WithoutCancel(ctx), ctx.Done(), api.WaitReachable, stamps) // it fails only while the node stops
	return words.Each(acks.awaited(api.WaitReachable), func(p cluster.Peer) policy.NodeID { return p.Node })
}

// withoutUnservedTexts removes the acknowledgments of TXT values that this node has stored, but does
// not answer with: it has not loaded their key, or does not serve their name.
func (l *loop) withoutUnservedTexts(due []cluster.AckDue) []cluster.AckDue {
	set := l.deployed.settings
	if !set.Node.Roles.DNS || set.Observe {
		return due
	}
	unserved := map[policy.Stamp]bool{}
	for s := range l.Replica.Entries(policy.KindText) {
		var t policy.Text
		if s.Entry.Expires.IsZero() || !isDue(due, s.Entry.Stamp) || s.Entry.Value.Decode(&t) != nil {
			continue // an entry without an expiry deletes a value
		}
		hasKey := slices.Contains(set.Policy.TextKeys[t.Name], t.Key)
		unserved[s.Entry.Stamp] = !hasKey || !l.deployed.servesTexts(t.Name)
	}
	return words.Each(due, func(d cluster.AckDue) cluster.AckDue {
		d.Stamps = slices.DeleteFunc(slices.Clone(d.Stamps), func(s policy.Stamp) bool { return unserved[s] })
		return d
	})
}

func isDue(due []cluster.AckDue, stamp policy.Stamp) bool {
	return slices.ContainsFunc(due, func(d cluster.AckDue) bool { return slices.Contains(d.Stamps, stamp) })
}
