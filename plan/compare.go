package plan

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	dryCompareTimeout = 3 * time.Second  // of one dry run, which the operator's command then repeats
	comparisonFresh   = 10 * time.Minute // the comparison of a dry run goes on, and its result is kept, for so long after a request
	comparisonKept    = 24 * time.Hour   // differences are remembered for so long
)

// comparisons has the newest comparison of each plan with Compare. They run in the background, because they can take
// hours. They hold no lock, and only planned runs and the dry runs of operators start them.
type comparisons struct {
	compare func(Database, context.Context, policy.SiteID, func(database.CompareProgress)) database.Comparison
	running supervise.WaitGroup

	mu     sync.Mutex // also guards the fields of each comparison
	byPlan map[string]*comparison
	// differed has the time at which differences were last found. Only a comparison without failures removes it.
	differed map[replicaAt]time.Time
}

// replicaAt names the member of a database at a site.
type replicaAt struct {
	database string
	site     policy.SiteID
}

func newComparisons() *comparisons {
	return &comparisons{compare: Database.Compare, byPlan: map[string]*comparison{}, differed: map[replicaAt]time.Time{}}
}

// comparison compares the replicas of some databases at one site.
type comparison struct {
	run       string // "" for a dry run
	to        policy.SiteID
	databases []string
	stop      context.CancelFunc
	done      chan struct{}

	progress database.CompareProgress
	found    []database.Comparison
	asked    time.Time // last request for the result
	ended    time.Time // zero while it runs
	fetched  bool      // a dry run has shown the result, so the next one compares again
}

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

// ensure returns the comparison of a plan. It starts a new one, unless the present one is of the same run and still of use.
func (all *comparisons) ensure(ctx context.Context, plan, run string, databases []Database, to policy.SiteID) *comparison {
	all.mu.Lock()
	defer all.mu.Unlock()
	if c := all.byPlan[plan]; c != nil {
		endedDryRun := run == "" && !c.ended.IsZero()
		outdated := endedDryRun && (c.fetched || time.Since(c.ended) > comparisonFresh)
		if c.run == run && c.to == to && !outdated {
			c.asked = time.Now()
			return c
		}
		c.stop()
	}
	c := &comparison{run: run, to: to, asked: time.Now(), done: make(chan struct{}), progress: database.CompareProgress{Database: databases[0].Name, Replica: to}}
	c.databases = words.Each(databases, func(d Database) string { return d.Name })
	ctx, c.stop = context.WithCancel(context.WithoutCancel(ctx))
	all.byPlan[plan] = c
	all.running.Go(ctx, func() { <-c.done })
	var found []database.Comparison
	supervise.Go(ctx, func() error {
		for _, d := range databases {
			found = append(found, all.compare(d, ctx, to, func(p database.CompareProgress) { all.locked(func() { c.progress = p }) }))
		}
		return nil
	}, func(panicked error) {
		if panicked != nil {
			found = append(found, database.Comparison{Database: databases[len(found)].Name, Replica: to, Error: panicked.Error()})
		}
		all.end(c, found)
		c.stop()
		close(c.done)
	})
	return c
}

// end records the results of a comparison.
func (all *comparisons) end(c *comparison, results []database.Comparison) {
	all.mu.Lock()
	defer all.mu.Unlock()
	c.found, c.ended = results, time.Now()
	for _, found := range results {
		if replica := (replicaAt{found.Database, found.Replica}); len(found.Differences) > 0 {
			all.differed[replica] = c.ended
		} else if found.Error == "" && len(found.Failures()) == 0 {
			delete(all.differed, replica)
		}
	}
}

// lastDifferences returns a statement for each replica at a site in which this node has found differences.
func (all *comparisons) lastDifferences(databases []Database, at policy.SiteID) (statements []string) {
	for _, d := range databases {
		all.locked(func() {
			if found := all.differed[replicaAt{d.Name, at}]; time.Since(found) < comparisonKept {
				statements = append(statements, fmt.Sprintf("%s at %s differed from its primary at %s", d.Name, at, timeOfDay(found)))
			}
		})
	}
	return statements
}

func (all *comparisons) locked(f func()) {
	all.mu.Lock()
	defer all.mu.Unlock()
	f()
}

// snapshot returns the present state of a comparison.
func (all *comparisons) snapshot(c *comparison) (now comparison) {
	all.locked(func() { now = *c })
	return now
}

// mayRun reports whether a comparison may go on. That of a run ends with its first step. That of a dry run gives way to any
// run, and ends if no operator waits for it.
func (c *comparison) mayRun(stored records) bool {
	if c.run != "" {
		run, err := stored.find(c.run)
		if err != nil {
			return false
		}
		stopped := run.State.Final() || run.State == RollingBack
		return run.Step == StepCheck && !stopped
	}
	return time.Since(c.asked) < comparisonFresh &&
		!slices.ContainsFunc(stored.open(), func(run Run) bool { return run.Step != StepProtect && overlap(run.Databases, c.databases) })
}

// cancel stops and forgets the unfinished comparisons that must not go on. It does not wait for them.
func (all *comparisons) cancel(goesOn func(*comparison) bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for plan, c := range all.byPlan {
		if c.ended.IsZero() && !goesOn(c) {
			c.stop()
			delete(all.byPlan, plan)
		}
	}
}

// close stops all comparisons, and waits for them.
func (all *comparisons) close() {
	all.cancel(func(*comparison) bool { return false })
	all.running.Wait()
}

// compare returns the findings of the run's comparison, or a condition that waits for it. The check of step prepare and
// a run that finds writes blocked compare nothing. An unplanned run only warns of known differences.
func (s checkStep) compare(ctx context.Context) (findings, *Condition) {
	if !s.run.Planned() {
		return findings{warnings: s.comparisons.lastDifferences(s.comparable(), s.run.To)}, nil
	}
	databases := s.compared()
	if len(databases) == 0 || s.owns == nil || s.run.Step != StepCheck {
		return findings{}, nil
	}
	if !s.run.Blocked.IsZero() {
		return findings{warnings: []string{"the databases were not compared, because writes are blocked already"}}, nil
	}
	c := s.comparisons.snapshot(s.comparisons.ensure(ctx, s.plan.Name, s.run.ID, databases, s.run.To))
	if c.ended.IsZero() {
		return findings{}, &Condition{Text: c.progress.String(), progressed: true} // each of its statements has a timeout
	}
	return c.findings(), nil
}

// findings returns differences and failures as obstacles, and the parts that were not compared as warnings. They name no
// key of a row, because all nodes and the receivers of alarms get them.
func (c comparison) findings() (a findings) {
	for _, found := range c.found {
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
			a.obstacles = append(a.obstacles, words.Message{Text: fmt.Sprintf("%s can't be compared", member), Error: found.Error}.Until("repair that, then run "+command))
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
	running := r.comparisons.ensure(ctx, q.Plan, "", f.compared, f.To)
	select {
	case <-running.done:
	case <-time.After(dryCompareTimeout):
	case <-ctx.Done():
		return f, ctx.Err()
	}
	c := r.comparisons.snapshot(running)
	if c.ended.IsZero() {
		f.Comparing = &c.progress
		f.add(findings{obstacles: []words.Obstacle{words.NewObstacle(fmt.Sprintf("the comparison has not ended (%s)", c.progress), "repeat the dry run")}})
		return f, nil
	}
	r.comparisons.locked(func() { running.fetched = true })
	f.add(c.findings())
	return f, nil
}

// addLastDifferences adds the differences that this node has found last to a regular dry run, which compares nothing itself.
func (r *Runner) addLastDifferences(f *Forecast) {
	for _, statement := range r.comparisons.lastDifferences(f.compared, f.To) {
		f.add(findings{obstacles: []words.Obstacle{words.NewObstacle(statement,
			fmt.Sprintf("set it up as a new replica, then run %s on node %s", f.dryRun(), r.config().Node))}})
	}
}

// add adds obstacles and warnings to the first step.
func (f *Forecast) add(a findings) {
	now := &f.Steps[0].Now
	now.Warnings = append(now.Warnings, a.warnings...)
	for _, o := range a.obstacles {
		now.Obstacles, f.Obstacles = append(now.Obstacles, o.Message()), append(f.Obstacles, o.Message())
		now.Met, now.Text = false, words.Line(now.Obstacles)
	}
}

// onlyCompares reports whether a run may be comparing, which can take hours. It has changed nothing yet.
func (r *Run) onlyCompares(cfg Config) bool {
	plan := cfg.planOf(r.Request)
	compares := plan != nil && plan.Compare && r.Planned()
	unchanged := r.Step == StepCheck && r.Blocked.IsZero()
	return compares && unchanged
}
