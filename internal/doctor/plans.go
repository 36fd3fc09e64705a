package doctor

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

func (d *doctor) plans() {
	if !d.Settings.Node.Roles.Plan {
		return
	}
	for _, p := range d.Settings.Plans.Plans {
		if d.running() {
			d.startAll(p.Name, func(ctx context.Context) []Finding { return d.dryRun(ctx, p) })
		} else {
			d.add(p.Name, notTested("the dry run needs the running node", afterStart))
		}
		for _, argv := range [][]string{p.Start.Exec, p.Start.Undo, p.Fence.Exec, p.Fence.Undo} {
			if len(argv) > 0 && !d.running() && !strings.Contains(argv[0], "{") { // otherwise the dry run names it
				d.add(p.Name, installed(argv[0]))
			}
		}
		if len(p.Start.Exec)+len(p.Fence.Exec) > 0 {
			d.add(p.Name, notTested("its hooks are not called", "rehearse the plan"))
		}
	}
}

// dryRun tests the next planned run: a failback if the services are at the target. A plan that restores
// in place has only failovers.
func (d *doctor) dryRun(ctx context.Context, p plan.Plan) []Finding {
	name := p.Name
	all, err := d.Node.Plans(ctx)
	q := plan.Request{Plan: name, Kind: plan.Switchover}
	for _, run := range slices.Backward(all.Runs) {
		if run.Plan == name && (run.State == plan.Done || run.State == plan.Partial) {
			if run.Kind != plan.Failback {
				q.Kind = plan.Failback
			}
			break
		}
	}
	if p.InPlace() {
		q.Kind = plan.Failover
	}
	var group plan.GroupForecast
	if err == nil {
		group, err = d.Node.DryRunPlan(ctx, q)
	}
	forecast := group.Single()
	if forecast == nil { // the node can have another file, in which the name is that of a group
		return []Finding{notTested(cmp.Or(err, errors.New("the node has no such plan")), "pharos "+string(q.Kind)+" "+name+" --dry-run")}
	}
	if len(forecast.Obstacles) > 0 {
		return words.Each(forecast.Obstacles, obstacle)
	}
	return []Finding{passed("the dry run of a %s finds no obstacle", q.Kind)}
}

// obstacle returns the failure for an obstacle of a dry run.
func obstacle(m words.Message) Finding {
	return failed(words.Clauses(": ", m.Text, m.Error), cmp.Or(m.Remedy, "remove the cause, and repeat the test"))
}
