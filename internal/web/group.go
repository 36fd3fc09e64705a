package web

import (
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (s *state) openGroups() []plan.GroupRun {
	return slices.DeleteFunc(plan.GroupRuns(s.plans.Runs), func(g plan.GroupRun) bool { return g.State.Final() })
}

// groupRun returns the card of the run of a group, with a row for each plan.
func (s *state) groupRun(g plan.GroupRun) runData {
	d := runData{
		ID: g.ID, Mark: "order", Title: fmt.Sprintf("%s of group %s: %s, %s", g.Verb(), g.Plan, g.State, g.Progress()), For: s.since(g.Started),
		By: g.Author, Reason: g.Reason, Next: s.runStep(g), Actions: s.runActions(g), Group: true,
		moved: g.Count(func(r *plan.Run) bool { return !r.State.Final() && r.Moved.IsZero() }) == 0,
	}
	var blocked []string
	for _, r := range g.Runs {
		problem := words.Briefs(r.Messages())
		row := runStepData{Mark: "failover", Step: r.Plan, Result: string(r.State), Text: "step " + string(r.Step) + words.Prefix(": ", problem)}
		row.Error = words.Errors(r.Messages())
		switch {
		case r.State == plan.Done || r.Restored():
			row.Mark, row.Text = "ok", "now at "+string(r.To)+words.Prefix("; ", problem)
		case r.State.Final() || r.State == plan.Paused:
			row.Mark = "warning"
		case len(r.Awaits) > 0 || r.Question != nil:
			row.Mark = "idle"
		}
		if _, blocks := s.writes(r); blocks {
			blocked = append(blocked, r.Plan)
		}
		d.Steps = append(d.Steps, row)
	}
	d.Blocks = len(blocked) > 0
	if d.Blocks {
		d.Writes = "Writes are blocked in " + plan.NamePlans(blocked) + "."
	}
	if len(g.Questions()) > 0 {
		d.Mark, d.Questions = "warning", g.QuestionLines()
	}
	return d
}

// groups returns the groups, each with the state of the plan that is least ready.
func (s *state) groups(plans []planData) (list []planData) {
	for _, name := range s.plans.Groups() {
		members := s.plans.Members(name)
		d := planData{Name: name, Text: "group of " + words.Count(len(members), "plan") + " → " + string(members[0].To), Level: policy.OK, State: "ready", Last: "never executed"}
		for _, p := range plans {
			member := slices.ContainsFunc(members, func(o plan.Overview) bool { return o.Name == p.Name })
			if worse := p.Level != policy.OK && d.Level == policy.OK || p.Level == policy.Warning && d.Level != policy.Warning; member && worse {
				d.Level, d.State = p.Level, p.Name+": "+p.State
			}
		}
		if g, found := plan.FindGroupRun(s.plans.Runs, name); found {
			d.Last = fmt.Sprintf("last run: %s, %s, %s", g.Verb(), g.State, s.clock(g.Started))
		}
		d.Goals = s.lastDrill(plan.Overview{Name: name})
		if s.role >= api.Operate {
			d.DryRun = dryRunURL(name, s.nextKind(members[0]))
		}
		list = append(list, d)
	}
	return list
}

func describeGroupForecast(g plan.GroupForecast) dryRunData {
	d := dryRunData{Assets: assetsVersion, Title: "Dry run of group " + g.Plan, Group: true, Result: g.Verdict()}
	d.Warn = append(g.Obstacles(), plan.QuestionLines(g.Consequences(), g.Questions().Statements())...)
	if g.Starts() {
		d.Command = runOf(g.Request).Command()
	}
	d.Kinds = kindOptions(g.Request)
	for _, f := range g.Plans {
		row := runStepData{Mark: "ok", Step: f.Plan, Result: "ready", Text: "moves to " + string(f.To) + words.Prefix(", after ", plan.NamePlans(f.After))}
		row.Text += words.Prefix(". ", f.Expectation())
		if f.LeftOut != "" {
			row.Mark, row.Result, row.Text = "idle", "left out", f.LeftOut
		} else if len(f.Obstacles) > 0 {
			row.Mark, row.Result, row.Text = "critical", "has obstacles", words.Count(len(f.Obstacles), "obstacle")
		}
		d.Steps = append(d.Steps, forecastStepData{runStepData: row})
	}
	return d
}

// describeGroupStart adds the dry run of a group to the form that starts it.
func describeGroupStart(form *formData, f plan.GroupForecast) {
	if !f.Starts() {
		form.Problem, form.Warn = "The runs can't start because of the obstacles below.", f.Obstacles()
		return
	}
	form.Digest = words.Join(words.Each(f.Moving(), plan.Forecast.Name), ", ")
	form.Effect = fmt.Sprintf("%s The next page asks for the confirmation of %s.", f.Verdict(), form.Digest)
	form.Warn = slices.Concat(f.Obstacles(), f.Consequences())
}
