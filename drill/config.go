package drill

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/replication"
)

// Config has the drills of all plans.
type Config struct {
	Node  policy.NodeID
	Plans []Plan
	// Hide lists the paths that no sandbox has: the data folder, stores, production data and credentials.
	Hide []string
	// Folder is that of the configuration. Its entries that other users can't read are hidden too,
	// except for programs.
	Folder string

	Libvirt machine.URI // of this node; "" if it has no hypervisor
	Sockets string      // the folder in which QEMU finds the exports of recovery points
}

// Plan is the drill of a plan.
type Plan struct {
	Name     string
	Node     policy.NodeID
	Dir      string
	Schedule replication.Schedule // nil if only operators start it
	Gateways []netip.Prefix
	Start    []string          // the program that starts the applications; nil if there is none
	Queries  map[string]string // by database

	From       []policy.SiteID
	To         policy.SiteID
	Services   []Service
	Databases  []Database
	Restorable []string // datasets with recovery points, also those of Databases
	Copies     []string // datasets of objects
	// Folders has the dataset for each path at which the applications expect files at the target.
	Folders map[string]string
	// Names has the addresses of the services at the target, by their names in DNS without the final dot.
	Names    map[string]netip.Addr
	Machines bool // some of Restorable are virtual machines
	// Places has the site of Node for each dataset, of any plan, that real runs restore on that node.
	Places  map[string]policy.SiteID
	Hooks   bool // the plan has some
	RTO     time.Duration
	Timeout time.Duration // of each step; that of sync counts only while no progress is made

	After []string // see plan.Plan
	// Parts is empty unless Name is that of a group. The other fields then have the data and services of all parts.
	Parts []Plan
	// Omitted has the plans of a group that are not in Parts, because they have no drill on Node.
	Omitted []string
}

// Surviving returns the stores of a dataset that are not at the sites whose loss the plan is for, or all if there are
// no others.
func (p *Plan) Surviving(d replication.Dataset) []replication.Location {
	if left := slices.DeleteFunc(slices.Clone(d.Targets), p.loses); len(left) > 0 {
		return left
	}
	return d.Targets
}

func (p *Plan) loses(store replication.Location) bool {
	return slices.Contains(p.From, policy.SiteID(store.Site)) && !slices.Contains(p.From, p.To)
}

// startsApplications reports whether the drill has anything that can answer a health check.
func (p *Plan) startsApplications() bool { return p.Start != nil || p.Machines }

// Service is a service with its health checks at the target.
type Service struct {
	ID     policy.ServiceID
	Checks []probe.Target
	// Local has the checked addresses that the sandbox gives to itself. The others are left to virtual machines.
	Local []netip.Addr
}

// Database is a database of a plan.
type Database struct {
	Name    string
	Engine  database.Engine
	Member  database.Login // at the target; only its address is used
	Dataset string         // "" if it has no recovery points
}

// Cluster has the functions of the node that drills need. None of them changes an answer, a dataset
// or a member.
type Cluster struct {
	// Entries returns the stored entries of the kinds drill and run-command.
	Entries func(context.Context) ([]policy.Entry, error)
	// Store stores the record of a drill as an entry of the kind drill.
	Store func(context.Context, plan.Run) error
	// Runs returns the real runs of plans.
	Runs func(context.Context) ([]plan.Run, error)
	// Dataset returns a dataset whose stores this node can read.
	Dataset func(name string) (replication.Dataset, error)
}

// Find returns the drill of a plan, or nil.
func (c Config) Find(name string) *Plan {
	if i := slices.IndexFunc(c.Plans, func(p Plan) bool { return p.Name == name }); i >= 0 {
		return &c.Plans[i]
	}
	return nil
}

// Executes reports whether this node executes the drill of any plan.
func (c Config) Executes() bool {
	return slices.ContainsFunc(c.Plans, func(p Plan) bool { return p.Node == c.Node })
}
