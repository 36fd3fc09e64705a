package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/policy"
)

// retentionInterval is short, because nodes repeat their exchanges until all have deleted a record.
const retentionInterval = time.Minute

// retentionPart deletes the records of old drills. Each node does so by itself, with the same rules.
func (n *Node) retentionPart(b *builder) (part, error) {
	age := max(drill.MinAge, b.settings.Audit.Keep)
	return n.supervised(part{name: "retention", run: func(ctx context.Context) error {
		return every(ctx, retentionInterval, func() {
			if may, _ := n.loop.query(ctx, (*loop).mayExpire); !may {
				return
			}
			drills, err := n.drills.Drills(ctx)
			if err != nil || len(drills) <= drill.Listed {
				return
			}
			runs, err := n.plans.Runs(ctx)
			if ids := drill.Expired(drills, runs, clock().Add(-age)); err == nil && len(ids) > 0 {
				_ = n.loop.submit(ctx, func(now time.Time) { n.loop.expireDrills(ids, age, now) }) // fails only while the node stops
			}
		})
	}}), nil
}

// mayExpire reports whether the clock is trusted and the entries are complete. A node that is still
// receiving them may lack the runs whose reports need old drills.
func (l *loop) mayExpire(now time.Time) bool {
	peers := slices.DeleteFunc(l.Replica.Peers(), func(p cluster.Peer) bool { return p.Exposed })
	complete := len(peers) == 0 || slices.ContainsFunc(peers, func(p cluster.Peer) bool { return p.Met })
	return complete && l.refill == nil && l.Clock.Trusted(now)
}

// expireDrills deletes the records of drills and their commands, unless they were written within age.
func (l *loop) expireDrills(ids []string, age time.Duration, now time.Time) {
	if !l.mayExpire(now) {
		return
	}
	var keys []policy.EntryKey
	for _, id := range ids {
		key := policy.EntryKey{Kind: policy.KindDrill, Key: id}
		if s, stored := l.Replica.Get(key); !stored || now.Sub(s.Entry.Stamp.Time()) < age {
			continue
		}
		keys = append(keys, key)
		// A forged drill can have the ID of a real run.
		if _, isRun := l.Replica.Get(policy.EntryKey{Kind: policy.KindRun, Key: id}); !isRun {
			keys = append(keys, policy.EntryKey{Kind: policy.KindRunCommand, Key: id})
		}
	}
	l.apply(l.Expire(keys, now))
}
