package failover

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
	// Members reaches the members, and stores the record of their primary.
	Members replicaset.Cluster
	// Leader returns the leader of the Raft group, or "" if this node reaches none.
	Leader func() policy.NodeID
	// Send passes a message to the Manager of another voter. It never blocks, and can lose the message.
	Send func(to policy.NodeID, message []byte)
	// State returns the state of the cluster, with its drains.
	State func(context.Context) (policy.Status, error)
	// Promoted makes all nodes answer with a promoted member, and stores the report.
	Promoted func(context.Context, Report) error
	// Reports returns the stored reports of a database, the oldest first.
	Reports func(ctx context.Context, database string) []Report
}
