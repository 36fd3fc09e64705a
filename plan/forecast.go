package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// rollbackPatience is the time after which a rollback that has not ended raises an alarm.
const rollbackPatience = 10 * time.Second

// blockedPatience is the time after which a step that waits while writes are blocked raises an alarm.
const blockedPatience = 15 * time.Second

// Forecast is the result of a dry run.
type Forecast struct {
	Request
	From  []policy.SiteID `json:"from"`
	To    policy.SiteID   `json:"to"`
	Lost  []policy.SiteID `json:"lost,omitempty"` // sites that the run declares lost
	Steps []ForecastStep  `json:"steps"`
	// Preview is the effect of the run's orders on the answers. It is empty if they are rejected.
	Preview policy.Preview `json:"preview"`
	// Obstacles must be removed before the run can start.
	Obstacles []string `json:"obstacles"`
	// Outage is the time without writes in the last planned run, LastRun. Without such a run, it is the
	// limit after which a run is rolled back. It is 0 if writes are not blocked.
	Outage  time.Duration `json:"outage_ns"`
	LastRun string        `json:"last_run,omitempty"`
	// Failed is the time since which the services have no healthy endpoint at the source; zero if they
	// have one.
	Failed time.Time     `json:"failed,omitzero"`
	TTL    time.Duration `json:"ttl_ns"`
	RTO    time.Duration `json:"rto_ns,omitempty"`
	At     time.Time     `json:"at"`

	failing time.Time // time of the first regular check in a row that found an obstacle
}

// ForecastStep is the state of one condition before a run.
type ForecastStep struct {
	Step Step      `json:"step"`
	Text string    `json:"condition"`
	Now  Condition `json:"now"`
}

// DryRun checks all conditions of a run. It changes nothing and takes no locks.
func (r *Runner) DryRun(ctx context.Context, q Request) (Forecast, error) {
	cfg := r.config()
	plan, run, err := r.newRun(ctx, cfg, q)
	if err != nil {
		return Forecast{}, err
	}
	f := Forecast{Request: q, From: run.From, To: run.To, Obstacles: []string{}, TTL: run.Outage.TTL, RTO: plan.RTO, At: time.Now()}
	run.Outage.OldTTL = 0 // it delays the fence only in a run
	x := r.execution(*plan, &run, false, r.log)
	defer x.members.close()
	for _, name := range steps {
		step := x.step(name)
		now := step.check(ctx)
		f.Steps = append(f.Steps, ForecastStep{name, step.condition(), now})
		f.Obstacles = append(f.Obstacles, now.Obstacles...)
	}
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return f, err
	}
	status, err := r.cluster.State(ctx)
	if err != nil {
		return f, err
	}
	redirection := x.redirection(status, true)
	f.Lost = redirection.Lost
	f.Preview, _ = r.cluster.Failover(ctx, redirection) // the first step lists the error as an obstacle
	if run.Planned() {
		f.expectOutage(all, plan)
	} else {
		f.Failed, _ = failedSince(status, plan.Services, run.From)
	}
	_, err = cfg.owner(status, run.To)
	for _, err := range []error{run.mayBegin(all, cfg), err} {
		if err != nil {
			f.Obstacles = append(f.Obstacles, strings.TrimPrefix(err.Error(), ErrConflict.Error()+": "))
		}
	}
	return f, ctx.Err()
}

// expectOutage derives the expected outage from the last planned run.
func (f *Forecast) expectOutage(all records, p *Plan) {
	if len(p.Databases)+len(p.Fence.Exec) == 0 {
		return
	}
	f.Outage = p.RollbackAfter
	for _, r := range all.runs {
		if r.Plan == p.Name && r.Planned() && r.Duration() > 0 {
			f.Outage, f.LastRun = r.Duration()-r.Outage.TTL, r.ID
		}
	}
}

// checkPlans repeats the dry run of each plan until ctx ends: soon, if the last one found an obstacle.
func (r *Runner) checkPlans(ctx context.Context) {
	for sleep(ctx, recheckInterval) { // after a start, the state of the cluster is not known yet
		for _, p := range r.config().Plans {
			r.mu.Lock()
			last := r.checks[p.Name]
			r.mu.Unlock()
			if len(last.Obstacles) == 0 && time.Since(last.At) < checkInterval {
				continue
			}
			f, err := r.checkPlan(ctx, p)
			if err != nil {
				continue // the node stops, or the plan was removed
			}
			if f.failing = f.At; len(last.Obstacles) > 0 {
				f.failing = last.failing
			}
			r.mu.Lock()
			r.checks[p.Name] = f
			r.mu.Unlock()
		}
	}
}

// checkPlan returns the dry run of the next planned run. While a site is lost there is none, because that
// is an alarm already. There is none during a run either: its obstacles would outlast the run.
func (r *Runner) checkPlan(ctx context.Context, p Plan) (Forecast, error) {
	status, err := r.cluster.State(ctx)
	if err != nil || slices.ContainsFunc(status.Sites, func(s policy.SiteStatus) bool { return siteLost(status, s.Site) }) {
		return Forecast{}, err
	}
	began, kind := time.Now(), Switchover
	x := r.execution(p, &Run{To: p.To}, false, r.log)
	defer x.members.close()
	if x.members.inspect(ctx) == nil && (checkStep{execution: x}).arrived(ctx, status) {
		kind = Failback
	}
	f, err := r.DryRun(ctx, Request{Plan: p.Name, Kind: kind, Author: "machine", Reason: "regular check"})
	if err != nil {
		return f, err
	}
	all, err := readRecords(ctx, r.cluster)
	overlaps := func(run Run) bool { return !run.State.Final() || run.Ended.After(began) }
	if slices.ContainsFunc(all.runs, func(run Run) bool { return overlaps(run) && p.shares(r.config().find(run.Plan)) }) {
		return Forecast{}, err
	}
	return f, err
}

// abandoned reports whether the owner of a run is unreachable, and no other node continues the run.
func abandoned(cfg Config, status policy.Status, run Run) bool {
	if run.Owner == cfg.Node || !unreachable(status, run.Owner) {
		return false
	}
	_, err := cfg.owner(status, run.To)
	return err != nil
}

// unreachable reports whether a node has been unreachable for so long that another one continues its runs.
func unreachable(status policy.Status, node policy.NodeID) bool {
	i := slices.IndexFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == node })
	return i < 0 || !status.Members[i].Reachable && status.Now.Sub(status.Members[i].Since) >= ownerTimeout
}

// stuck reports whether a rollback has not ended in the time in which it usually does.
func (r *Run) stuck(now time.Time) bool {
	last := r.record(r.Step)
	return r.State == RollingBack && last != nil && now.Sub(last.Ended) > rollbackPatience
}

// blocksWrites reports whether no database accepts writes, and the current step has not continued for some time.
func (r *Run) blocksWrites(now time.Time) bool {
	s := r.Waiting(now)
	return s != nil && !r.Blocked.IsZero() && slices.Index(steps, r.Step) <= slices.Index(steps, StepPromote) &&
		min(now.Sub(s.Started), now.Sub(r.Blocked)) > blockedPatience
}

// Alarms returns paused runs, questions to operators, and the obstacles of plans.
func (r *Runner) Alarms(ctx context.Context) []policy.AlarmStatus {
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return nil
	}
	cfg := r.config()
	open := slices.DeleteFunc(slices.Clone(all.runs), func(run Run) bool { return run.State.Final() })
	var status policy.Status
	if len(open) > 0 { // it is costly with many services
		if status, err = r.cluster.State(ctx); err != nil {
			return nil
		}
	}
	var list []policy.AlarmStatus
	for _, run := range open {
		if a := run.alarm(cfg, status); a.Code != "" {
			list = append(list, a)
		}
	}
	list = append(list, r.unprotected(all)...)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range cfg.Plans {
		busy := slices.ContainsFunc(open, func(run Run) bool { return p.shares(cfg.find(run.Plan)) })
		if f := r.checks[p.Name]; len(f.Obstacles) > 0 && !busy {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmPlanWouldFail, Severity: policy.Warning, Cause: "plan/" + p.Name, Shared: true, Since: f.failing,
				Command: fmt.Sprintf("pharos %s %s --dry-run", f.Kind, p.Name),
				Title:   fmt.Sprintf("a %s of plan %s would fail", f.Kind, p.Name), Detail: fmt.Sprint(f.Obstacles[0]),
			})
		}
	}
	return list
}

// alarm returns the alarm about a run that has not ended. Its code is empty if there is none.
func (r *Run) alarm(cfg Config, status policy.Status) policy.AlarmStatus {
	a := policy.AlarmStatus{Severity: policy.Warning, Cause: "plan/run/" + r.ID, Shared: true, Since: r.Started, Command: "pharos plan status " + r.ID}
	name, options := fmt.Sprintf("%s %s", r.Kind, r.ID), ""
	for _, o := range r.Options() {
		options += fmt.Sprintf(". To %s: %s", o.Effect, o.Command)
	}
	switch {
	case r.Question != nil:
		a.Code, a.Title = policy.AlarmRunWaiting, name+" waits for a confirmation"
	case r.State == Paused:
		a.Code, a.Title, a.Detail = policy.AlarmRunPaused, fmt.Sprintf("%s is paused in step %s", name, r.Step), r.Problem+options
	case abandoned(cfg, status, *r):
		a.Code, a.Title = policy.AlarmRunAbandoned, fmt.Sprintf("%s stopped in step %s", name, r.Step)
		a.Detail, a.Command = fmt.Sprintf("no node at %s can continue it. Continue it on this node", r.To), "pharos plan resume "+r.ID
		if r.Permits(Command{Action: "abort"}) == nil {
			a.Detail += ", or undo it: pharos plan abort " + r.ID
		}
	case r.stuck(status.Now):
		a.Code, a.Title = policy.AlarmRunStuck, name+" can't be rolled back"
		a.Detail = fmt.Sprintf("%s. Repair this, or complete the move: %s", r.record(r.Step).Evidence, r.withoutSource())
	case r.blocksWrites(status.Now):
		a.Code, a.Detail = policy.AlarmRunBlocksWrites, r.Problem+options
		a.Title = fmt.Sprintf("%s blocks writes since %s, and waits in step %s", name, r.Blocked.UTC().Format(time.TimeOnly), r.Step)
	}
	return a
}
