package main

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// groupForecast prints the result of the dry run of a group.
func (p *page) groupForecast(g plan.GroupForecast) {
	p.linef("%s of group %s: %s", words.Capital(g.Verb()), g.Plan, words.Count(len(g.Plans), "plan"))
	t := newTable("", "PLAN", "AFTER", "TO", "READY", "OUTAGE")
	for _, f := range g.Plans {
		ready, outage := cs(green, "yes"), f.Expectation()
		if f.LeftOut != "" {
			ready, outage = c("left out: "+f.LeftOut), "-"
		} else if n := len(f.Obstacles); n > 0 {
			ready, outage = cs(red, "no: "+words.Count(n, "obstacle")), "-"
		}
		t.add(c(f.Plan), c(cmp.Or(plan.NamePlans(f.After), "-")), c(string(f.To)), ready, c(outage))
	}
	p.table(t)
	if q := listQuestion(g.Consequences(), g.Questions().Statements()); q != "" {
		p.linef("%s", q)
	}
	for _, o := range g.Obstacles() {
		p.linef("%s %s", p.paint(red, "obstacle:"), o)
	}
	p.linef("%s", g.Verdict())
	if g.Approvals > 0 {
		p.linef("The runs start only after %d operators have confirmed them.", g.Approvals)
	}
	p.linef("%s Nothing was changed. For the steps of one plan: pharos %s %s --dry-run", p.paint(bold, "Dry run."), g.Kind, g.Plans[0].Plan)
}

// groupResults prints a line for each run, the losses, and the next step for each run that needs an operator.
func (p *page) groupResults(g plan.GroupRun) {
	t := newTable("", "RUN", "STATE", "STEP", "OUTAGE")
	for _, r := range g.Runs {
		state, outage := c(string(r.State)), "-"
		if r.State == plan.Done {
			state = cs(green, string(r.State))
		} else if len(r.Awaits) > 0 && r.State == plan.Running {
			state = c("waits for " + plan.NamePlans(r.Awaits))
		}
		if d := r.Duration(); d > 0 {
			outage = plan.OutageText(d) + plan.GoalText("RTO", d, r.Outage.Goal)
		}
		t.add(c(r.ID), state, c(string(r.Step)), c(outage))
	}
	p.table(t)
	if len(g.Missing) > 0 {
		p.linef("%s this node has no record of the run of %s", p.paint(yellow, "problem:"), words.And(g.Missing))
	}
	var losses, problems plan.Sentences
	for _, r := range g.Runs {
		if !r.Moved.IsZero() {
			losses.Add(r.Plan, lossesOf(r)...)
		}
		if text := cmp.Or(r.Problem, incompleteSteps(r)); text != "" && !r.Restored() && r.State != plan.Paused && len(r.Awaits) == 0 {
			problems.Add(r.Plan, text)
		} else if r.AwaitsReturn() {
			problems.Add(r.Plan, "copies of the data are still missing: "+r.Problem)
		}
	}
	for _, text := range losses.List(g.Size()) {
		p.linef("%s", text)
	}
	for _, text := range problems.List(g.Size()) {
		p.linef("%s %s", p.paint(yellow, "problem:"), text)
	}
	for _, r := range g.Runs {
		if r.State == plan.Paused || g.WaitsInVain(r) {
			p.linef("%s is %s in step %s: %s", r.ID, r.State, r.Step, r.Problem)
			p.options(r)
		}
	}
}

// lossesOf returns the sentences about the data that a run has lost.
func lossesOf(r plan.Run) (list []string) {
	if r.Planned() {
		list = []string{plannedLoss(r)}
	}
	real := words.Each(r.RealLosses, func(l plan.RealLoss) string { return fmt.Sprintf("Real data loss: %s.", l) })
	return slices.Concat(list, plan.Question{Losses: r.Losses()}.Consequences(), real)
}

// group prints the state of the runs of a group, and the commands that change them.
func (p *page) group(g plan.GroupRun) {
	p.groupHead(g)
	if len(g.Questions()) > 0 {
		p.question(g)
		p.linef("  → pharos plan resume %s  answer the question", g.ID)
	}
}

func (p *page) groupHead(g plan.GroupRun) {
	p.linef("%s %s of group %s %s: %s, %s", g.Verb(), g.ID, g.Plan, g.Route(), p.paint(bold, string(g.State)), g.Progress())
	p.linef("Started %s by %s: %s", localTime(g.Started, time.DateTime), g.Author, g.Reason)
	if !g.Ended.IsZero() {
		p.linef("Ended %s, after %s", localTime(g.Ended, time.DateTime), plan.OutageText(g.Ended.Sub(g.Started)))
	}
	p.groupResults(g)
}

// groupReport prints the result of a group, and then the report of each run.
func (p *page) groupReport(g plan.GroupRun) {
	p.groupHead(g)
	for _, r := range g.Runs {
		p.linef("")
		p.report(r)
	}
}

// groups lists the groups with their plans.
func (p *page) groups(all api.Plans) {
	if len(all.Groups()) == 0 {
		return
	}
	t := newTable("", "GROUP", "PLANS", "LAST RUN")
	for _, name := range all.Groups() {
		last := "never executed"
		if g, found := plan.FindGroupRun(all.Runs, name); found {
			last = fmt.Sprintf("%s, %s, %s", g.ID, g.State, ago(time.Now(), cmp.Or(g.Ended, g.Started)))
		}
		t.add(c(name), c(words.Join(words.Each(all.Members(name), func(o plan.Overview) string { return o.Name }), ", ")), c(last))
	}
	p.linef("")
	p.table(t)
}
