package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan/comparison"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// dryCompareTimeout limits the wait of one dry run, which the operator's command then repeats.
const dryCompareTimeout = 3 * time.Second

// findings are the result of a comparison for a run.
type findings struct {
	obstacles []words.Obstacle
	warnings  []string
	evidence  string // follows that of the first step
}

// compared returns the databases that a run compares before it changes anything.
func (x *execution) compared() []Database {
	if !x.run.Planned() {
		return nil
	}
	return x.comparable()
}

// comparable returns the databases whose replicas a run promotes, if its plan has Compare.
func (x *execution) comparable() []Database {
	return slices.DeleteFunc(slices.Clone(x.plan.Databases), func(d Database) bool { return !x.plan.Compare || x.run.restoresDatabase(d.Name) })
}

// lastDifferences returns a statement for each replica at a site in which this node has found differences.
func lastDifferences(all *comparison.Set, databases []Database, at policy.SiteID) (statements []string) {
	for _, d := range databases {
		if found, recently := all.Differed(d.Name, at); recently {
			statements = append(statements, fmt.Sprintf("%s at %s differed from its primary at %s", d.Name, at, timeOfDay(found)))
		}
	}
	return statements
}

// mayCompare reports whether a comparison may go on. That of a run ends with its first step. That of a dry run gives way to any
// run, and ends if no operator waits for it.
func (r records) mayCompare(c comparison.State) bool {
	if c.Run != "" {
		run, err := r.find(c.Run)
		return err == nil && run.Step == StepCheck && !run.State.Final() && run.State != RollingBack
	}
	return time.Since(c.Asked) < comparison.Fresh &&
		!slices.ContainsFunc(r.open(), func(run Run) bool { return run.Step != StepProtect && overlap(run.Databases, c.Databases) })
}

// compare returns the findings of the run's comparison, or a condition that waits for it. The check of step prepare and
// a run that finds writes blocked compare nothing. An unplanned run only warns of known differences.
func (s checkStep) compare(ctx context.Context) (findings, *Condition) {
	if !s.run.Planned() {
		return findings{warnings: lastDifferences(s.comparisons, s.comparable(), s.run.To)}, nil
	}
	databases := s.compared()
	if len(databases) == 0 || s.owns == nil || s.run.Step != StepCheck {
		return findings{}, nil
	}
	if !s.run.Blocked.IsZero() {
		return findings{warnings: []string{"the databases were not compared, because writes are blocked already"}}, nil
	}
	c := s.comparisons.State(s.comparisons.Ensure(ctx, s.plan.Name, s.run.ID, databases, s.run.To))
	if c.Ended.IsZero() {
		return findings{}, &Condition{Text: c.Progress.String(), progressed: true} // each of its statements has a timeout
	}
	return findingsOf(c), nil
}

// findingsOf returns differences and failures as obstacles, and the parts that were not compared as warnings. They name no
// key of a row, because all nodes and the receivers of alarms get them.
func findingsOf(c comparison.State) (a findings) {
	for _, found := range c.Found {
		member, command := fmt.Sprintf("%s at %s", found.Database, found.Replica), fmt.Sprintf("pharos databases compare %s --site %s", found.Database, found.Replica)
		if found.Primary == found.Replica { // an earlier run has promoted it
			continue
		}
		a.evidence += fmt.Sprintf("; no differences in %s compared rows of %s", words.Thousands(found.Rows), member)
		failed := found.Failures()
		switch {
		case len(found.Differences) > 0:
			tables := words.Unique(words.Each(found.Differences, func(d database.Difference) string { return d.Table }))
			a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("%s differs from its primary in %s", member, firstNames(tables)),
				"set it up as a new replica. To list the rows, run "+command))
		case found.Error != "":
			a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("%s can't be compared (%s)", member, found.Error), "repair that, then run "+command))
		case len(failed) > 0:
			a.obstacles = append(a.obstacles, words.NewObstacle(fmt.Sprintf("%s can't be compared in %s", member, omittedTables(failed)), "for the errors, run "+command))
		case len(found.NotCompared) > 0:
			a.warnings = append(a.warnings, fmt.Sprintf("%s was not completely compared in %s: see %s", member, omittedTables(found.NotCompared), command))
		}
	}
	return a
}

func omittedTables(list []database.Omission) string {
	return firstNames(words.Unique(words.Each(list, func(o database.Omission) string { return o.Table })))
}

// FullDryRun is DryRun with the comparison of the databases, for an operator. While that is not complete, the forecast
// has an obstacle and Comparing, and a later call returns the result.
func (r *Runner) FullDryRun(ctx context.Context, q Request) (Forecast, error) {
	f, err := r.DryRun(ctx, q)
	if err != nil || len(f.compared) == 0 {
		return f, err
	}
	if len(f.Obstacles) > 0 {
		f.add(findings{warnings: []string{"the databases are compared only if there is no other obstacle"}})
		return f, nil
	}
	running := r.comparisons.Ensure(ctx, q.Plan, "", f.compared, f.To)
	select {
	case <-running.Done:
	case <-time.After(dryCompareTimeout):
	case <-ctx.Done():
		return f, ctx.Err()
	}
	c := r.comparisons.State(running)
	if c.Ended.IsZero() {
		f.Comparing = &c.Progress
		f.add(findings{obstacles: []words.Obstacle{words.NewObstacle(fmt.Sprintf("the comparison has not ended (%s)", c.Progress), "repeat the dry run")}})
		return f, nil
	}
	r.comparisons.MarkShown(running)
	f.add(findingsOf(c))
	return f, nil
}

// addLastDifferences adds the differences that this node has found last to a regular dry run, which compares nothing itself.
func (r *Runner) addLastDifferences(f *Forecast) {
	for _, statement := range lastDifferences(r.comparisons, f.compared, f.To) {
		f.add(findings{obstacles: []words.Obstacle{words.NewObstacle(statement,
			fmt.Sprintf("set it up as a new replica, then run %s on node %s", f.dryRun(), r.config().Node))}})
	}
}

// add adds obstacles and warnings to the first step.
func (f *Forecast) add(a findings) {
	now := &f.Steps[0].Now
	now.Warnings = append(now.Warnings, a.warnings...)
	for _, o := range a.obstacles {
		if len(now.Obstacles) == 0 {
			now.Met, now.Text = false, o.String()
		} else {
			now.Text += "; " + o.String()
		}
		now.Obstacles, f.Obstacles = append(now.Obstacles, o.String()), append(f.Obstacles, o.String())
	}
}

// onlyCompares reports whether a run may be comparing, which can take hours. It has changed nothing yet.
func (r *Run) onlyCompares(cfg Config) bool {
	plan := cfg.planOf(r.Request)
	return plan != nil && plan.Compare && r.Planned() && r.Step == StepCheck && r.Blocked.IsZero()
}
