package plan

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Forecast is the result of a dry run.
type Forecast struct {
	Request
	From  []policy.SiteID `json:"from"`
	To    policy.SiteID   `json:"to"`
	Lost  []policy.SiteID `json:"lost,omitempty"` // sites that the run declares lost
	Steps []ForecastStep  `json:"steps"`
	After []string        `json:"after,omitempty"` // see Plan
	// LeftOut is the reason why a group would start no run for the plan although that is no obstacle, or "".
	LeftOut string `json:"left_out,omitzero"`
	// Method says which data is restored and which is promoted; "" if nothing is restored.
	Method string `json:"method,omitempty"`
	// Estimate is nil unless a drill has restored the same datasets.
	Estimate *Estimate `json:"estimate,omitempty"`
	// Preview is the effect of the run's orders on the answers. It is empty if they are rejected.
	Preview policy.Preview `json:"preview"`
	// Obstacles must be removed before the run can start.
	Obstacles []words.Message `json:"obstacles"`
	// Untried are the datasets whose programs stop and start the run would execute. A dry run only looks for those.
	Untried []string `json:"untried,omitzero"`
	// Outage is the time without writes in the last planned run, LastRun. Without such a run, it is the
	// limit after which a run is rolled back. It is 0 if writes are not blocked.
	Outage  time.Duration `json:"outage_ns"`
	LastRun string        `json:"last_run,omitempty"`
	// Failed is the time since which the services have no healthy endpoint at the source, or a database
	// has accepted no writes; zero if no such failure is known.
	Failed time.Time     `json:"failed,omitzero"`
	TTL    time.Duration `json:"ttl_ns"`
	RTO    time.Duration `json:"rto_ns,omitempty"`
	At     time.Time     `json:"at"`
	// Approvals is the number of approvals that the run needs; 0 if there is no such rule.
	Approvals int `json:"approvals,omitzero"`
	// Comparing is set while the comparison of the databases runs. That is an obstacle until it has ended.
	Comparing *database.CompareProgress `json:"comparing,omitzero"`

	compared []Database // see FullDryRun
	failing  time.Time  // time of the first regular check in a row that found an obstacle
	stranded Kind       // see Runner.strandedFiles
	repair   *Request   // the run that ends the obstacles of a regular check; nil if there is none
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
	f := Forecast{Request: run.Request, From: run.From, To: run.To, After: plan.After, Obstacles: []words.Message{}, TTL: run.Outage.TTL, RTO: plan.RTO, At: time.Now()}
	if run.needsApprovals(*plan) {
		f.Approvals = plan.Approvals
	}
	run.Outage.OldTTL = 0 // it delays the fence only in a run
	x := r.dryExecution(*plan, &run)
	defer x.close()
	f.Method, f.compared = x.method(), x.compared()
	f.Estimate, f.Untried = run.estimate(x.lastDrill(ctx)), x.withPrograms()
	for _, name := range run.Sequence {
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
	if redirection := x.redirection(status, true); len(redirection.Services) > 0 {
		f.Lost = redirection.Lost
		f.Preview, _ = r.cluster.Failover(ctx, redirection) // the first step lists the error as an obstacle
	}
	if !run.Planned() {
		var detected time.Time
		f.Failed, detected = outageSince(status, plan.Services, run.From)
		if detected.IsZero() || !f.Failed.IsZero() { // otherwise this node has not seen the outage begin
			f.addWriteFailures(r.cluster.Lag(), run.Databases)
		}
	} else if len(x.work(StepFence).actions) > 0 {
		f.expectOutage(all, plan)
	}
	_, err = cfg.firstOwner(status, &run)
	for _, err := range []error{run.mayBegin(all, cfg), err} {
		if err != nil {
			f.Obstacles = append(f.Obstacles, words.Plain(err.Error())) // it ends with its remedy
		}
	}
	f.Obstacles = words.Unique(f.Obstacles)
	return f, ctx.Err()
}

// addWriteFailures moves the start of the outage to the time since which a database has accepted no writes.
func (f *Forecast) addWriteFailures(measured []lag.Status, databases []string) {
	for _, name := range databases {
		if w := findLag(measured, name).Writes(f.At); w.Fail() && (f.Failed.IsZero() || w.Since.Before(f.Failed)) {
			f.Failed = w.Since
		}
	}
}

// expectOutage derives the expected outage from the last planned run.
func (f *Forecast) expectOutage(all records, p *Plan) {
	f.Outage = p.RollbackAfter
	for _, r := range all.runs {
		if r.sameObject(f.Request) && r.Planned() && r.Duration() > 0 {
			f.Outage, f.LastRun = r.Duration()-r.Outage.TTL, r.ID
			if r.Database != "" {
				f.Outage = r.BlockedFor()
			}
		}
	}
}

// checkPlans repeats the dry run of each plan until ctx ends: soon, if the last dry run found an obstacle,
// and at once if its files and its services part or meet.
func (r *Runner) checkPlans(ctx context.Context) {
	for passed := directionInterval; supervise.Sleep(ctx, directionInterval); passed += directionInterval {
		if passed < recheckInterval {
			continue // after a start, the state of the cluster is not known yet
		}
		for _, p := range r.config().Plans {
			r.mu.Lock()
			last := r.checks[p.Name]
			r.mu.Unlock()
			outdated := len(last.Obstacles) > 0 || time.Since(last.At) >= checkInterval
			due := outdated && passed%recheckInterval == 0
			if !due && r.strandedFiles(ctx, p) == last.stranded {
				continue
			}
			f, err := r.checkPlan(ctx, p)
			if err != nil {
				continue // the node stops, or the plan was removed
			}
			f.failing = f.At
			if len(last.Obstacles) > 0 {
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
	if err != nil || anySiteLost(status) {
		return Forecast{}, err
	}
	began, kind := time.Now(), Switchover
	x := r.dryExecution(p, &Run{From: p.From, To: p.To})
	defer x.close()
	repair := r.moveToServices(ctx, p, status)
	if p.InPlace() {
		kind = Failover // it has no planned run
	} else if repair != nil {
		kind = repair.opposite()
	} else if found, err := x.assess(ctx, status); err == nil && !found.elsewhere {
		kind = Failback
	}
	f, err := r.DryRun(ctx, Request{Plan: p.Name, Kind: kind, Author: "machine"})
	if err != nil || p.InPlace() && x.servedElsewhere(status) != "" { // it is of no use until the failback
		return Forecast{}, err
	}
	r.addLastDifferences(&f)
	if repair != nil {
		f.stranded = repair.Kind
	}
	if repair != nil && r.maySuggestMove(p) {
		if tried, err := r.DryRun(ctx, *repair); err == nil && len(tried.Obstacles) == 0 {
			f.repair = repair
		}
	}
	all, err := readRecords(ctx, r.cluster)
	if all.ranSince(r.config(), p, began) {
		return Forecast{}, err
	}
	return f, err
}

// ranSince reports whether a run that shares a part of a plan is open, or has ended after a time.
func (r records) ranSince(cfg Config, p Plan, since time.Time) bool {
	return slices.ContainsFunc(r.runs, func(run Run) bool {
		overlaps := !run.State.Final() || run.Ended.After(since)
		return overlaps && p.shares(cfg.planOf(run.Request))
	})
}

func anySiteLost(status policy.Status) bool {
	return slices.ContainsFunc(status.Sites, func(s policy.SiteStatus) bool { return siteLost(status, s.Site) })
}

// strandedFiles returns the kind of the run of moveToServices. It is "" if there is none, or if
// checkPlan has no result now. It asks no server, so it can run often.
func (r *Runner) strandedFiles(ctx context.Context, p Plan) Kind {
	if !slices.ContainsFunc(p.Datasets, func(d replication.Dataset) bool { return d.Service == "" }) {
		return "" // the state is costly with many services
	}
	status, err := r.cluster.State(ctx)
	if err != nil || anySiteLost(status) {
		return ""
	}
	move := r.moveToServices(ctx, p, status)
	if move == nil {
		return ""
	}
	all, err := readRecords(ctx, r.cluster)
	if err != nil || all.ranSince(r.config(), p, time.Now()) {
		return ""
	}
	return move.Kind
}

// maySuggestMove reports whether the run of moveToServices can harm no data.
func (r *Runner) maySuggestMove(p Plan) bool {
	if len(p.Restorable) > 0 {
		return false // the run would replace data at the site that serves
	}
	// The services of another plan may use the source.
	sharesDataset := func(other Plan) bool { return other.Name != p.Name && overlap(other.datasetNames(), p.datasetNames()) }
	return !slices.ContainsFunc(r.config().Plans, sharesDataset)
}

// moveToServices returns the planned run that moves the data of a plan to its services, if a
// dataset is copied from the other metro. Otherwise it returns nil. A run at a lost site leaves
// that state: its orders are void, but the stores keep the new direction.
func (r *Runner) moveToServices(ctx context.Context, p Plan, status policy.Status) *Request {
	if len(p.Services) == 0 || p.InPlace() {
		return nil
	}
	for _, run := range []Run{
		{Request: Request{Plan: p.Name, Kind: Switchover, Author: "machine"}, From: p.From, To: p.To},
		{Request: Request{Plan: p.Name, Kind: Failback, Author: "machine"}, From: []policy.SiteID{p.To}, To: p.From[0]},
	} {
		x := r.dryExecution(p, &run)
		defer x.close()
		leftBehind := func(d replication.Dataset) bool {
			if d.Service != "" {
				return false // it follows its service without a run
			}
			source, _ := (&datasets{execution: x}).source(ctx, d) // the dry run reports an error
			return slices.Contains(run.From, source) && metro(status, source) != metro(status, run.To)
		}
		if len(x.otherAnswers(status)) == 0 && slices.ContainsFunc(p.Datasets, leftBehind) {
			return &run.Request
		}
	}
	return nil
}

// Overview describes a plan.
type Overview struct {
	Name      string             `json:"name"`
	Group     string             `json:"group,omitzero"`
	After     []string           `json:"after,omitempty"`
	From      []policy.SiteID    `json:"from"`
	To        policy.SiteID      `json:"to"`
	Services  []policy.ServiceID `json:"services"`
	Databases []string           `json:"databases"`
	Datasets  []string           `json:"datasets"`
	RTO       time.Duration      `json:"rto_ns,omitempty"`
	Approvals int                `json:"approvals,omitzero"` // see Plan
	// Checked is the time of the last regular dry run.
	Checked   time.Time       `json:"checked,omitzero"`
	Obstacles []words.Message `json:"obstacles"` // of that dry run
	// Outdated names a failure that may have happened after that dry run; "" if there is none.
	Outdated string `json:"outdated,omitempty"`
}

// Plans returns all plans, in the order of the configuration.
func (r *Runner) Plans() []Overview {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := []Overview{}
	for _, p := range r.cfg.Plans {
		list = append(list, Overview{
			Name: p.Name, Group: p.Group, After: p.After, From: p.From, To: p.To, Services: p.Services, Databases: p.databaseNames(), Datasets: append(p.datasetNames(), p.restorableNames()...),
			RTO: p.RTO, Approvals: p.Approvals, Checked: r.checks[p.Name].At, Obstacles: r.checks[p.Name].Obstacles,
		})
	}
	return list
}
