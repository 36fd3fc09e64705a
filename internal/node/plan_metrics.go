package node

import (
	"time"

	"github.com/scloudstack/pharos/plan"
)

var (
	descPlanReady  = desc("plan_ready", "1 if the last regular dry run found no obstacle, otherwise 0; absent if unknown.", "plan")
	descPlanGoal   = desc("plan_rto_goal_seconds", "Longest outage that a run may take.", "plan")
	descPlanRun    = desc("plan_last_run_timestamp_seconds", "End of the last run that moved the services.", "plan")
	descPlanOutage = desc("plan_last_outage_seconds", "Outage of the last run that moved the services; absent if unknown.", "plan")
	descRunOpen    = desc("run_open", "1 for each run that has not ended.", "run", "plan", "database", "kind", "state")
)

// planMetrics sends the metrics of plans and of runs, which must be sorted with the oldest first.
func planMetrics(out scrape, plans []plan.Overview, runs []plan.Run, now time.Time) {
	open, last := map[string]bool{}, map[string]*plan.Run{}
	for i, r := range runs {
		switch {
		case !r.State.Final():
			open[r.Plan] = open[r.Plan] || r.State != plan.Requested
			out.gauge(descRunOpen, 1, r.ID, r.Plan, r.Database, string(r.Kind), string(r.State))
		case r.State == plan.Done, r.State == plan.Partial:
			last[r.Plan] = &runs[i]
		}
	}
	for _, p := range plans {
		ready, known := p.Ready(now)
		out.flag(descPlanReady, ready, known && !open[p.Name], p.Name)
		if p.RTO > 0 {
			out.gauge(descPlanGoal, p.RTO.Seconds(), p.Name)
		}
		if r := last[p.Name]; r != nil {
			out.gauge(descPlanRun, seconds(r.Ended), p.Name)
			if outage := r.Duration(); outage > 0 || r.Planned() { // the start of an unplanned outage can be unknown
				out.gauge(descPlanOutage, outage.Seconds(), p.Name)
			}
		}
	}
}
