package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/promotion"
)

// rolesPart publishes the roles of the members of databases, if this node has the role plan.
func (n *Node) rolesPart(b *builder) (part, error) {
	n.roles = &promotion.Publisher{
		Config: n.publishedDatabases, State: n.decision, Lag: n.databases, Log: n.log.With("part", "roles"),
		Entries: func(ctx context.Context) ([]policy.Entry, error) {
			return queryLoop(ctx, n.loop, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindRoles) })
		},
		// It waits for no other node: the last votes of a dead site would delay the next step.
		Store: func(ctx context.Context, e policy.Entry) error { return n.storeEntry(ctx, e, false) },
		Recorded: func(ctx context.Context, database string) (policy.SiteID, []policy.SiteID) {
			return n.plans.Recorded(ctx, database)
		},
		Failover: func(name string) *database.Failover {
			for _, d := range n.state().running.settings.Promotion.Databases {
				if d.Name == name {
					return d.Failover
				}
			}
			return nil
		},
	}
	p := part{name: "roles"}
	if b.settings.Node.Roles.Plan {
		p.run = n.roles.Run
	}
	return n.supervised(p), nil
}

// publishedDatabases returns the databases that fail over or that a service follows, and the nodes with
// the role plan.
func (n *Node) publishedDatabases() (names []string, voters []policy.NodeID) {
	set := n.state().running.settings
	for _, d := range set.Databases.Databases {
		if d.Failover != nil || slices.ContainsFunc(set.Policy.Services, func(s policy.Service) bool { return s.Follows.Database == d.Name }) {
			names = append(names, d.Name)
		}
	}
	for _, m := range set.Plans.Nodes {
		voters = append(voters, m.Name)
	}
	return names, voters
}
