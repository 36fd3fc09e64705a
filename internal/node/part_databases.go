package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// databaseReport is the section of the node report about databases.
type databaseReport struct {
	Files     int          `json:"files"` // number of members for which the node has an account
	Databases []lag.Status `json:"databases"`
	// Made changes the report while a state is known. An equal report is not sent, so the state would expire on other nodes.
	Made time.Time `json:"made,omitzero"`
}

func newDatabaseReport(prober *lag.Prober) databaseReport {
	r := databaseReport{Files: prober.Files(), Databases: prober.Status()}
	if slices.ContainsFunc(r.Databases, func(s lag.Status) bool { return len(s.Primaries()) > 0 }) {
		r.Made = clock()
	}
	return r
}

// databasesPart measures the replication lag of databases, if this node has the role probe. Nodes without it only show
// the measurements of the others.
func (n *Node) databasesPart(b *builder) (part, error) {
	prober := lag.New(b.settings.Databases, n.log.With("part", "databases"))
	n.lag = prober
	b.reg.MustRegister(lag.Collector(n.databases))
	p := part{
		name:   "databases",
		apply:  infallible(func(s *config.Settings) { prober.Reconfigure(s.Databases) }),
		status: func(s *api.Status) { s.Databases = n.databases() },
	}
	if b.settings.Node.Roles.Probe {
		p.run = func(ctx context.Context) error { return n.measureDatabases(ctx, prober) }
		p.report = func() any { return newDatabaseReport(prober) }
		var mu sync.Mutex
		var recent lag.Problems // guarded by mu
		p.alarms = func() (list []policy.AlarmStatus) {
			mu.Lock()
			defer mu.Unlock()
			all := n.databases()
			states := n.withTTLs(n.withFailovers(databasePlans(all, n.memberCluster(), n.plans)))
			list, recent = lag.Alarms(all, states, recent, clock())
			return list
		}
	}
	return p, nil
}

// databases returns the state of the configured databases from the measurements of all nodes.
func (n *Node) databases() []lag.Status {
	reports := []lag.Report{{Databases: n.lag.Status()}}
	for _, s := range n.reports.sections[databaseReport]("databases") {
		reports = append(reports, lag.Report{Databases: s.Value.Databases, Received: s.Received})
	}
	return lag.Merge(n.state().running.settings.Databases, clock(), reports...)
}

// measureDatabases runs the prober. Of the nodes of a site, the node with accounts for the most members measures.
func (n *Node) measureDatabases(ctx context.Context, prober *lag.Prober) error {
	prober.SetPromotions(n.promotions(ctx))
	done := make(chan error)
	go func() { done <- prober.Run(ctx) }()
	tick := time.Tick(time.Second)
	for {
		select {
		case err := <-done:
			return err
		case <-tick:
			prober.SetStandby(n.otherMeasures(prober.Files()))
			prober.SetPromotions(n.promotions(ctx))
		}
	}
}

// promotions returns the last promotion of each database that has had one.
func (n *Node) promotions(ctx context.Context) map[string]lag.Promotion {
	if len(n.state().running.settings.Databases.Databases) == 0 {
		return nil
	}
	all := map[string]lag.Promotion{}
	for _, e := range n.primaryEntries(ctx) {
		p := replicaset.DecodePrimary(e)
		all[e.Key] = lag.Promotion{Site: p.Site, Replaced: p.Replaced}
	}
	return all
}

// primaryEntries returns the records of the primaries; none while the node stops.
func (n *Node) primaryEntries(ctx context.Context) []policy.Entry {
	entries, _ := n.loop.query(ctx, func(l *loop, _ time.Time) []policy.Entry { return l.stored(policy.KindPrimary) })
	return entries
}

// otherMeasures reports whether another node of this site has more accounts than this node, or as many and an earlier
// name.
func (n *Node) otherMeasures(files int) bool {
	settings := n.state().running.settings
	return slices.ContainsFunc(n.reports.sections[databaseReport]("databases"), func(s section[databaseReport]) bool {
		sameSite := slices.ContainsFunc(settings.Nodes, func(m config.Node) bool { return m.Name == s.Node && m.Site == settings.Node.Site })
		winsTie := s.Value.Files == files && s.Node < settings.Node.Name
		preferred := s.Value.Files > files || winsTie
		return sameSite && clock().Sub(s.Received) < lag.MaxReportAge && preferred
	})
}

// databasePlans returns the state of the plans for each database with a problem.
func databasePlans(all []lag.Status, members replicaset.Cluster, plans *plan.Runner) map[string]lag.PlanState {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	states := map[string]lag.PlanState{}
	for _, s := range all {
		if !s.OK() {
			record, _ := members.Read(ctx, s.Database) // fails only while the node stops
			states[s.Database] = lag.PlanState{
				Moving: record.Runs.Run != "", Blocking: record.Runs.Blocks, Promoted: plans.PromotionAdvice(ctx, s.Database, s.Primaries()),
			}
		}
	}
	return states
}

// withTTLs adds the time for which clients may still use the address of a former primary.
func (n *Node) withTTLs(states map[string]lag.PlanState) map[string]lag.PlanState {
	for _, service := range n.state().running.settings.Policy.Services {
		databases := service.Needs.Databases
		if service.Follows.Database != "" {
			databases = append(slices.Clip(databases), service.Follows.Database)
		}
		for _, name := range databases {
			s := states[name]
			s.TTL = max(s.TTL, service.TTL)
			states[name] = s
		}
	}
	return states
}
