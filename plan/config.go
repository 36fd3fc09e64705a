package plan

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// Config has all plans of the cluster.
type Config struct {
	Node  policy.NodeID
	Nodes []Node // all nodes with the role plan, in the order of their names
	Plans []Plan
	// Implied has a plan for each place of each dataset with recovery points.
	Implied []Implied
	// Pairs are the databases with automatic failover, also those that no plan moves.
	Pairs   []Database
	Observe bool // mode: observe, in which the voters change nothing
}

// Node is a node that can execute runs.
type Node struct {
	Name policy.NodeID
	Site policy.SiteID
}

// Plan describes the move of services between sites.
type Plan struct {
	Name          string
	Group         string          // "" if it is in none
	After         []string        // plans that pass the step verify before the step start of this plan
	From          []policy.SiteID // sites of one metro, in the order of preference for a failback
	To            policy.SiteID   // a site in another metro, or a site of From in a plan that restores in place
	Services      []policy.ServiceID
	Databases     []Database
	Datasets      []replication.Dataset // copies of objects and files
	Restorable    []replication.Dataset // datasets with recovery points
	TTLFloor      time.Duration         // the highest ttl_floor of the services
	RTO           time.Duration         // the goal; 0 if there is none
	RollbackAfter time.Duration         // limit for blocked writes in a planned run
	Timeout       time.Duration         // until a run pauses in a step whose condition is not met
	Compare       bool                  // planned runs compare the replicas at the target with their primaries
	Start, Fence  Hook
	Approvals     int      // number of operators who must confirm each run; 0 and 1 mean no such rule
	Digest        [32]byte // of the settings of the plan, its databases and its datasets
}

// executes reports whether a node has the role plan.
func (c Config) executes(node policy.NodeID) bool {
	return slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Name == node })
}

// Databases returns the databases of all plans, and those with automatic failover, in the order of their names.
func (c Config) Databases() []Database {
	byName := map[string]Database{}
	for _, d := range c.Pairs {
		byName[d.Name] = d
	}
	plans := slices.Clone(c.Plans)
	for _, p := range c.Implied {
		if p.Lacks == "" {
			plans = append(plans, p.Plan)
		}
	}
	for _, p := range plans {
		for _, d := range p.Databases {
			byName[d.Name] = d
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b Database) int { return cmp.Compare(a.Name, b.Name) })
}

// find returns the plan with this name, or nil.
func (c Config) find(name string) *Plan {
	if i := slices.IndexFunc(c.Plans, func(p Plan) bool { return p.Name == name }); i >= 0 {
		return &c.Plans[i]
	}
	return nil
}

// sites returns all sites of the plan, the target last.
func (p *Plan) sites() []policy.SiteID {
	return append(slices.DeleteFunc(slices.Clone(p.From), func(s policy.SiteID) bool { return s == p.To }), p.To)
}

// Shares reports whether two plans move the same service, database or recovery points.
func (p *Plan) Shares(o Plan) bool { return p.shares(&o) }

// shares reports whether two plans move the same service, database or recovery points. o may be nil.
func (p *Plan) shares(o *Plan) bool {
	if o == nil {
		return false
	}
	return overlap(p.Services, o.Services) || overlap(p.databaseNames(), o.databaseNames()) || overlap(p.restorableNames(), o.restorableNames())
}

func overlap[T comparable](a, b []T) bool {
	return slices.ContainsFunc(a, func(v T) bool { return slices.Contains(b, v) })
}
