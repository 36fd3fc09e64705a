package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// pollInterval is that of a node with an open drill or with a drill in its configuration, idleInterval that of the others.
	pollInterval, idleInterval = 250 * time.Millisecond, 5 * time.Second
	// requestLife is the time after which a node that was away does not begin a drill any more.
	requestLife = 10 * time.Minute
	// maxLead is the lead of a record's clock from which it is ignored. It would stop the schedule and its alarm.
	maxLead = time.Hour
	// scheduler is the author of scheduled drills.
	scheduler = "machine"
)

// canceled is the reason why a drill ends without a result.
type canceled struct{ error }

// The reasons for which the schedule repeats a drill.
var (
	errStopping = canceled{errors.New("the node was stopped")}
	errLate     = canceled{errors.New("the node was unreachable or busy at its start")}
)

// Manager shows the drills of all nodes, and executes those of this node.
type Manager struct {
	cluster Cluster
	log     *slog.Logger

	mu      sync.Mutex // guards the fields below
	cfg     Config
	since   map[string]time.Time // by plan: when its drill first was in the configuration of this process
	decoded map[string]decoded   // by run; the history is long, and is read several times a second

	active map[string]*execution // by run; only Run uses it
}

type decoded struct {
	stamp policy.Stamp
	run   plan.Run
	valid bool
}

// New returns a manager that executes nothing until Run.
func New(cfg Config, cluster Cluster, log *slog.Logger) *Manager {
	m := &Manager{cluster: cluster, log: log, since: map[string]time.Time{}, decoded: map[string]decoded{}, active: map[string]*execution{}}
	m.Reconfigure(cfg)
	return m
}

// Reconfigure replaces the settings. A drill that has begun keeps its own.
func (m *Manager) Reconfigure(cfg Config) {
	m.mu.Lock()
	defer m.mu.Unlock()
	since := map[string]time.Time{}
	for _, p := range cfg.Plans {
		since[p.Name] = cmp.Or(m.since[p.Name], time.Now())
	}
	m.cfg, m.since = cfg, since
}

// config returns the settings and the field since. Neither is changed later.
func (m *Manager) config() (Config, map[string]time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cfg, m.since
}

// Drills returns all drills, the oldest first. The caller must not change their slices and pointers.
func (m *Manager) Drills(ctx context.Context) ([]plan.Run, error) {
	drills, _, err := m.read(ctx)
	return drills, err
}

// read returns the drills, and the entries of the commands by run.
func (m *Manager) read(ctx context.Context) (drills []plan.Run, commands map[string]policy.Entry, err error) {
	entries, err := m.cluster.Entries(ctx)
	commands, latest := map[string]policy.Entry{}, time.Now().Add(maxLead)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil && len(m.decoded) > len(entries) { // records have expired
		maps.DeleteFunc(m.decoded, func(id string, _ decoded) bool {
			return !slices.ContainsFunc(entries, func(e policy.Entry) bool { return e.Key == id })
		})
	}
	for _, e := range entries {
		if e.Kind != policy.KindDrill {
			commands[e.Key] = e
			continue
		}
		d, known := m.decoded[e.Key]
		if !known || d.stamp != e.Stamp {
			d.run, d.valid = decode(e)
			d.stamp = e.Stamp
			m.decoded[e.Key] = d
		}
		if d.valid && d.run.Started.Before(latest) {
			drills = append(drills, d.run)
		}
	}
	for i, r := range drills {
		drills[i] = m.cfg.markForeign(r, commands[r.ID])
	}
	slices.SortFunc(drills, func(a, b plan.Run) int { return cmp.Or(a.Started.Compare(b.Started), cmp.Compare(a.ID, b.ID)) })
	return drills, commands, err
}

// markForeign sets the field Foreign of a drill. The node of a foreign drill may be gone for good, so an abort ends it
// for all other nodes.
func (c Config) markForeign(r plan.Run, command policy.Entry) plan.Run {
	p := c.Find(r.Plan)
	foreign := p == nil || p.Node != r.Owner
	if !foreign && !r.Drill.Foreign {
		return r
	}
	r.Drill = new(*r.Drill)
	r.Drill.Foreign = foreign
	runsElsewhere := r.Owner != c.Node && !r.State.Final()
	if foreign && runsElsewhere && aborts(command) {
		r.Drill.Result, r.Drill.KeptUntil = plan.DrillCanceled, time.Time{}
		r.State, r.Ended = plan.DrillCanceled, command.Stamp.Time()
		r.Problem = fmt.Sprintf("ended by %s. %s has not confirmed that: delete %s there", command.Author, r.Owner, Folder(r))
	}
	return r
}

func aborts(command policy.Entry) bool {
	var c plan.Command
	return command.Value.Decode(&c) == nil && c.Action == "abort"
}

// Start stores the record of a new drill, which its node then begins.
func (m *Manager) Start(ctx context.Context, q Request) (plan.Run, error) {
	cfg, _ := m.config()
	p := cfg.Find(q.Plan)
	if p == nil {
		return plan.Run{}, fmt.Errorf("%w: the configuration has no plans.%s.drill: see docs/drills.md", ErrRefused, q.Plan)
	}
	drills, err := m.Drills(ctx)
	runs, errRuns := m.cluster.Runs(ctx)
	if err := cmp.Or(err, errRuns, mayBegin(p, drills, runs, time.Now())); err != nil {
		return plan.Run{}, err
	}
	r := newRecord(p, q, time.Now())
	return r, m.cluster.Store(ctx, r)
}

// Held returns the states that the drills of all nodes are restoring, or from which their machines read. Retention must keep them.
func Held(drills []plan.Run, now time.Time) (held []replication.Choice) {
	const longest = 7 * 24 * time.Hour // the node of a drill may never return
	for _, r := range drills {
		if r.State.Final() {
			continue
		}
		reading := r.Drill.Result == "" || len(r.Drill.Machines) > 0
		if reading && now.Sub(r.Started) < longest+r.Drill.Keep {
			held = append(held, r.Drill.Choices...)
		}
	}
	return held
}

// Run executes the drills of this node until ctx ends, and then cancels and cleans them.
func (m *Manager) Run(ctx context.Context) error {
	var running supervise.WaitGroup
	defer running.Wait()
	for {
		m.reconcile(ctx, &running)
		pause := idleInterval
		if cfg, _ := m.config(); cfg.Executes() || len(m.active) > 0 {
			pause = pollInterval
		}
		if !supervise.Sleep(ctx, pause) {
			return nil
		}
	}
}

// reconcile begins, ends and schedules drills.
func (m *Manager) reconcile(ctx context.Context, running *supervise.WaitGroup) {
	// Before the records are read: an execution that has ended has stored its last record.
	for id, x := range m.active {
		if x.ended.Load() {
			delete(m.active, id)
		}
	}
	cfg, since := m.config()
	drills, commands, err := m.read(ctx)
	own := slices.DeleteFunc(slices.Clone(drills), func(r plan.Run) bool { return r.Owner != cfg.Node || r.State.Final() })
	if err != nil || len(own) == 0 && !cfg.Executes() {
		return
	}
	runs, err := m.cluster.Runs(ctx)
	if err != nil {
		return // the node stops
	}
	for i, r := range own {
		waits := len(r.Steps) == 0 && slices.ContainsFunc(own[:i], func(o plan.Run) bool { return o.Plan == r.Plan })
		if m.active[r.ID] == nil && !waits {
			if len(r.Steps) == 0 {
				r.Follow(drills)
			}
			m.active[r.ID] = m.begin(ctx, running, cfg, r)
		}
		if x, reason := m.active[r.ID], cfg.endReason(r, commands[r.ID], runs); x != nil && reason != nil {
			x.cancel(canceled{reason})
		}
	}
	for i := range cfg.Plans {
		p := &cfg.Plans[i]
		if due := p.next(drills, since[p.Name]); p.Node == cfg.Node && !due.IsZero() && time.Now().After(due) {
			if _, err := m.Start(ctx, Request{Plan: p.Name, Author: scheduler, Reason: "drill.schedule"}); err != nil {
				m.log.Debug("a scheduled drill waits", "plan", p.Name, "error", err) // if that lasts, it is overdue
			}
		}
	}
}

func (m *Manager) begin(ctx context.Context, running *supervise.WaitGroup, cfg Config, r plan.Run) *execution {
	x := newExecution(cfg, m.cluster, r, m.log.With("run", r.ID))
	work, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	x.cancel = cancel
	running.Go(ctx, func() {
		defer x.ended.Store(true)
		defer cancel(nil)
		defer context.AfterFunc(ctx, func() { cancel(errStopping) })()
		x.execute(work, ctx)
	})
	return x
}

// endReason returns the reason why a drill must end now, or nil.
func (c Config) endReason(r plan.Run, command policy.Entry, runs []plan.Run) error {
	if aborts(command) {
		return fmt.Errorf("ended by %s", command.Author)
	}
	if run := cmp.Or(c.Find(r.Plan), &Plan{Name: r.Plan}).realRun(runs, r.Started); run != nil {
		return fmt.Errorf("ended by %s %s", run.Verb(), run.ID)
	}
	return nil
}

// next returns the time of the next scheduled drill, or zero. A drill that was missed or interrupted is due at once.
// since counts as the time of the last drill if there was none.
func (p *Plan) next(drills []plan.Run, since time.Time) time.Time {
	if p.Schedule == nil {
		return time.Time{}
	}
	for _, r := range slices.Backward(drills) {
		switch {
		case !r.Rehearses(p.Name):
		case !r.Drill.Interrupted:
			return p.Schedule.Next(r.Started.Local())
		case r.Author == scheduler:
			return r.Started
		}
	}
	return p.Schedule.Next(since.Local())
}
