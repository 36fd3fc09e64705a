package plan

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// Config has all plans of the cluster.
type Config struct {
	Node  policy.NodeID
	Nodes []Node // all nodes with the role plan, in the order of their names
	Plans []Plan
}

// Node is a node that can execute runs.
type Node struct {
	Name policy.NodeID
	Site policy.SiteID
}

// Plan describes the move of services between sites.
type Plan struct {
	Name          string
	From          []policy.SiteID // sites of one metro, in the order of preference for a failback
	To            policy.SiteID   // a site in another metro
	Services      []policy.ServiceID
	Databases     []Database
	Datasets      []string
	TTLFloor      time.Duration // the highest ttl_floor of the services
	RTO           time.Duration // the goal; 0 if there is none
	RollbackAfter time.Duration // limit for blocked writes in a planned run
	Timeout       time.Duration // until a run pauses in a step whose condition is not met
	Start, Fence  Hook
}

// Hook is a program that runs before a step makes its own change. It must allow repeated calls.
type Hook struct {
	Exec    []string      // program and arguments; {from} and {to} are replaced by sites; nil if there is none
	Undo    []string      // for a rollback; nil if there is none
	Timeout time.Duration // for each call
}

type (
	// Database is a database that a plan moves. Its members are in the order of their sites' names.
	Database = database.Config
	// Member is the server of a database at one site.
	Member = database.Member
)

// find returns the plan with this name, or nil.
func (c Config) find(name string) *Plan {
	if i := slices.IndexFunc(c.Plans, func(p Plan) bool { return p.Name == name }); i >= 0 {
		return &c.Plans[i]
	}
	return nil
}
