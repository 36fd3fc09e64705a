package node

import (
	"context"
	"slices"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// databaseStates returns whether each database accepts writes, from the findings of all nodes.
func (n *Node) databaseStates(ctx context.Context, runs []plan.Run) []policy.DatabaseStatus {
	settings, failovers, now := n.state().running.settings, n.failoversAfter(ctx, runs), clock()
	var list []policy.DatabaseStatus
	for _, s := range n.databases() {
		d := policy.DatabaseStatus{Database: s.Database, Writes: s.Writes(now)}
		for _, service := range settings.Policy.Services {
			if slices.Contains(service.Needs.Databases, d.Database) {
				d.NeededBy = append(d.NeededBy, service.ID)
			}
		}
		for _, o := range failovers {
			o.Complement(&d)
		}
		plan.MarkRun(&d, runs, now)
		list = append(list, d)
	}
	return list
}

var (
	descServiceUp = desc("service_up", "1 if the service is up, 0 if it is down or its writes are blocked; absent if unknown.", "service")
	descWritable  = desc("database_writable", "1 if the database accepts writes, 0 if not; absent if unknown.", "database")
)

// verdictMetrics sends the facts behind the verdict.
func verdictMetrics(out scrape, view summary.Summary) {
	for _, s := range view.Services {
		if down := s.Level == policy.Critical; down || !s.Unknown() {
			out.gauge(descServiceUp, boolValue(!down), string(s.Service))
		}
	}
	for _, d := range view.Databases {
		if d.Writes.State != policy.WritesUnknown {
			out.gauge(descWritable, boolValue(!d.Writes.Fail()), d.Database)
		}
	}
}
