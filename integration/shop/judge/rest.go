package judge

import (
	"fmt"
	"time"
)

// Quiet is the time for which the deployment must be at rest at the end of a night.
const Quiet = 3 * time.Second

// judgeRest checks the end of the night. Runs and alarms that last beyond it would escape all other rules.
func (v *verdict) judgeRest() {
	v.applied[RestMissing]++
	if err := v.Unrest(v.Morning.At); err != nil {
		v.report(RestMissing, "", v.Morning.At, "the night did not end at rest: %v", err)
	}
}

// Unrest returns nil if the deployment was at rest for the time Quiet before a time: the customer could order,
// and all nodes responded and showed neither a run nor a problem.
func (r *Record) Unrest(at time.Time) error {
	quiet := Period{at.Add(-Quiet), at}
	nodes := map[string]bool{}
	for _, w := range r.Views {
		switch {
		case !quiet.contains(w.At):
			continue
		case len(w.Runs) > 0:
			return fmt.Errorf("%s shows the run %s in step %s", w.Node, w.Runs[0].ID, w.Runs[0].Step)
		case len(w.Summary.Problems) > 0:
			return fmt.Errorf("%s shows %s: %s", w.Node, w.Summary.Problems[0].Cause, w.Summary.Problems[0].Headline())
		case !w.Summary.Verdict.Up:
			return fmt.Errorf("%s says %q", w.Node, w.Summary.Verdict.Title)
		}
		nodes[w.Node] = true
	}
	if len(nodes) < len(r.Rows) { // each site has one
		return fmt.Errorf("found %d nodes that respond, expected %d", len(nodes), len(r.Rows))
	}
	if !quiet.contains(r.lastAcknowledged(at)) {
		return fmt.Errorf("no order was acknowledged %s", quiet)
	}
	return nil
}
