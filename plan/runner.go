package plan

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	readInterval = 200 * time.Millisecond // between two reads of the stored records
	ownerTimeout = 15 * time.Second       // until another node continues the run of an unreachable owner
	// settleTime is the time after a start or a suspension in which this node continues no runs: another
	// node may have ended them in the meantime.
	settleTime      = replicaset.SettleTime
	checkInterval   = 10 * time.Minute // between two dry runs of each plan
	recheckInterval = 30 * time.Second // the same, if the last dry run found an obstacle
	// directionInterval is the time between two calls of strandedFiles. It divides recheckInterval.
	directionInterval = 3 * time.Second
)

// Runner executes the runs that this node owns.
type Runner struct {
	cluster Cluster
	host    host
	kinds   []func(*execution) resource
	log     *slog.Logger
	// settled is replicaset.QuorumWatch.Settled. Only the goroutine of Run calls it.
	settled func(quorum bool, now time.Time) bool

	comparisons *comparisons

	mu     sync.Mutex // guards the fields below
	cfg    Config
	driven map[string]*driver  // by run
	checks map[string]Forecast // result of the last regular dry run of each plan
	ticked time.Time           // last read of the stored records
	awake  time.Time           // start of this node, or end of its last suspension
}

// driver is the goroutine that executes one run.
type driver struct {
	term uint32
	stop context.CancelFunc
	done chan struct{}
}

// New returns a runner that does nothing until Run.
func New(cfg Config, cluster Cluster, log *slog.Logger) *Runner {
	cluster.decoded = &decodedEntries{}
	return &Runner{
		cluster: cluster, host: realHost, kinds: resourceKinds, log: log, settled: new(replicaset.QuorumWatch).Settled,
		cfg: cfg, driven: map[string]*driver{}, checks: map[string]Forecast{}, comparisons: newComparisons(),
	}
}

// Reconfigure replaces the plans. Current runs keep theirs.
func (r *Runner) Reconfigure(cfg Config) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cfg = cfg
}

func (r *Runner) config() Config {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cfg
}

// Run executes runs until ctx ends. Another node, or the next call, then continues them.
func (r *Runner) Run(ctx context.Context) error {
	var background supervise.WaitGroup
	defer background.Wait()
	defer r.comparisons.close()
	defer r.waitForDrivers()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	background.Go(ctx, func() { r.checkPlans(ctx) })
	requests := make(chan struct{}, 1) // this goroutine signals that runs are requested
	background.Go(ctx, func() { r.attendRequests(ctx, requests) })
	tick := time.NewTicker(readInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		r.stopIfSuspended(time.Now())
		r.forgetEnded()
		if all, err := readRecords(ctx, r.cluster); err == nil {
			r.comparisons.cancel(func(c *comparison) bool { return c.mayRun(all) })
			r.follow(ctx, all)
			if len(all.requested) > 0 && len(requests) == 0 {
				requests <- struct{}{}
			}
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
	return nil
}

func (r *Runner) waitForDrivers() {
	r.mu.Lock()
	left := r.driven
	r.driven = map[string]*driver{}
	r.mu.Unlock()
	for _, d := range left {
		<-d.done
	}
}

// stopIfSuspended ends the work of this node if it was suspended. Another node may have continued the runs.
func (r *Runner) stopIfSuspended(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.ticked) > database.LockExpiry {
		r.awake = now
		for _, d := range r.driven {
			d.stop()
		}
	}
	r.ticked = now
}

// forgetEnded removes the drivers that have ended. It must precede the read of the records:
// otherwise, a run that has just ended would be continued from an older record.
func (r *Runner) forgetEnded() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, d := range r.driven {
		select {
		case <-d.done:
			delete(r.driven, id)
		default:
		}
	}
}

// owns returns an error if another node may have continued a run. An owner calls it after it has taken a
// lock that was free: it may have lost that lock before.
func (r *Runner) owns(ctx context.Context, run *Run) error {
	r.mu.Lock()
	suspended := time.Since(r.ticked) > database.LockExpiry
	r.mu.Unlock()
	all, err := readRecords(ctx, r.cluster)
	if now, e := all.find(run.ID); err == nil && e == nil && now.supersedes(run.Owner, run.Term) {
		err = fmt.Errorf("node %s continues the run", now.Owner)
	}
	if suspended {
		err = errors.New("this node was suspended")
	}
	return err
}

// follow starts the runs that this node owns, and stops the runs that another node has continued.
func (r *Runner) follow(ctx context.Context, all records) {
	cfg := r.config()
	for _, run := range all.runs {
		r.mu.Lock()
		d := r.driven[run.ID]
		r.mu.Unlock()
		if d != nil && run.supersedes(cfg.Node, d.term) {
			d.stop()
			<-d.done
			d = nil
		}
		plan := cfg.planOf(run.Request)
		if d != nil || !run.executable(plan) {
			continue
		}
		if m := newMachine(run, *plan); r.takeOver(ctx, cfg, m, all) {
			r.start(ctx, m, *plan)
		}
	}
}

// owner returns the first reachable node at a site that can execute runs.
func (c Config) owner(status policy.Status, site policy.SiteID) (policy.NodeID, error) {
	for _, n := range c.Nodes {
		up := slices.ContainsFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == n.Name && m.Reachable })
		if n.Site == site && (up || n.Name == c.Node) {
			return n.Name, nil
		}
	}
	return "", refuse(ErrConflict, "no node with the role plan at %s is reachable", site)
}

func (r *Runner) start(ctx context.Context, m *Machine, plan Plan) {
	ctx, cancel := context.WithCancel(ctx)
	d := &driver{term: m.Term, stop: cancel, done: make(chan struct{})}
	r.mu.Lock()
	r.driven[m.ID] = d
	r.mu.Unlock()
	supervise.Go(ctx, func() error { r.drive(ctx, m, plan); return nil }, func(error) {
		cancel()
		close(d.done)
	})
}

// drive executes the tasks of a run until it ends, or until ctx ends.
func (r *Runner) drive(ctx context.Context, m *Machine, plan Plan) {
	log := r.log.With("run", m.ID)
	owns := func(ctx context.Context) error { return r.owns(ctx, &m.Run) }
	x := r.execution(plan, &m.Run, log, owns)
	defer func() { x.close() }()
	for ctx.Err() == nil {
		r.obey(ctx, m, plan)
		promoting := m.Promoting
		task := m.Next(time.Now())
		err := r.save(ctx, m, log.With("next", task.Do))
		queued := m.deferred && m.Blocked.IsZero() // behind other runs, before its own fence
		switch {
		case err != nil && (task.Do == Apply || task.Do == End):
			// Another owner must know whether the promotion has started. A rollback does not wait for the disk.
			m.Promoting = promoting
			supervise.Sleep(ctx, time.Second)
		case task.Do == End:
			return
		case task.Do == Wait && (r.inTheWay(ctx, m) || queued): // locks would hold up an automatic failover
			x.close()
			x = r.execution(plan, &m.Run, log, owns)
			fallthrough
		default:
			r.execute(ctx, m, x, task)
		}
	}
}

// execution returns the resources of a run, which the caller must close. owns is nil in a dry run.
func (r *Runner) execution(plan Plan, run *Run, log *slog.Logger, owns func(context.Context) error) *execution {
	cfg := r.config()
	x := &execution{host: r.host, plan: plan, run: run, cluster: r.cluster, log: log, owns: owns, observe: cfg.Observe, nodes: cfg.Nodes, comparisons: r.comparisons}
	for _, kind := range r.kinds {
		if res := kind(x); res != nil {
			x.resources = append(x.resources, res)
		}
	}
	return x
}

// dryExecution returns resources that take no locks.
func (r *Runner) dryExecution(plan Plan, run *Run) *execution {
	return r.execution(plan, run, r.log, nil)
}

// obey carries out the newest command, unless the run has done so. Before that, it learns from the stored
// records whether an earlier owner has started the fence or the promotion.
func (r *Runner) obey(ctx context.Context, m *Machine, plan Plan) {
	all, err := readRecords(ctx, r.cluster)
	if later := all.replacement(m.ID); later != "" && !m.State.Final() {
		m.end(Replaced, only("replaced by "+later), time.Now())
		return
	}
	if r.hasUnrecordedHold(&m.Run, plan) {
		m.Blocked = time.Now() // so rollback_after limits the time for which the voters leave the pair alone
	}
	if m.Promoting.IsZero() && !m.Reopened && all.promotionStarted(plan, m.To) {
		m.PromotionStarted(time.Now())
	}
	if all.withdrawn(&m.Run, plan) {
		m.Withdrawn(time.Now())
	}
	if reason := all.failedOver(&m.Run, plan); reason != "" {
		m.Overtaken(reason, time.Now())
	}
	if other := all.earlier(m.Run, r.config()); other != nil {
		m.Collides(other, time.Now())
	}
	if c, given := all.newCommand(m.Run); err == nil && given {
		m.Obey(c.Command, c.stamp, time.Now())
	}
	m.Approved(all.approvalsOf(&m.Run, r.config(), time.Now()), time.Now())
}

// save stores the record of a run if it has changed.
func (r *Runner) save(ctx context.Context, m *Machine, log *slog.Logger) error {
	if !m.changed(time.Now()) {
		return nil
	}
	// Without the record of a rollback, the next owner would continue with a source that is open again.
	// Writes are blocked, so the owner waits for the other nodes only once.
	announces := m.State == RollingBack && m.mayBeFenced() && !m.announced
	m.announced = m.announced || announces
	m.Version = m.nextVersion()
	err := storeRecord(ctx, r.cluster, policy.KindRun, m.ID, m.Run, m.rank(), m.Author, m.Reason, announces)
	if err != nil {
		log.Error("can't store the state of the run", "error", err)
		return err
	}
	m.saved(time.Now())
	log.Info("run", "state", m.State, "step", m.Step, "problem", m.Problem)
	return nil
}

func (r *Runner) execute(ctx context.Context, m *Machine, x *execution, task Task) {
	if task.Do == Wait {
		pause := readInterval
		if !task.Until.IsZero() {
			pause = min(pause, time.Until(task.Until))
		}
		supervise.Sleep(ctx, pause)
		return
	}
	limited, cancel := context.WithCancel(ctx)
	if !task.Until.IsZero() {
		limited, cancel = context.WithDeadline(ctx, task.Until)
	}
	defer cancel()
	var watching supervise.WaitGroup
	defer watching.Wait()
	defer cancel()
	run := m.Run
	watching.Go(ctx, func() { r.interrupt(limited, cancel, run, x.plan) })
	// A task that was interrupted has no result: it would say that members are unreachable.
	step := x.step(task.Step)
	switch task.Do {
	case Check:
		if c := x.checkInTurn(limited, task.Step); limited.Err() == nil {
			m.Checked(c, time.Now())
		}
	case Apply:
		if err := step.apply(limited); limited.Err() == nil {
			m.Applied(err, time.Now())
		}
	case Revert:
		if c := step.revert(limited); limited.Err() == nil {
			m.Reverted(c, time.Now())
		}
	}
}

// interrupt ends the current task when a command of an operator changes the course of the run, or when an automatic
// failover has overtaken the run. The task may wait for the server that has failed.
func (r *Runner) interrupt(ctx context.Context, stop func(), run Run, plan Plan) {
	for supervise.Sleep(ctx, readInterval) {
		all, err := readRecords(ctx, r.cluster)
		c, given := all.newCommand(run)
		permitted := given && run.Permits(c.Command) == nil
		// An interruption breaks the sessions that are in use, and a confirmed run needs them for its next check.
		changesCourse := permitted && c.Action != "confirm"
		overtaken := run.State == Running && run.Promoting.IsZero() && all.failedOver(&run, plan) != ""
		if err == nil && (changesCourse || overtaken) {
			stop()
			return
		}
	}
}
