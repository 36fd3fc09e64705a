package node

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/replication"
)

// handoverPart runs and publishes the copies for which returns and drains wait, if this node has the role
// replicate. All nodes can request such copies.
func (n *Node) handoverPart(b *builder) (part, error) {
	n.handover = &replication.Handover{
		Replicator: n.replicator,
		Entries: func(ctx context.Context) ([]policy.Entry, error) {
			return n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindCopy, policy.KindCopyRequest) })
		},
		Store: func(ctx context.Context, e policy.Entry) error { return n.storeEntry(ctx, e, false) },
		Awaited: func(ctx context.Context) ([]policy.Copy, error) {
			return n.loop.queryState(ctx, func(s *decide.State, _ time.Time) []policy.Copy { return s.AwaitedCopies() })
		},
		Reported: func() []replication.Status { return n.newestReplication(n.replicator.Status()) },
	}
	p := part{name: "handover"}
	if b.settings.Node.Roles.Replicate {
		p.run = n.handover.Run
	}
	return n.supervised(p), nil
}
