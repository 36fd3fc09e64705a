package promotion

import (
	"context"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/register"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// Config has the databases and the voters of a cluster.
type Config struct {
	Node      policy.NodeID
	Voters    []Voter           // all nodes with the role plan, in the order of their names
	Databases []database.Config // those with Failover
	Observe   bool              // the node changes no server (mode: observe)
}

// Voter is a node with the role plan.
type Voter struct {
	Name policy.NodeID
	Site policy.SiteID
}

// Registers is the access to the Raft group. register.Voter documents the methods.
type Registers interface {
	Get(database string) register.Register
	Commit(context.Context, register.Change) (register.Register, error)
}

// Cluster has the functions of the node that promotions need. All of them may be called concurrently.
type Cluster struct {
	Registers
	replicaset.Host
	// Leader returns the leader of the Raft group, or "" if this node reaches none.
	Leader func() policy.NodeID
	// Send passes a message to the Manager of another voter. It never blocks, and can lose the message.
	Send func(to policy.NodeID, message []byte)
	// State returns the state of the cluster, with its drains.
	State func(context.Context) (policy.Status, error)
	// Held reports whether a run of a plan forbids claims for a database.
	Held func(ctx context.Context, database string) bool
	// Keeps reports whether a run still needs the data of the former primary at a site.
	Keeps func(ctx context.Context, database string, site policy.SiteID) bool
	// Recorded returns the site of the member that was promoted last, or "", and the sites whose
	// members are not its replicas yet.
	Recorded func(ctx context.Context, database string) (primary policy.SiteID, replaced []policy.SiteID)
	// Promoted tells all nodes that a promoted member accepts writes, and stores the report.
	Promoted func(context.Context, Report) error
	// Reports returns the stored reports of a database, the oldest first.
	Reports func(ctx context.Context, database string) []Report
}
