package web

import (
	"cmp"
	"fmt"
	"net/url"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// runData is a run of a disaster-recovery plan that has not ended.
type runData struct {
	Mark, Title, For, By, Reason string

	Problem   string
	Questions []string
	Steps     []runStepData
	Next      stepData
}

type runStepData struct{ Mark, Step, Result, Text string }

// stepMarks are the marks of the results of a step. A step without a result is in progress.
var stepMarks = map[string]string{"ok": "ok", "failed": "critical", "": "idle"}

func needsOperator(r plan.Run) bool { return r.Question != nil || r.State == plan.Paused }

// runStep returns the next step of a run that has not ended.
func (s *state) runStep(r plan.Run) stepData {
	d := stepData{Command: "pharos plan status " + r.ID}
	if needsOperator(r) {
		d.Command = "pharos plan resume " + r.ID
	}
	if r.Question != nil {
		if d.URL = s.runURL(url.Values{paramRun: {r.ID}}); d.URL != "" {
			d.Label = "Confirm…"
		}
	}
	return d
}

// runs returns the runs that have not ended.
func (s *state) runs() any {
	var list []runData
	for _, r := range s.plans.Runs {
		if r.State.Final() {
			continue
		}
		d := runData{
			Mark: "order", Title: fmt.Sprintf("%s of %s to %s: %s", r.Kind, r.Name(), r.To, r.State), For: s.since(r.Started),
			By: r.Author, Reason: r.Reason, Problem: r.Problem, Next: s.runStep(r),
		}
		if r.Question != nil {
			d.Questions = append(r.Question.Consequences(), words.Each(r.Question.Statements, plan.Statement.String)...)
		}
		if needsOperator(r) {
			d.Mark = "warning"
		}
		for _, step := range r.Steps {
			mark, result := cmp.Or(stepMarks[step.Result], "warning"), cmp.Or(step.Result, "in progress")
			d.Steps = append(d.Steps, runStepData{mark, string(step.Step), result, step.Evidence})
		}
		list = append(list, d)
	}
	return list
}

type planData struct {
	Name, Text, Last string
	Level            policy.Severity
	State            string
	Obstacles        []string
}

// recoveryPlans returns the disaster-recovery plans with the result of their last regular check.
func (s *state) recoveryPlans() any {
	var list []planData
	for _, p := range s.plans.Plans {
		d := planData{Name: p.Name, Text: words.Join(p.From, ", ") + " → " + string(p.To), Obstacles: p.Obstacles, Last: "never executed"}
		for _, r := range s.plans.Runs { // the newest run is last
			if r.Plan == p.Name {
				d.Last = fmt.Sprintf("last run: %s, %s, %s", r.Kind, r.State, s.clock(r.Started))
			}
		}
		switch ready, known := p.Ready(s.now()); {
		case p.Outdated != "":
			d.Level, d.State, d.Obstacles = policy.Warning, "needs a new dry run", []string{p.Outdated}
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
	return list
}
