package plan

import (
	"context"
	"errors"
	"net/netip"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/appfolder"
	"github.com/scloudstack/pharos/replication/fencer"
	"github.com/scloudstack/pharos/replication/restorer"
)

// ErrPartlyHealthy means that a service works at a site, but not at all its addresses.
var ErrPartlyHealthy = errors.New("other addresses are healthy")

// Cluster has the functions of the node that runs need. All of them may be called concurrently.
type Cluster struct {
	// Entries returns the stored entries of the kinds run, run-command, approval, bypass and primary.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store signs and stores an entry of this node. With everywhere it waits for all reachable nodes,
	// and fails if any of them does not confirm.
	Store func(ctx context.Context, e policy.Entry, everywhere bool) error
	// State returns the state of the cluster.
	State func(context.Context) (policy.Status, error)

	// Balancers returns the addresses of a service's load balancers at a site.
	Balancers func(policy.ServiceID, policy.SiteID) []netip.AddrPort
	// NamedBalancers returns those that have a host instead. It may be nil.
	NamedBalancers func(context.Context, policy.ServiceID, policy.SiteID) []Balancer
	// CheckHealth runs the health checks of a service at a site three times in a row. The error wraps
	// ErrPartlyHealthy if some of its addresses there have passed.
	CheckHealth func(context.Context, policy.ServiceID, policy.SiteID) error
	// Failover makes the metro of a site answer for services. First it declares sites lost.
	// A dry run returns the effect of these orders.
	Failover func(ctx context.Context, o Redirection) (policy.Preview, error)
	// Publish makes the services that follow a database answer with its new primary.
	Publish func(ctx context.Context, database string, primary policy.SiteID) error
	// CommandLine returns the command that gives an order.
	CommandLine func(policy.Order) string

	// Lag returns the state of all databases from the measurements of all nodes. OwnLag has only
	// those of this node, which are newer.
	Lag, OwnLag func() []lag.Status
	// Copies returns the state of each dataset at each of its targets.
	Copies     func() []replication.Status
	Replicator Replicator
	// Folders returns the states of the folders of applications, from the reports of all nodes.
	Folders func() appfolder.States
	// Places returns the state of the places at which datasets are restored, from the reports of all nodes.
	Places func() []restorer.Status
	// Try is restorer.Asker.Try.
	Try func(ctx context.Context, site string, c replication.Choice) error
	// Guests returns the state of the machines that plans can move, from the reports of all hypervisors.
	Guests func() []fencer.Status

	// Drills returns the drills of all plans, the oldest first. It may be nil.
	Drills func(context.Context) ([]Run, error)

	// Members reaches the members of databases, and stores their primaries.
	Members replicaset.Cluster
	// Fenced is replicaset.Guard.Fenced.
	Fenced func(database string) policy.SiteID

	decoded *decodedEntries // set by New
}

// Redirection is an order to answer services with another metro.
type Redirection struct {
	Services []policy.ServiceID
	To       policy.SiteID
	Lost     []policy.SiteID // sites to declare lost first
	Author   string
	Reason   string
	DryRun   bool
}
