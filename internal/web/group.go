package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// paramGroupRun is the run of a group to confirm, or with paramAction to abort.
const paramGroupRun = "group-run"

// groupStep returns the next step of the run of a group.
func (s *state) groupStep(g plan.GroupRun) stepData {
	if len(g.Questions()) == 0 {
		return stepData{Command: "pharos plan status " + g.ID}
	}
	return stepData{Command: "pharos plan resume " + g.ID, Label: "Confirm…", URL: s.runURL(url.Values{paramGroupRun: {g.ID}})}
}

func (s *state) openGroups() []plan.GroupRun {
	return slices.DeleteFunc(plan.GroupRuns(s.plans.Runs), func(g plan.GroupRun) bool { return g.State.Final() })
}

// groupRun returns the card of the run of a group, with a row for each plan.
func (s *state) groupRun(g plan.GroupRun) runData {
	d := runData{
		ID: g.ID, Mark: "order", Title: fmt.Sprintf("%s of group %s: %s, %s", g.Verb(), g.Plan, g.State, g.Progress()), For: s.since(g.Started),
		By: g.Author, Reason: g.Reason, Next: s.groupStep(g), Group: true,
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
	if asked, least := g.Questions(), g.LeastApproved(); len(asked) > 0 {
		d.Mark, d.Questions = "warning", plan.QuestionLines(g.Consequences(), asked.Statements())
		if text := least.ApprovalText(); text != "" {
			d.Questions = append(d.Questions, text+".")
		}
	}
	if _, err := g.Commands(plan.GroupCommand{Action: "abort"}); err == nil && s.role >= api.Approve {
		d.Actions = []stepData{{URL: s.runURL(url.Values{paramGroupRun: {g.ID}, paramAction: {"abort"}}), Label: "Abort…"}}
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

func (d *Dashboard) isGroup(ctx context.Context, name string) bool {
	all, _ := d.backend.Plans(ctx) // the next call gets the same error
	return len(all.Members(name)) > 0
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

// completeGroupForm adds the dry run of a group to the form that starts it.
func (d *Dashboard) completeGroupForm(ctx context.Context, form formData, q plan.Request) formData {
	remedy := runOf(q).DryRunCommand()
	f, err := d.backend.DryRunGroup(ctx, q)
	if err != nil {
		form.reject(err)
		form.Remedy = cmp.Or(form.Remedy, remedy)
		return form
	}
	q.DataLoss = true
	if len(f.Obstacles()) > 0 && !q.Planned() {
		if without, err := d.backend.DryRunGroup(ctx, q); err == nil && len(without.Moving()) > len(f.Moving()) {
			f, form.Confirm, form.Command = without, []string{ignoreDataLoss}, form.Command+" --break-glass data-loss"
		}
	}
	if !f.Starts() {
		form.Problem, form.Warn, form.Remedy = "The runs can't start because of the obstacles below.", f.Obstacles(), remedy
		return form
	}
	form.Digest = words.Join(words.Each(f.Moving(), plan.Forecast.Name), ", ")
	form.Effect = fmt.Sprintf("%s The next page asks for the confirmation of %s.", f.Verdict(), form.Digest)
	form.Warn = slices.Concat(f.Obstacles(), f.Consequences())
	return form
}

// startGroup starts the runs of a group, and returns the form that confirms them, or nil while it is not complete.
func (d *Dashboard) startGroup(ctx context.Context, q plan.Request) (url.Values, error) {
	g, err := d.backend.StartGroup(ctx, q)
	for end := time.Now().Add(questionTimeout); err == nil && ctx.Err() == nil && time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if now, err := api.FindGroupRun(ctx, d.backend, g.ID); err == nil && len(now.Checking()) == 0 && len(now.Questions()) > 0 {
			return url.Values{paramGroupRun: {g.ID}}, nil
		}
	}
	return nil, err
}

// groupForm returns the form that confirms or aborts the runs of a group.
func (d *Dashboard) groupForm(ctx context.Context, f url.Values) (formData, error) {
	g, err := api.FindGroupRun(ctx, d.backend, f.Get(paramGroupRun))
	if err != nil {
		return formData{}, err
	}
	form := formData{Assets: assetsVersion, Action: "/run", Danger: true, Fields: []fieldData{{paramGroupRun, g.ID}}}
	if f.Has(paramAction) {
		form.Title, form.Command, form.Reason, form.ReasonOptional = "Abort "+g.ID, "pharos plan abort "+g.ID, reasonOf(f), true
		form.Effect = "Undoes the runs whose promotion has not started. The others continue."
		form.Fields, form.Digest = append(form.Fields, fieldData{paramAction, "abort"}), form.Effect
		return form, nil
	}
	asked, least := g.Questions(), g.LeastApproved()
	if len(asked) == 0 {
		return form, api.ErrConflict.Errorf("run %s waits for no confirmation", g.ID)
	}
	questions, err := json.Marshal(asked)
	form.Title, form.Command, form.Reason, form.Digest = "Confirm "+g.ID, "pharos plan resume "+g.ID, g.Reason, string(questions)
	form.Effect, form.Warn = cmp.Or(least.ApprovalText(), "The runs wait for this confirmation")+".", g.Consequences()
	form.Intro, form.Confirm, form.Waits = intro(asked.Statements()), groupConfirmations(asked), true
	return form, err
}

func groupConfirmations(asked plan.Questions) []string {
	return append([]string{"I accept these consequences."}, words.Each(asked.Statements(), plan.Statement.String)...)
}

// changeGroup aborts the runs of a group, or answers the questions that the operator has seen.
func (d *Dashboard) changeGroup(ctx context.Context, caller api.Caller, f url.Values) error {
	c := plan.GroupCommand{Action: "abort", Reason: reasonOf(f)}
	if err := checkReason(c.Reason, false); err != nil {
		return err
	}
	if !f.Has(paramAction) {
		c.Action = "confirm"
		if json.Unmarshal([]byte(f.Get(paramEffect)), &c.Questions) != nil || len(c.Questions) == 0 {
			return api.ErrInvalid.Errorf("the form has no question")
		}
		if len(f[paramConfirm]) < len(groupConfirmations(c.Questions)) {
			return errNotConfirmed
		}
	}
	_, err := api.CommandGroup(ctx, d.backend, caller, f.Get(paramGroupRun), c)
	return err
}
