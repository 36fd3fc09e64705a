package web

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// runData is a run of a disaster-recovery plan that has not ended.
type runData struct {
	ID, Mark, Title, For, By, Reason string

	Lines     []string // of its card in the summary
	Covered   []problemData
	Writes    string // when they are blocked
	Blocks    bool   // they are blocked now
	Problem   words.Message
	Questions []string
	Steps     []runStepData
	Group     bool // Steps has a row for each plan of a group
	Next      stepData
	Actions   []stepData // beside the next step

	moved bool
}

type runStepData struct {
	Mark, Step, Result, Text string
	Error, Evidence          string // they are folded
}

// stepMarks are the marks of the results of a step. A step without a result is in progress.
var stepMarks = map[string]string{"ok": "ok", "failed": "critical", "": "failover"}

// stepGoals describe the steps that have no evidence yet.
var stepGoals = map[plan.Step]string{
	plan.StepCheck: "check both sides",
	plan.StepStart: "start the load balancers at the target", plan.StepPrepare: "let the target catch up",
	plan.StepFence: "block writes outside the target", plan.StepSync: "copy the last changes", plan.StepPromote: "accept writes at the target",
	plan.StepVerify: "check the services at the target", plan.StepRedirect: "change the DNS answers", plan.StepProtect: "copy the data to the other sites",
}

// runCause returns the cause of the problems of a run.
func runCause(r plan.Run) string { return summary.RunCause(r.ID) }

// resumable reports whether a run is paused, or has no node that continues it.
func (s *state) resumable(r plan.Run) bool {
	abandoned := func(e summary.Effect) bool { return e.Code == policy.AlarmRunAbandoned && e.Cause == runCause(r) }
	return r.State == plan.Paused || slices.ContainsFunc(s.Summary.Problems, func(p summary.Problem) bool {
		return abandoned(summary.Effect{Code: p.Code, Cause: p.Cause}) || slices.ContainsFunc(p.Effects, abandoned)
	})
}

// runStep returns the next step of a run or a group that has not ended.
func (s *state) runStep(g plan.GroupRun) stepData {
	d := stepData{Command: "pharos plan resume " + g.ID}
	switch r := g.Single(); {
	case len(g.Questions()) > 0:
		d.Label, d.URL = "Confirm…", s.runURL(url.Values{paramRun: {g.ID}})
	case r != nil && s.resumable(*r), // such a run of a group has a card of its own
		r != nil && r.AwaitsOwner() && r.State != plan.Requested: // it has all approvals, but its owner may be lost
		d.Label, d.URL = "Resume…", s.runURL(url.Values{paramRun: {g.ID}, paramAction: {"resume"}})
	default:
		d.Command = "pharos plan status " + g.ID
	}
	return d
}

// runActions returns the buttons that a run or a group permits beside its next step.
func (s *state) runActions(g plan.GroupRun) (list []stepData) {
	for _, action := range []string{"skip", "abort"} {
		address := s.runURL(url.Values{paramRun: {g.ID}, paramAction: {action}})
		offered := action == "abort" || g.State == plan.Paused
		if address != "" && offered && g.Permits(action) == nil {
			list = append(list, stepData{URL: address, Label: words.Capital(action) + "…"})
		}
	}
	return list
}

// writes returns a sentence about the time in which a run blocks writes, and whether that time is now.
func (s *state) writes(r plan.Run) (text string, blocked bool) {
	switch {
	case slices.ContainsFunc(s.Summary.Services, func(v summary.Service) bool { return v.BlockedBy == r.ID }) && r.Moved.IsZero() && !r.Reopened,
		slices.ContainsFunc(s.Summary.Databases, func(d policy.DatabaseStatus) bool { return d.Run == r.ID && d.Fenced }):
		return fmt.Sprintf("Writes are blocked since %s, for %s.", words.Clock(r.BlockedSince(), s.now()), s.since(r.BlockedSince())), true
	case len(r.Databases) == 0:
	case r.BlockedFor() > 0 && r.Planned():
		text = fmt.Sprintf("Writes were blocked for %s.", words.Lag(r.BlockedFor()))
	case r.BlocksLater():
		text = "Writes will be blocked from step fence to the end of step promote."
	}
	return text, false
}

// runSteps returns all steps of a run, also those that have not begun.
func runSteps(r plan.Run) (list []runStepData) {
	for _, step := range r.Steps {
		mark, result := cmp.Or(stepMarks[step.Result], "warning"), cmp.Or(step.Result, "in progress")
		row := runStepData{Mark: mark, Step: string(step.Step), Result: result, Text: cmp.Or(step.Evidence, stepGoals[step.Step])}
		switch {
		case step.Step == r.Step && step.Result == "" && r.Problem != "" && r.Moved.IsZero(): // its card has the reasons
			row.Text, row.Evidence, row.Error = stepGoals[step.Step], words.Briefs(r.Messages()), words.Errors(r.Messages())
		case step.Step == r.Step && step.Result == "" && r.Problem != "":
			row.Text, row.Error = cmp.Or(words.Briefs(r.Messages()), stepGoals[step.Step]), words.Errors(r.Messages())
		case step.Result != "ok" && step.Result != "": // its evidence can have raw errors
			row.Text, row.Evidence = stepGoals[step.Step]+": "+step.Result, step.Evidence
		}
		list = append(list, row)
	}
	for _, step := range r.Sequence {
		if !slices.ContainsFunc(r.Steps, func(begun plan.StepRecord) bool { return begun.Step == step }) {
			list = append(list, runStepData{Mark: "idle", Step: string(step), Result: "not begun", Text: stepGoals[step]})
		}
	}
	return list
}

// runs returns the runs that lead the page.
func (s *state) runs() any {
	return slices.DeleteFunc(s.openRuns(), func(d runData) bool { return d.moved })
}

// finishingRuns returns the runs that have moved their services, and still make copies.
func (s *state) finishingRuns() any {
	return slices.DeleteFunc(s.openRuns(), func(d runData) bool { return !d.moved })
}

// openRuns returns the runs that have not ended.
func (s *state) openRuns() []runData {
	list := words.Each(s.openGroups(), s.groupRun)
	for _, r := range s.plans.Runs {
		if r.State.Final() || r.Group != nil && !s.resumable(r) { // the card of its group has a row for it
			continue
		}
		g := plan.GroupOf(r)
		d := runData{
			ID: r.ID, Mark: "order", Title: fmt.Sprintf("%s: %s", api.RunTitle(r), r.State), moved: !r.Moved.IsZero(), For: s.since(r.Started),
			By: r.Author, Reason: r.Reason, Next: s.runStep(g), Actions: s.runActions(g), Steps: runSteps(r),
		}
		d.Writes, d.Blocks = s.writes(r)
		if len(g.Questions()) > 0 {
			d.Questions = g.QuestionLines()
		}
		if by := r.Approvers(); by != "" {
			d.By += ", approved by " + by
		}
		if r.Question != nil || s.resumable(r) {
			d.Mark = "warning"
		}
		if r.State == plan.RollingBack || len(r.Steps) == 0 && r.Question == nil { // otherwise, the row of its step has it
			d.Problem = words.Message{Text: words.Briefs(r.Messages()), Error: words.Errors(r.Messages())}
		}
		list = append(list, d)
	}
	for i, d := range list {
		if c := s.card(summary.RunCause(d.ID)); c.Run != "" {
			list[i].Title, list[i].Lines, list[i].Covered, list[i].Problem = c.Title, c.Lines, s.coveredBy(c), words.Message{}
			list[i].Next.Command = c.Command
		}
	}
	return list
}

type planData struct {
	Name, Text, Last string
	Level            policy.Severity
	State            string
	Obstacles        []words.Message // they are folded: the card of a problem has their cause
	Goals            []meterData
	DryRun           string // address; "" if the role does not permit it
}

// recoveryPlans returns the disaster-recovery plans with the result of their last regular check.
func (s *state) recoveryPlans() any {
	var list []planData
	runs := plan.WithoutDuplicates(s.plans.Runs)
	for _, p := range s.plans.Plans {
		d := planData{Name: p.Name, Text: words.Join(p.From, ", ") + " → " + string(p.To) + words.Prefix(", after ", plan.NamePlans(p.After)), Obstacles: p.Obstacles, Last: "never executed"}
		d.Goals = append([]meterData{s.recoveryTime(p)}, s.planLoss(p)...)
		if s.role >= api.Operate {
			d.DryRun = dryRunURL(p.Name, s.nextKind(p))
		}
		d.Goals = append(d.Goals, s.lastDrill(p)...)
		for _, r := range runs { // the newest run is last
			if r.Plan == p.Name {
				d.Last = fmt.Sprintf("last run: %s, %s, %s", r.Verb(), r.State, s.clock(r.Started)) + words.Prefix(", approved by ", r.Approvers())
			}
		}
		switch ready, known := p.Ready(s.now()); {
		case p.Outdated != "":
			d.Level, d.State, d.Obstacles = policy.Warning, "needs a new dry run", []words.Message{words.Plain(p.Outdated)}
		case p.Checked.IsZero():
			d.State = "not checked yet"
		case !known:
			d.Level, d.State = policy.Warning, "not checked since "+s.clock(p.Checked)
		case !ready:
			d.Level, d.State = policy.Warning, "a run would fail"
		default:
			d.Level, d.State = policy.OK, "ready"
		}
		list = append(list, d)
	}
	return append(s.groups(list), list...)
}

// recoveryTime returns the outage of the last run that had any, against the goal.
func (s *state) recoveryTime(p plan.Overview) meterData {
	m := meterData{Name: "RTO", Value: "not measured yet", Empty: p.RTO > 0}
	if p.RTO > 0 {
		m.Text = "goal " + words.Duration(p.RTO)
	}
	for _, r := range s.plans.Runs {
		if outage := r.Duration(); r.Plan == p.Name && outage > 0 {
			m = meterData{Name: "RTO", Text: fmt.Sprintf("in the %s of %s", r.Verb(), s.clock(r.Started)), Value: words.Lag(outage)}
			m.fill(outage, p.RTO)
		}
	}
	return m
}

// lastDrill returns the result of the last drill against the goal, if the plan has drills.
func (s *state) lastDrill(p plan.Overview) []meterData {
	i := slices.IndexFunc(s.plans.Schedules, func(d api.DrillStatus) bool { return d.Plan == p.Name })
	if i < 0 {
		return nil
	}
	m := meterData{Name: "Drill", Value: "none yet"}
	if r := plan.LastDrill(s.plans.Drills, p.Name); r != nil && r.Passed() {
		m.Text, m.Value = "passed "+s.since(r.Drill.Decided)+" ago", words.Lag(r.Drill.Recovery)
		m.fill(r.Drill.Recovery, p.RTO)
	} else if r != nil {
		m.Text, m.Value, m.Level = r.ID+", "+s.since(r.Drill.Decided)+" ago", "failed", policy.Warning
	}
	if !s.plans.Schedules[i].Overdue.IsZero() {
		m.Value, m.Level = "overdue", policy.Warning
	}
	return []meterData{m}
}

// planLoss returns the recovery points of the next run: those of the database and of the dataset that are nearest to their goals.
func (s *state) planLoss(p plan.Overview) (list []meterData) {
	targets := []policy.SiteID{p.To}
	if s.nextKind(p) == plan.Failback {
		targets = p.From
	}
	for kind, names := range [][]string{p.Databases, p.Datasets} {
		copies := slices.DeleteFunc(s.copies(), func(c dataCopy) bool {
			return c.database != (kind == 0) || !slices.Contains(names, c.name) || !slices.Contains(targets, policy.SiteID(c.to))
		})
		if len(copies) > 0 {
			c := slices.MinFunc(copies, byRisk)
			c.name, c.text = "RPO", "of "+c.name+" in a failover now"
			m := recoveryPoint(c)
			m.Note = "" // the row of its data has the reason
			list = append(list, m)
		}
	}
	return list
}

// nextKind returns the kind of run that fits the state of the sites.
func (s *state) nextKind(p plan.Overview) plan.Kind {
	i := slices.IndexFunc(s.Summary.Sites, func(site summary.Site) bool { return site.Site == p.To })
	atTarget := func(svc summary.Service) bool {
		return i >= 0 && svc.Metro == s.Summary.Sites[i].Metro && slices.Contains(p.Services, svc.Service)
	}
	switch {
	case p.InPlace():
		return plan.Failover
	case slices.ContainsFunc(s.Summary.Services, atTarget):
		return plan.Failback
	case !slices.ContainsFunc(p.From, func(site policy.SiteID) bool { return !s.gone(string(site)) }):
		return plan.Failover
	}
	return plan.Switchover
}
