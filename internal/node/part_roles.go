package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// memberCluster returns the functions that the members of databases need. Their parts may be made later.
func (n *Node) memberCluster() replicaset.Cluster {
	return replicaset.Cluster{
		Host: replicaset.RealHost(), Entries: n.planEntries, Store: n.storeEntry,
		RunActivity: func(entries []policy.Entry, database, holder string) replicaset.RunActivity {
			return n.plans.RunActivity(entries, database, holder)
		},
		Get: func(name string) register.Register { return n.promoter.get(name) },
		Commit: func(ctx context.Context, c register.Change) (register.Register, error) {
			return n.promoter.commit(ctx, c)
		},
	}
}

// guardPart fences the primaries that were replaced, if this node has the role plan.
func (n *Node) guardPart(b *builder) (part, error) {
	n.guard = &replicaset.Guard{
		Cluster: n.memberCluster(), State: n.decision, Log: n.log.With("part", "guard"),
		Databases: func() []database.Config { return n.state().running.settings.Plans.Databases() },
	}
	p := part{name: "guard"}
	if b.settings.Node.Roles.Plan {
		p.run = n.guard.Run
		p.alarms = func() []policy.AlarmStatus {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			return n.guard.Alarms(ctx)
		}
	}
	return n.supervised(p), nil
}

// rolesPart publishes the roles of the members of databases, if this node has the role plan.
func (n *Node) rolesPart(b *builder) (part, error) {
	n.roles = &replicaset.Publisher{
		Config: n.publishedDatabases, State: n.decision, Lag: n.databases, Log: n.log.With("part", "roles"),
		Entries: func(ctx context.Context) ([]policy.Entry, error) {
			return n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindRoles) })
		},
		// It waits for no other node: the last votes of a dead site would delay the next step.
		Store:  func(ctx context.Context, e policy.Entry) error { return n.storeEntry(ctx, e, false) },
		Record: n.memberCluster().Read,
	}
	p := part{name: "roles"}
	if b.settings.Node.Roles.Plan {
		p.run = n.roles.Run
	}
	return n.supervised(p), nil
}

// publishedDatabases returns the databases that fail over or that a service follows, and the nodes with
// the role plan.
func (n *Node) publishedDatabases() (databases []database.Config, voters []policy.NodeID) {
	set := n.state().running.settings
	for _, d := range set.Databases.Databases {
		if d.Failover != nil || slices.ContainsFunc(set.Policy.Services, func(s policy.Service) bool { return s.Follows.Database == d.Name }) {
			databases = append(databases, d)
		}
	}
	for _, m := range set.Plans.Nodes {
		voters = append(voters, m.Name)
	}
	return databases, voters
}
