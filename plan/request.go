package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Errors of requests, for errors.Is. Their text is not a part of the error that a request returns.
var (
	ErrUnknown  = errors.New("not found")
	ErrInvalid  = errors.New("invalid")
	ErrConflict = errors.New("not possible now")
)

// refusal is the error of a request.
type refusal struct {
	kind error // ErrUnknown, ErrInvalid or ErrConflict
	text string
}

func refuse(kind error, format string, args ...any) error {
	return refusal{kind, fmt.Sprintf(format, args...)}
}

func (r refusal) Error() string { return r.text }
func (r refusal) Unwrap() error { return r.kind }

// Start checks a request and stores a run. Its owner is a node at the new site, which begins at once.
func (r *Runner) Start(ctx context.Context, q Request) (Run, error) {
	if err := q.hasReason(); err != nil {
		return Run{}, err
	}
	cfg := r.config()
	c := r.candidate(ctx, cfg, q)
	if c.err != nil {
		return c.run, c.err
	}
	now, err := readRecords(ctx, r.cluster) // the check may have taken seconds
	if err := cmp.Or(err, c.run.mayBegin(now, cfg), c.run.outpaced(c.all, now, cfg)); err != nil {
		return c.run, err
	}
	c.all.runs = now.runs // the primaries stay those of the check, so that the run notices a failover since then
	c.run.ID = c.run.Name() + c.all.freeSuffix([]string{c.run.Name()})
	if q.SkipApprovals && c.plan.Approvals > 1 {
		if err := r.RecordBypass(ctx, q.Author, q.Reason, fmt.Sprintf("%s %s", q.Verb(), c.run.ID)); err != nil {
			return c.run, err
		}
	}
	return r.launch(ctx, cfg, c.plan, c.run, c.all)
}

func (q Request) hasReason() error {
	if strings.TrimSpace(q.Reason) == "" {
		return refuse(ErrInvalid, "a %s needs a reason: %s", q.Verb(), q.command())
	}
	return nil
}

// candidate is a run that is checked, but not stored.
type candidate struct {
	plan    Plan
	run     Run
	all     records // before the check
	err     error   // nil if it can start
	arrived bool    // see Condition

	expected []Restore // see assessment
}

func (r *Runner) candidate(ctx context.Context, cfg Config, q Request) (c candidate) {
	var plan *Plan
	plan, c.run, c.err = r.newRun(ctx, cfg, q)
	if c.err != nil {
		return c
	}
	c.plan = *plan
	c.all, c.err = readRecords(ctx, r.cluster)
	c.err = cmp.Or(c.err, c.run.mayBegin(c.all, cfg))
	if c.err != nil {
		return c
	}
	// A run that is rejected later would have replaced an earlier run that still copies data.
	if now := r.ready(ctx, c.plan, c.run); len(now.Obstacles) > 0 {
		c.err, c.arrived = refuse(ErrConflict, "%s", now.Text), now.arrived
	} else {
		c.err, c.expected = r.assign(ctx, cfg, &c.run, c.all), now.expected
	}
	return c
}

// launch stores a run that has its ID and its owner: as requested if it needs approvals.
func (r *Runner) launch(ctx context.Context, cfg Config, plan Plan, run Run, all records) (Run, error) {
	run.SkipApprovals = run.SkipApprovals && plan.Approvals > 1
	if run.SkipApprovals {
		run.Confirmed = []Confirmation{Confirmation{Author: run.Author, At: run.Started}.bypassing(plan.Approvals)}
	}
	if run.needsApprovals(plan) || run.endsAnother(all, cfg) {
		return r.request(ctx, cfg, plan, run)
	}
	return r.begin(ctx, cfg, plan, run, all)
}

// endsAnother reports whether a restore in place would end another run. It must ask its question first.
func (r *Run) endsAnother(all records, cfg Config) bool {
	competes := func(other Run) bool { return r.competes(&other, cfg) }
	asksFirst := r.inPlace() && !r.SkipApprovals && r.Group == nil
	return asksFirst && slices.ContainsFunc(all.runs, competes)
}

// assign sets the first owner of a run. It returns an error if there is none, or if another run must end before.
func (r *Runner) assign(ctx context.Context, cfg Config, run *Run, all records) error {
	status, err := r.cluster.State(ctx)
	if err != nil {
		return err
	}
	run.Owner, err = cfg.firstOwner(status, run)
	return cmp.Or(run.mayBegin(all, cfg), err)
}

// begin ends the runs that a run replaces, and stores it for its owner.
func (r *Runner) begin(ctx context.Context, cfg Config, plan Plan, run Run, all records) (Run, error) {
	q := run.Request
	run.Follow(r.cluster.drills(ctx))
	run.Precedence = all.precedence(plan, run.Started)
	for _, other := range all.runs {
		if run.competes(&other, cfg) {
			if other.To == run.To && !other.promoted() {
				run.Blocked = other.Blocked  // a rollback of this run must lift the fence
				if len(other.Restores) > 0 { // a part of its data may be installed, and must not be opened
					run.Promoting = other.Promoting
				}
			}
			run.Replaces = append(run.Replaces, other.ID)
			other.Term, other.Version = other.ownersTerm()+1, 0
			other.State, other.Ended, other.LowTTL = Replaced, run.Started, false
			other.setProblem(words.Plain("replaced by " + run.ID))
			if err := storeRecord(ctx, r.cluster, policy.KindRun, other.ID, other, other.rank(), q.Author, q.Reason, false); err != nil {
				return run, err
			}
		}
	}
	return run, storeRecord(ctx, r.cluster, policy.KindRun, run.ID, run, run.rank(), q.Author, q.Reason, false)
}

// firstOwner returns the node that begins a run. A rescue does not need a node at the target, unless
// it would declare that site lost.
func (c Config) firstOwner(status policy.Status, run *Run) (policy.NodeID, error) {
	p := c.planOf(run.Request)
	restoresData := len(run.Restores) > 0 || run.inPlace()
	dependsOnPlans := p != nil && (p.Group != "" || len(p.After) > 0)
	if restoresData || dependsOnPlans { // a node with another file may ignore the run
		if owner, err := c.withSameFile(status).owner(status, run.To); err == nil {
			return owner, nil
		}
	}
	owner, err := c.owner(status, run.To)
	if err == nil {
		return owner, nil
	}
	staysIn := status.HasQuorum || !slices.Contains(unreachableSites(status), run.To)
	if !run.Planned() && staysIn && c.executes(c.Node) {
		return c.Node, nil
	}
	return "", refuse(ErrConflict, "%s", words.NewObstacle(err.Error(), "run systemctl start pharos on its host, or give the command there if only the network has failed"))
}

// withSameFile returns c without the nodes that have another configuration.
func (c Config) withSameFile(status policy.Status) Config {
	c.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool {
		return slices.ContainsFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == n.Name && !m.SameConfig })
	})
	return c
}

// ready checks the first condition of a run without taking locks.
func (r *Runner) ready(ctx context.Context, plan Plan, run Run) Condition {
	x := r.dryExecution(plan, &run)
	defer x.close()
	return x.step(StepCheck).check(ctx)
}

// newRun returns the record of a run that has not started.
func (r *Runner) newRun(ctx context.Context, cfg Config, q Request) (*Plan, Run, error) {
	if q.Dataset != "" {
		var err error
		if q, err = (&execution{cluster: r.cluster}).restoreRequest(ctx, cfg, q); err != nil {
			return nil, Run{Request: q}, err
		}
	}
	run := Run{Request: q, Author: q.Author, Sequence: moveSequence, State: Running, Step: StepCheck, Started: time.Now().UTC().Truncate(time.Millisecond)}
	if err := cfg.validate(q); err != nil {
		return nil, run, err
	}
	plan := cfg.planOf(q)
	status, err := r.cluster.State(ctx)
	if err != nil {
		return nil, run, err
	}
	run.From, run.To = plan.From, r.target(ctx, plan)
	if q.Kind == Failback {
		run.From, run.To = []policy.SiteID{plan.To}, r.returnsTo(ctx, plan, status)
	}
	run.Databases, run.Datasets = plan.databaseNames(), plan.datasetNames()
	for _, d := range plan.Databases {
		run.CrashUnsafe = cmp.Or(run.CrashUnsafe, d.Engine.CrashUnsafe)
	}
	if err := r.chooseRestores(ctx, plan, &run, status); err != nil {
		return nil, run, err
	}
	if q.Dataset != "" && len(run.Restores) == 0 {
		return nil, run, refuse(ErrConflict, "the server of %s at %s is a replica, expected the primary: see pharos databases", q.Dataset, q.Site)
	}
	if run.Planned() && len(plan.Databases)+len(plan.Datasets)+len(run.Restores)+len(plan.Fence.Exec) > 0 {
		run.Sequence = preparedSequence
	}
	if len(run.Restores) > 0 || run.inPlace() {
		run.Sequence = startAfterPromote(run.Sequence)
	}
	if q.Database != "" {
		run.withinPair(&plan.Databases[0])
	}
	if q.Dataset != "" && len(plan.Services) == 0 && !run.Restores[0].isMachine() { // these steps would check nothing
		run.Sequence = slices.DeleteFunc(slices.Clone(run.Sequence), func(s Step) bool { return s == StepStart || s == StepVerify })
	}
	run.setTTL(status, plan)
	run.Outage.Goal = plan.RTO
	return plan, run, nil
}

// validate returns an error unless planOf has a plan for a request, which can run in that form.
func (c Config) validate(q Request) error {
	switch d := database.Find(c.Pairs, q.Database); {
	case q.Unplanned && q.Kind != Failback:
		return refuse(ErrInvalid, "found an unplanned %s, expected a failback: only that has both forms", q.Kind)
	case q.Dataset != "": // see restoreRequest
	case q.Database == "" && c.find(q.Plan) == nil:
		return refuse(ErrUnknown, "there is no plan %s: see pharos plan list", q.Plan)
	case q.earlier() && (q.Kind != Failover || q.Database != ""):
		return refuse(ErrInvalid, "found a time for a %s of %s, expected a failover of a plan: only that restores an earlier state", q.Kind, q.Name())
	case q.earlier() && len(c.find(q.Plan).Restorable) == 0:
		return refuse(ErrInvalid, "plan %s can't restore an earlier state: add datasets with recovery points to plans.%[1]s.datasets", q.Plan)
	case q.Database == "" && q.Kind != Failover && c.find(q.Plan).InPlace():
		return refuse(ErrInvalid, "plan %s restores in place, so it has no %s: see pharos restore --plan %[1]s --dry-run, and its flag --at", q.Plan, q.Kind)
	case q.Database == "":
	case d == nil:
		return refuse(ErrUnknown, "there is no database %s with the key failover: see pharos databases", q.Database)
	case q.Kind == Failback:
		return refuse(ErrInvalid, "found a failback of a database, expected a switchover or a failover")
	case !d.Paired(q.Site):
		return refuse(ErrInvalid, "found the site %q, expected %s or %s, which have the pair of %s. Only a plan moves it to another metro: see pharos plan list",
			q.Site, d.Failover.Pair[0], d.Failover.Pair[1], d.Name)
	}
	return nil
}

// setTTL records the TTLs of the answers. A planned run lowers them before it begins.
func (r *Run) setTTL(status policy.Status, p *Plan) {
	for _, id := range p.Services {
		for _, n := range service(status, id).Names {
			r.Outage.OldTTL = max(r.Outage.OldTTL, time.Duration(n.TTL)*time.Second)
		}
	}
	r.Services, r.LowTTL = p.Services, r.Planned()
	r.Outage.TTL = r.Outage.OldTTL
	if r.Planned() {
		r.Outage.TTL = min(r.Outage.TTL, p.TTLFloor)
	}
}

// returnsTo returns the site of a failback: the site of From that is not lost, and that the
// resources prefer. If there is no such site, the check of the first site that is left names the
// obstacles.
func (r *Runner) returnsTo(ctx context.Context, p *Plan, status policy.Status) policy.SiteID {
	left := slices.DeleteFunc(slices.Clone(p.From), func(site policy.SiteID) bool { return siteLost(status, site) })
	sites := slices.Clone(left)
	x := r.dryExecution(*p, &Run{From: p.From, To: p.To})
	defer x.close()
	for _, res := range x.resources {
		sites = res.prefer(ctx, sites)
	}
	return slices.Concat(sites, left, p.From)[0]
}

// mayBegin returns an error if another run must end before.
func (r *Run) mayBegin(all records, cfg Config) error {
	for _, other := range all.runs {
		if err := r.replaces(&other, cfg); err != nil {
			return err
		}
	}
	return nil
}

// outpaced returns an error if a competing run has started after r, and was stored during its check. r must
// not replace that run: the record of its promotion would be newer than r, and end r too.
func (r *Run) outpaced(before, now records, cfg Config) error {
	for _, other := range now.runs {
		_, unknown := before.find(other.ID)
		if unknown != nil && other.Started.After(r.Started) && r.competes(&other, cfg) {
			return refuse(ErrConflict, "%s %s has started meanwhile: see pharos plan status %[2]s, or repeat the command to replace it", other.Verb(), other.ID)
		}
	}
	return nil
}

// competes reports whether another run has not ended, and moves the same services or databases. A run
// within a pair leaves a plan alone that only has to finish its copies or its rollback. So does a restore of other data.
func (r *Run) competes(other *Run, cfg Config) bool {
	otherMoved := !other.Moved.IsZero()
	pairAndPlan := r.Database != "" && other.Database == ""
	finishes := pairAndPlan && (otherMoved || other.State == RollingBack)
	otherData := r.Dataset != "" && !overlap(r.Databases, other.Databases) && !slices.Contains(other.restoredNames(), r.Dataset)
	beside := otherData && otherMoved
	plan := cfg.planOf(r.Request)
	if other.State.Final() || finishes || beside {
		return false
	}
	return plan != nil && plan.shares(cfg.planOf(other.Request))
}

// replaces returns an error if another run of the same services must end before r can begin. An
// unplanned run replaces any run, unless an abort has the same result. Every run replaces a run that only waits for copies. A failback
// also replaces a run whose services do not work at the target, unless that run has moved databases.
func (r *Run) replaces(other *Run, cfg Config) error {
	plan := cfg.planOf(r.Request)
	back := r.sameObject(other.Request) && slices.Contains(other.From, r.To)
	cancelable := other.State != RollingBack && !other.Blocked.IsZero() && other.Promoting.IsZero()
	switchesServices := other.Step == StepVerify || other.Step == StepRedirect
	switch {
	case !r.competes(other, cfg), other.Step == StepProtect:
		return nil
	case !r.Planned() && other.onlyCompares(cfg): // the other run has changed nothing yet
		return nil
	case r.Database != "" && other.Database == "": // r would leave its services and datasets halfway
	case r.Dataset != "" && !r.sameObject(other.Request): // r would leave its other data fenced, even if nobody confirms r
	case r.inPlace() && other.To != r.To && !other.Blocked.IsZero(): // r would not lift the fences of the other run
	case back && cancelable && !r.Planned(): // a rollback of r would not lift the fence of the other run
		return refuse(ErrConflict, "%s %s has not promoted %s yet. To return without a loss, run pharos plan abort %s", other.Verb(), other.ID, other.To, other.ID)
	case !r.Planned():
		return nil
	case back && len(plan.Databases)+len(other.Restores) == 0 && switchesServices:
		return nil
	case back && len(plan.Databases) > 0 && other.Step == StepVerify:
		return refuse(ErrConflict, "the former primary is not a replica of %s yet. To return without the changes that were made there since the promotion, run %s", other.To, other.back())
	}
	return refuse(ErrConflict, "%s %s is %s in step %s: see pharos plan status %s", other.Verb(), other.ID, other.State, other.Step, other.ID)
}

// Command stores a command for the owner of a run.
func (r *Runner) Command(ctx context.Context, c Command) error {
	all, err := readRecords(ctx, r.cluster)
	if err != nil {
		return err
	}
	run, err := all.findAny(c.Run)
	if err != nil {
		return err
	}
	status, err := r.cluster.State(ctx)
	if err != nil {
		return err
	}
	cfg := r.config()
	takesOver := run.State != Requested && abandoned(cfg, status, run) // this node, with any command
	if takesOver && !cfg.executes(cfg.Node) {
		return refuse(ErrConflict, "no node at %s can continue run %s: run the command on a node with the role plan", run.To, run.ID)
	}
	resumesHere := takesOver && c.Action == "resume" && !run.State.Final()
	if err := run.Permits(c); err != nil && !resumesHere {
		return refuse(ErrConflict, "%v%s", err, run.alternatives())
	}
	if c.Action == "confirm" && run.Question.Terms != nil {
		if err := r.approve(ctx, cfg, status, run, c); err != nil || !takesOver {
			return err
		}
	}
	c.Step, c.Awaiting = run.Step, len(run.Awaits) > 0
	if run.State == Requested {
		c.Question = nil // the abort counts also if the run is just starting
	}
	return storeRecord(ctx, r.cluster, policy.KindRunCommand, c.Run, c, 0, c.Author, c.Reason, false)
}

// Runs returns all runs that have started or ended, the oldest first.
func (r *Runner) Runs(ctx context.Context) ([]Run, error) {
	all, err := readRecords(ctx, r.cluster)
	return all.withRealLosses(), err
}
