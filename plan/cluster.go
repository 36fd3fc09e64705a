package plan

import (
	"context"
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Cluster has the functions of the node that runs need. All of them may be called concurrently.
type Cluster struct {
	// Entries returns the stored entries of the kinds run, run-command and primary.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store signs and stores an entry of this node. With everywhere it waits for all reachable nodes,
	// and fails if one of them does not confirm.
	Store func(ctx context.Context, e policy.Entry, everywhere bool) error
	// State returns the state of the cluster.
	State func(context.Context) (policy.Status, error)

	// Balancers returns the addresses of a service's load balancers at a site.
	Balancers func(policy.ServiceID, policy.SiteID) []netip.AddrPort
	// CheckHealth runs the health checks of a service at a site three times in a row.
	CheckHealth func(context.Context, policy.ServiceID, policy.SiteID) error
	// Failover makes the metro of a site answer for services. First it declares sites lost.
	// A dry run returns the effect of these orders.
	Failover func(ctx context.Context, o Redirection) (policy.Preview, error)
	// Member describes a member that is unreachable, such as "primary, unreachable since 03:12:08".
	Member func(database string, at policy.SiteID) string
	// Lag returns the reason why a replica is too far behind for a planned run, or "" if it is not.
	Lag func(database string, at policy.SiteID) string
	// Loss describes the data that a failover to a site would lose now. known is false if that can't
	// be measured.
	Loss func(database string, to policy.SiteID) (text string, known bool)

	// Datasets of the replication. The site is that of the store which is copied to the others.
	DatasetSource    func(ctx context.Context, dataset string) (policy.SiteID, error)
	SetDatasetSource func(ctx context.Context, dataset string, site policy.SiteID) error
	// DatasetStatus returns the state of the copy at a site, and whether it is in sync.
	DatasetStatus func(dataset string, at policy.SiteID) (text string, inSync bool)
	// DatasetKept returns the number of objects that only the copy at a site has, because they were written there after the
	// last copy to the current source.
	DatasetKept func(dataset string, at policy.SiteID) int
	// DatasetLoss describes the changes that a failover to a site loses if the source failed at that time.
	DatasetLoss func(dataset string, to policy.SiteID, failed time.Time) string
	// CopyDataset starts a copy to a site and returns its number.
	CopyDataset func(ctx context.Context, dataset string, to policy.SiteID) (uint64, error)
	// DatasetCopied returns the number of objects that a copy transferred. complete is false until it
	// has ended without an error.
	DatasetCopied func(ctx context.Context, dataset string, to policy.SiteID, number uint64) (objects int64, complete bool, err error)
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
