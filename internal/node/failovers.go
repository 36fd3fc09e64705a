package node

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/notify"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// failovers returns the state of each database with failover, without its promotions.
func (n *Node) failovers() []failover.Overview {
	databases := n.state().running.settings.Failover.Databases
	if len(databases) == 0 {
		return nil
	}
	var others []failover.VoterReport
	for _, s := range n.reports.sections[[]failover.Status]("promotion") {
		others = append(others, failover.VoterReport{Statuses: s.Value, Received: s.Received})
	}
	return failover.Overviews(databases, n.promoter.status(), others, n.databases(), clock())
}

// claimed returns the site of the member that the register of a database names as running alone, or "".
// It also works on a node that is no voter.
func (n *Node) claimed(database string) policy.SiteID {
	for _, o := range n.failovers() {
		if o.Database == database {
			return o.Claimed
		}
	}
	return ""
}

// failoversWithReports returns the state of each database with failover, and its promotions.
func (n *Node) failoversWithReports() []failover.Overview {
	if len(n.state().running.settings.Failover.Databases) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	runs, _ := n.plans.Runs(ctx) // fails only while the node stops
	return n.failoversAfter(ctx, runs)
}

// failoversAfter is failoversWithReports for a caller that has all runs.
func (n *Node) failoversAfter(ctx context.Context, runs []plan.Run) []failover.Overview {
	list := n.failovers()
	for i, o := range list {
		list[i].SetReports(n.promotionReports(ctx, o.Database), func(t time.Time) bool {
			return slices.ContainsFunc(runs, func(r plan.Run) bool { return slices.Contains(r.Databases, o.Database) && r.Moved.After(t) })
		})
	}
	return list
}

func (n *Node) addFailovers(s *api.Status) { s.Failovers = n.failoversWithReports() }

// failoverAlarms returns the obstacles that the voter of this node finds.
func (n *Node) failoverAlarms() []policy.AlarmStatus {
	if voter, _ := n.promoter.running(); voter == nil {
		return nil
	}
	return failover.Alarms(n.failovers(), clock())
}

// failingOver returns the databases whose automatic failover is under way.
func (n *Node) failingOver() (names []string) {
	for _, o := range n.failovers() {
		if o.UnderWay(clock()) {
			names = append(names, o.Database)
		}
	}
	return names
}

// withFailovers adds the members whose state the alarms of the automatic failover report.
func (n *Node) withFailovers(states map[string]lag.PlanState) map[string]lag.PlanState {
	for _, o := range n.failovers() {
		s := states[o.Database]
		s.Absent, s.Opens = string(o.Absent()), o.Opens()
		states[o.Database] = s
	}
	return states
}

// promotionNotices returns the last promotion of each database.
func (n *Node) promotionNotices(ctx context.Context) (list []notify.Notice) {
	for _, d := range n.state().running.settings.Failover.Databases {
		if reports := n.promotionReports(ctx, d.Name); len(reports) > 0 {
			r := reports[len(reports)-1]
			list = append(list, notify.Notice{
				Code: policy.AlarmPromoted, Cause: "promotion/" + d.Name, Title: r.Title(), Command: "pharos databases " + d.Name,
				Left: r.From, Since: r.Opened, Order: r.Order, Learned: r.Opened,
			})
		}
	}
	return list
}

var (
	descFailoverReady = desc("database_failover_ready", "1 if an automatic failover of the database is possible now.", "database")
	descPromotions    = desc("database_promotions_total", "Automatic promotions by any node of the cluster.", "database")
	descOutage        = desc("database_promotion_outage_seconds", "Time from the failure to the last automatic promotion.", "database")
)

func (n *Node) failoverMetrics(out scrape) {
	for _, o := range n.failoversWithReports() {
		out.gauge(descFailoverReady, boolValue(o.Possible()), o.Database)
		out.counter(descPromotions, uint64(o.Promotions), o.Database)
		if len(o.Reports) > 0 {
			out.gauge(descOutage, o.Reports[0].Outage().Seconds(), o.Database)
		}
	}
}
