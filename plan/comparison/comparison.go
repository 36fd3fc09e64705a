// Package comparison compares the replicas of a plan's databases with their primaries, in the background.
//
// A comparison can take hours, and holds no lock. Only planned runs and the dry runs of operators
// start one. Set keeps the newest comparison of each plan, and remembers the differences that it has
// found. It owns one goroutine for each comparison; Close waits for them.
package comparison

import (
	"context"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// Fresh is the time after a request for which the comparison of a dry run goes on, and its result is kept.
	Fresh = 10 * time.Minute

	differencesKept = 24 * time.Hour
)

// Set has the newest comparison of each plan.
type Set struct {
	// Compare compares the member of a database at a site with its primary.
	Compare func(database.Config, context.Context, policy.SiteID, func(database.CompareProgress)) database.Comparison

	running supervise.WaitGroup

	mu     sync.Mutex // also guards the State of each job
	byPlan map[string]*Job
	// differed has the time at which differences were last found. Only a comparison without failures removes it.
	differed map[replicaAt]time.Time
}

// replicaAt names the member of a database at a site.
type replicaAt struct {
	database string
	site     policy.SiteID
}

// NewSet returns a set without comparisons.
func NewSet() *Set {
	return &Set{Compare: database.Config.Compare, byPlan: map[string]*Job{}, differed: map[replicaAt]time.Time{}}
}

// Job compares the replicas of some databases at one site.
type Job struct {
	Done chan struct{} // closed when it has ended

	state   State
	to      policy.SiteID
	stop    context.CancelFunc
	fetched bool // a dry run has shown the result, so the next one compares again
}

// State is the state of a job at one time.
type State struct {
	Run       string // "" for a dry run
	Databases []string
	Progress  database.CompareProgress
	Found     []database.Comparison
	Asked     time.Time // last request for the result
	Ended     time.Time // zero while it runs
}

// Ensure returns the comparison of a plan. It starts a new one, unless the present one is of the same run and still of use.
func (all *Set) Ensure(ctx context.Context, plan, run string, databases []database.Config, to policy.SiteID) *Job {
	all.mu.Lock()
	defer all.mu.Unlock()
	if j := all.byPlan[plan]; j != nil {
		outdated := run == "" && !j.state.Ended.IsZero() && (j.fetched || time.Since(j.state.Ended) > Fresh)
		if j.state.Run == run && j.to == to && !outdated {
			j.state.Asked = time.Now()
			return j
		}
		j.stop()
	}
	j := &Job{to: to, Done: make(chan struct{})}
	j.state = State{Run: run, Asked: time.Now(), Progress: database.CompareProgress{Database: databases[0].Name, Replica: to}}
	j.state.Databases = words.Each(databases, func(d database.Config) string { return d.Name })
	ctx, j.stop = context.WithCancel(context.WithoutCancel(ctx))
	all.byPlan[plan] = j
	all.running.Go(ctx, func() { <-j.Done })
	var found []database.Comparison
	supervise.Go(ctx, func() error {
		for _, d := range databases {
			found = append(found, all.Compare(d, ctx, to, func(p database.CompareProgress) { all.locked(func() { j.state.Progress = p }) }))
		}
		return nil
	}, func(panicked error) {
		if panicked != nil {
			found = append(found, database.Comparison{Database: databases[len(found)].Name, Replica: to, Error: panicked.Error()})
		}
		all.end(j, found)
		j.stop()
		close(j.Done)
	})
	return j
}

// end records the results of a comparison.
func (all *Set) end(j *Job, results []database.Comparison) {
	all.mu.Lock()
	defer all.mu.Unlock()
	j.state.Found, j.state.Ended = results, time.Now()
	for _, found := range results {
		if replica := (replicaAt{found.Database, found.Replica}); len(found.Differences) > 0 {
			all.differed[replica] = j.state.Ended
		} else if found.Error == "" && len(found.Failures()) == 0 {
			delete(all.differed, replica)
		}
	}
}

// Differed returns the time at which the member of a database at a site last differed from its primary,
// and whether that was within a day.
func (all *Set) Differed(name string, at policy.SiteID) (found time.Time, recently bool) {
	all.locked(func() { found = all.differed[replicaAt{name, at}] })
	return found, time.Since(found) < differencesKept
}

func (all *Set) locked(f func()) {
	all.mu.Lock()
	defer all.mu.Unlock()
	f()
}

// State returns the present state of a job.
func (all *Set) State(j *Job) (now State) {
	all.locked(func() { now = j.state })
	return now
}

// MarkShown makes the next dry run compare again.
func (all *Set) MarkShown(j *Job) { all.locked(func() { j.fetched = true }) }

// Cancel stops and forgets the unfinished comparisons that must not go on. It does not wait for them.
func (all *Set) Cancel(goesOn func(State) bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for plan, j := range all.byPlan {
		if j.state.Ended.IsZero() && !goesOn(j.state) {
			j.stop()
			delete(all.byPlan, plan)
		}
	}
}

// Close stops all comparisons, and waits for them.
func (all *Set) Close() {
	all.Cancel(func(State) bool { return false })
	all.running.Wait()
}
