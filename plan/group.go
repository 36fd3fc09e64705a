package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Membership ties a run to the others that one command has started for a group of plans.
type Membership struct {
	Name  string   `json:"name"`  // of the group
	ID    string   `json:"id"`    // of the run of the group
	Plans []string `json:"plans"` // that have a run in it; each follows the plans in its key after
	// Warnings concern all plans together. They are shown with the question.
	Warnings []string `json:"warnings,omitempty"`
}

func (r *Run) groupID() string {
	if r.Group == nil {
		return ""
	}
	return r.Group.ID
}

// Members returns the plans of a group. Each follows those of Plan.After, which must have no cycle.
func (c Config) Members(group string) (list []Plan) {
	seen := map[string]bool{}
	var add func(name string)
	add = func(name string) {
		p := c.find(name)
		member := p != nil && group != "" && p.Group == group
		if !member || seen[name] {
			return
		}
		seen[name] = true
		for _, earlier := range p.After {
			add(earlier)
		}
		list = append(list, *p)
	}
	for _, p := range c.Plans {
		add(p.Name)
	}
	return list
}

// groupRequests returns a request for each plan of the group q.Plan, and the highest number of
// approvals among these plans. q.At and q.AsOf apply only to plans with recovery points.
func (c Config) groupRequests(q Request) (list []Request, operators int, err error) {
	members := c.Members(q.Plan)
	restores := slices.ContainsFunc(members, func(p Plan) bool { return len(p.Restorable) > 0 })
	for _, p := range members {
		one := q
		one.Plan = p.Name
		if restores && len(p.Restorable) == 0 && q.Kind == Failover {
			one.At, one.AsOf = time.Time{}, time.Time{}
		}
		if err := c.validate(one); err != nil {
			return nil, 0, err
		}
		list, operators = append(list, one), max(operators, p.Approvals)
	}
	return list, operators, nil
}

// GroupForecast is the result of the dry run of a group. That of a single run is a group of one.
type GroupForecast struct {
	Request            // in a group of plans, Plan is the name of the group
	Plans   []Forecast `json:"plans"` // each follows the plans in its key after
	// Approvals is the highest number that any of the plans needs; 0 if there is no such rule.
	Approvals int `json:"approvals,omitzero"`
	// Shortages are the memory and the space that hosts lack for the machines of all plans. They stop only a planned move.
	Shortages []string `json:"shortages,omitempty"`
}

// Single returns the forecast of a group of one; nil if it is that of a group of plans.
func (g GroupForecast) Single() *Forecast {
	if len(g.Plans) != 1 || g.Plans[0].Plan != g.Plan {
		return nil
	}
	return &g.Plans[0]
}

// DryRunGroup is FullDryRun for all plans of the group q.Plan, or for the single run of any other request.
func (r *Runner) DryRunGroup(ctx context.Context, q Request) (GroupForecast, error) {
	cfg := r.config()
	if len(cfg.Members(q.Plan)) == 0 {
		f, err := r.FullDryRun(ctx, q)
		return GroupForecast{Request: f.Request, Plans: []Forecast{f}}, err
	}
	requests, operators, err := cfg.groupRequests(q)
	if err != nil {
		return GroupForecast{}, err
	}
	g := GroupForecast{Request: q}
	if operators > 1 && !q.SkipApprovals {
		g.Approvals = operators
	}
	type result struct {
		Forecast
		err error
	}
	all, err := readRecords(ctx, r.cluster)
	for _, one := range supervise.Map(ctx, maxParallel, requests, func(q Request) result { f, err := r.FullDryRun(ctx, q); return result{f, err} }) {
		if id := all.underWay(one.Request); id != "" {
			one.LeftOut = id + " is moving it"
		} else if len(one.Obstacles) == 1 && len(one.Steps) > 0 && one.Steps[0].Now.arrived {
			one.LeftOut = "it runs there already"
		}
		g.Plans, err = append(g.Plans, one.Forecast), cmp.Or(err, one.err)
	}
	g.Shortages = r.groupShortages(words.Each(g.Moving(), func(f Forecast) candidate { return candidate{run: Run{To: f.To}, expected: f.Steps[0].Now.expected} }))
	return g, err
}

// groupShortages returns the obstacles of machines whose plans fit their hypervisors alone, but not together.
func (r *Runner) groupShortages(candidates []candidate) []string {
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool { return !slices.ContainsFunc(c.expected, Restore.isMachine) })
	if len(candidates) < 2 {
		return nil
	}
	var places []restorer.Status
	var choices []replication.Choice
	reported := r.cluster.Places()
	for _, c := range candidates {
		for _, s := range c.expected {
			if i := slices.IndexFunc(reported, func(at restorer.Status) bool { return at.Dataset == s.Dataset && at.Site == string(c.run.To) }); i >= 0 {
				places, choices = append(places, reported[i]), append(choices, s.Choice)
			}
		}
	}
	return words.Each(restorer.Shortages(places, choices), words.Obstacle.String)
}

// Moving returns the plans that would get a run.
func (g GroupForecast) Moving() []Forecast {
	return slices.DeleteFunc(slices.Clone(g.Plans), func(f Forecast) bool { return len(f.Obstacles) > 0 || f.LeftOut != "" })
}

// Obstacles returns those of all plans, each after the names of its plans.
func (g GroupForecast) Obstacles() []string {
	var all Sentences
	for _, f := range g.Plans {
		if f.LeftOut == "" {
			all.Add(f.Plan, words.Each(f.Obstacles, words.Message.String)...)
		}
	}
	if len(all.texts) == 0 && len(g.Moving()) == 0 {
		return []string{g.allArrived()}
	}
	if g.Planned() {
		return append(all.List(0), g.Shortages...)
	}
	return all.List(0)
}

// Consequences returns the text of the question, without its statements.
func (g GroupForecast) Consequences() []string {
	if g.Planned() {
		return g.Questions().Consequences()
	}
	return append(Question{Warnings: g.Shortages}.Consequences(), g.Questions().Consequences()...)
}

func (q Request) allArrived() string {
	return fmt.Sprintf("all plans of group %s run at the target of a %s already, or are on their way: see pharos plan list", q.Plan, q.Kind)
}

// Starts reports whether the command would start any run. A planned move is all or nothing.
func (g GroupForecast) Starts() bool {
	return len(g.Moving()) > 0 && (!g.Planned() || len(g.Obstacles()) == 0)
}

// Verdict returns a sentence about the plans that the command would move.
func (g GroupForecast) Verdict() string {
	var untried []string
	for _, f := range g.Moving() {
		untried = append(untried, f.Untried...)
	}
	switch moving := words.Count(len(g.Moving()), "plan"); {
	case len(g.Obstacles()) == 0:
		return fmt.Sprintf("No obstacles. The %s would move %s.%s", g.Verb(), moving, words.Prefix(" ", untriedText(untried)))
	case g.Starts():
		return fmt.Sprintf("The %s would move %s, and leave out those with obstacles. Plans after these would wait.", g.Verb(), moving)
	}
	return fmt.Sprintf("The %s would move no plan.", g.Verb())
}

// Questions returns the questions of the plans that have no obstacle.
func (g GroupForecast) Questions() (list Questions) {
	for _, f := range g.Moving() {
		var q Question
		if first := f.Steps[0].Now; first.Question != nil {
			q = *first.Question
		}
		q.Method, q.Warnings = f.Method, slices.Concat(f.Steps[0].Now.Warnings, g.ignoredBy(f.Request))
		list = append(list, PlanQuestion{Plan: f.Plan, Question: q})
	}
	return list
}

// ignoredBy returns a warning if the request of a group has a time, and that of one of its plans has none.
func (q Request) ignoredBy(member Request) []string {
	if q.earlier() && !member.earlier() {
		return []string{"the plan has no recovery points, so it keeps its latest state: --at and --as-of do not apply to it"}
	}
	return nil
}

// StartGroup stores a run for each plan of the group q.Plan that is neither at the target nor on its way. They all wait
// for a confirmation. An obstacle rejects a planned move of all plans. Otherwise, only the run of its plan is stored as rejected.
// If q names no group, it is Start, and returns a group of one.
func (r *Runner) StartGroup(ctx context.Context, q Request) (GroupRun, error) {
	cfg := r.config()
	if len(cfg.Members(q.Plan)) == 0 {
		run, err := r.Start(ctx, q)
		return GroupOf(run), err
	}
	requests, operators, err := cfg.groupRequests(q)
	if err := cmp.Or(err, q.hasReason()); err != nil {
		return GroupRun{}, err
	}
	candidates := supervise.Map(ctx, maxParallel, requests, func(q Request) candidate { return r.candidate(ctx, cfg, q) })
	all, err := readRecords(ctx, r.cluster) // the checks may have taken seconds
	if waiting, found := all.unconfirmedGroup(q); found {
		return waiting, nil
	}
	for i, c := range candidates {
		candidates[i].err = cmp.Or(c.err, c.run.mayBegin(all, cfg))
	}
	candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return c.arrived || all.underWay(c.run.Request) != "" })
	if err := cmp.Or(err, q.mayStartGroup(candidates)); err != nil {
		return GroupRun{}, err
	}
	shortages := r.groupShortages(candidates)
	if q.Planned() && len(shortages) > 0 {
		return GroupRun{}, refuse(ErrConflict, "no plan of group %s was started. %s", q.Plan, strings.Join(shortages, ". "))
	}
	suffix := all.freeSuffix(append(words.Each(requests, Request.Name), q.Plan))
	group := &Membership{Name: q.Plan, ID: q.Plan + suffix, Warnings: shortages, Plans: words.Each(candidates, func(c candidate) string { return c.run.Plan })}
	if q.SkipApprovals && operators > 1 {
		if err := r.RecordBypass(ctx, q.Author, q.Reason, fmt.Sprintf("%s %s", q.Kind, group.ID)); err != nil {
			return GroupRun{}, err
		}
	}
	// A client that disconnects must not leave a part of the group.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	started := time.Now().UTC().Truncate(time.Millisecond)
	for i := range candidates {
		run := &candidates[i].run
		run.ID, run.Group = run.Plan+suffix, group
		run.Started = started.Add(time.Duration(i) * time.Millisecond) // nodes restore in this order
	}
	var runs []Run
	for _, c := range supervise.Map(ctx, maxParallel, candidates, func(c candidate) candidate { c.run, c.err = r.startMember(ctx, cfg, c, operators, all); return c }) {
		if runs = append(runs, c.run); c.err != nil {
			return GroupRun{}, fmt.Errorf("store the run of %s: %w. To end the others, run pharos plan abort %s", c.run.Plan, c.err, group.ID)
		}
	}
	return GroupRuns(runs)[0], nil
}

// unconfirmedGroup returns the runs that the same command has started, if they still wait for their confirmation. Two
// operators must not wait for each other.
func (r records) unconfirmedGroup(q Request) (GroupRun, bool) {
	for _, g := range GroupRuns(slices.Concat(r.runs, r.requested)) {
		waiting := g.Count(func(run *Run) bool {
			c, given := r.newCommand(*run)
			return run.unconfirmed() && !(given && c.Action == "abort")
		})
		waits := waiting > 0 && len(g.Missing) == 0
		sameCommand := g.invocation() == q.invocation() && g.DataLoss == q.DataLoss && !q.SkipApprovals
		if waits && sameCommand {
			return g, true
		}
	}
	return GroupRun{}, false
}

// underWay returns the ID of a run that is making the move of a request, or "". A group leaves its plan out: a new
// run would replace it before the confirmation, and begin its restores again.
func (r records) underWay(q Request) string {
	for i := range r.runs {
		o := &r.runs[i]
		open := o.State == Running || o.State == Paused
		moving := open && o.passed(StepCheck) && o.Moved.IsZero()
		if moving && o.invocation() == q.invocation() {
			return o.ID
		}
	}
	return ""
}

// mayStartGroup returns the obstacles of a group as an error, if they prevent all its runs.
func (q Request) mayStartGroup(candidates []candidate) error {
	var obstacles Sentences
	for _, c := range candidates {
		if _, refused := errors.AsType[refusal](c.err); refused {
			obstacles.Add(c.run.Plan, c.err.Error())
		} else if c.err != nil {
			return c.err
		}
	}
	switch n := len(obstacles.all); {
	case len(candidates) == 0:
		return refuse(ErrConflict, "%s", q.allArrived())
	case n == len(candidates), n > 0 && q.Planned():
		list := obstacles.List(0)
		return refuse(ErrConflict, "no plan of group %s was started. %s. For all obstacles, run %s", q.Plan, strings.Join(list[:min(len(list), maxNamed)], ". "), q.dryRun())
	}
	return nil
}

func (r *Runner) startMember(ctx context.Context, cfg Config, c candidate, operators int, all records) (Run, error) {
	if c.err == nil {
		c.plan.Approvals = operators
		return r.launch(ctx, cfg, c.plan, c.run, all)
	}
	run := c.run
	run.Owner, run.State, run.Problem, run.Ended, run.LowTTL = cfg.Node, Rejected, c.err.Error(), run.Started, false
	return run, storeRecord(ctx, r.cluster, policy.KindRun, run.ID, run, run.rank(), run.Author, run.Reason, false)
}

// Sentences collects sentences about plans, so that each is shown once.
type Sentences struct {
	texts []string
	plans map[string][]string // by text
	all   []string            // plans with any text
}

// Add adds the sentences about a plan.
func (b *Sentences) Add(plan string, texts ...string) {
	if b.plans == nil {
		b.plans = map[string][]string{}
	}
	for _, text := range words.Unique(texts) {
		if b.plans[text] == nil {
			b.texts = append(b.texts, text)
		}
		b.plans[text] = append(b.plans[text], plan)
	}
	if len(texts) > 0 {
		b.all = append(b.all, plan)
	}
}

// List returns each text after the names of its plans, but alone if it is about several plans, and these are all.
func (b *Sentences) List(all int) []string {
	return words.Each(b.texts, func(text string) string {
		if all > 1 && len(b.plans[text]) == all {
			return text
		}
		return words.Join(b.plans[text], ", ") + ": " + text
	})
}
