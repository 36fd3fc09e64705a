package node

import (
	"context"
	"slices"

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
