package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Parameters of the forms about runs of recovery plans. The others are the same as for orders.
const (
	paramPlan = "plan" // to start
	paramRun  = "run"  // to change

	paramDataset, paramAt = "dataset", "at" // instead of a plan, for a restore in place: a time, or "latest"

	paramUnplanned = "unplanned" // of a failback whose source is lost

	paramAction = "action" // resume, skip or abort; without it, the form answers the question of the run
)

// questionTimeout is the time in which a new run usually asks for its first confirmation.
const questionTimeout = 5 * time.Second

// runURL returns the address of a form about runs, or "" if the role does not permit them.
func (s *state) runURL(q url.Values) string {
	if s.role < api.Approve {
		return ""
	}
	return "/run?" + q.Encode()
}

// problemStep returns the next step of a problem.
func (s *state) problemStep(p summary.Problem) stepData {
	run := p.Run()
	for _, g := range s.openGroups() {
		if p.Cause == runCause(plan.Run{ID: g.ID}) || run != nil && run.Plan == g.Plan && run.Kind == string(g.Kind) {
			return s.groupStep(g)
		}
	}
	for _, r := range s.plans.Runs {
		if p.Cause == runCause(r) && !r.State.Final() {
			return s.runStep(r)
		}
	}
	if run == nil {
		d := s.nextStep(p.Next(), p.Command)
		d.Node = string(p.Node)
		return d
	}
	for _, r := range s.plans.Runs {
		if !r.State.Final() && r.Plan == run.Plan && string(r.Kind) == run.Kind {
			return s.runStep(r) // a second run would replace this run
		}
	}
	q := url.Values{paramPlan: {run.Plan}, paramKind: {run.Kind}}
	if run.Unplanned {
		q.Set(paramUnplanned, "yes")
	}
	d := stepData{Command: p.Command, URL: s.runURL(q)}
	if d.URL != "" {
		d.Label = s.runTitle(plan.Kind(run.Kind), run.Plan) + "…"
	}
	return d
}

func (s *state) runTitle(kind plan.Kind, name string) string {
	object := " with plan "
	if len(s.plans.Members(name)) > 0 {
		object = " with group "
	}
	return map[plan.Kind]string{plan.Failover: "Fail over", plan.Failback: "Fail back"}[kind] + object + name
}

// showRun sends the form that starts or changes a run.
func (d *Dashboard) showRun(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	d.sendRunForm(w, r, caller, r.URL.Query(), nil)
}

// changeRun starts a run, confirms its question, or gives it a command.
func (d *Dashboard) changeRun(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	r.Body = http.MaxBytesReader(w, r.Body, api.MaxGroupCommand)
	err := caller.Authorize(api.Approve, "runs of plans")
	if err == nil {
		err = r.ParseForm()
	}
	if err != nil {
		d.showError(w, r, err)
		return
	}
	var asks url.Values
	switch {
	case r.PostForm.Has(paramGroupRun):
		err = d.changeGroup(r.Context(), caller, r.PostForm)
	case r.PostForm.Has(paramAction):
		err = d.commandRun(r.Context(), caller, r.PostForm)
	case r.PostForm.Has(paramRun):
		err = d.confirmRun(r.Context(), caller, r.PostForm)
	default:
		asks, err = d.startRun(r.Context(), caller, r.PostForm)
	}
	switch {
	case err != nil:
		d.sendRunForm(w, r, caller, r.PostForm, err)
	case asks != nil:
		d.sendRunForm(w, r, caller, asks, nil)
	default:
		title := "The run is in progress"
		if r.PostForm.Get(paramAction) == "abort" {
			title = "The run is being aborted"
		} else if run, err := d.run(r.Context(), r.PostForm.Get(paramRun)); err == nil && run.MissingApprovals() > 0 {
			title = run.ApprovalText()
		} else if g, err := api.FindGroupRun(r.Context(), d.backend, cmp.Or(r.PostForm.Get(paramGroupRun), r.PostForm.Get(paramPlan))); err == nil && len(g.Checking())+len(g.Questions()) > 0 {
			least := g.LeastApproved()
			title = cmp.Or(least.ApprovalText(), "The overview shows the runs, and asks for any confirmation that they need")
		}
		d.send(w, r, http.StatusOK, "running", struct{ Assets, Title string }{assetsVersion, title})
	}
}

// confirmRun answers the question that the operator has seen.
func (d *Dashboard) confirmRun(ctx context.Context, caller api.Caller, f url.Values) error {
	c := plan.Command{Run: f.Get(paramRun), Action: "confirm", Author: caller.Author, User: caller.User, Reason: reasonOf(f)}
	if err := json.Unmarshal([]byte(f.Get(paramEffect)), &c.Question); err != nil || c.Question == nil {
		return api.ErrInvalid.Errorf("the form has no question")
	}
	if len(f[paramConfirm]) < len(confirmations(*c.Question)) {
		return errNotConfirmed
	}
	return d.backend.CommandPlan(ctx, c)
}

// startRun starts a run. It returns the parameters of the form that confirms it, or nil if it needs none.
func (d *Dashboard) startRun(ctx context.Context, caller api.Caller, f url.Values) (asks url.Values, err error) {
	q, err := runRequest(f, caller)
	if err := cmp.Or(err, checkReason(q.Reason, true)); err != nil {
		return nil, err
	}
	form, err := d.startForm(ctx, caller, q)
	if err != nil {
		return nil, err
	}
	if form.Digest == "" || form.Digest != f.Get(paramEffect) {
		return nil, api.ErrConflict.Errorf("the effect of the run has changed since its dry run; nothing was changed")
	}
	if !slices.Equal(f[paramConfirm], form.Confirm) {
		return nil, errNotConfirmed
	}
	q.DataLoss = slices.Contains(form.Confirm, ignoreDataLoss)
	if d.isGroup(ctx, q.Plan) {
		return d.startGroup(ctx, q)
	}
	run, err := d.backend.StartPlan(ctx, q)
	if err != nil || !d.asks(ctx, run.ID) {
		return nil, err
	}
	return url.Values{paramRun: {run.ID}}, nil
}

// runRequest returns the run of a form. It is a failover unless the form says otherwise.
func runRequest(f url.Values, caller api.Caller) (plan.Request, error) {
	if f.Has(paramDataset) {
		return restoreRequest(f, caller)
	}
	q := plan.Request{Plan: f.Get(paramPlan), Kind: plan.Failover, Author: caller.Author, Reason: reasonOf(f)}
	if f.Get(paramKind) == string(plan.Failback) {
		q.Kind, q.Unplanned = plan.Failback, f.Has(paramUnplanned)
	}
	return q, nil
}

// asks waits until a new run has passed its first step or needs a confirmation, and reports whether it does.
func (d *Dashboard) asks(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	for {
		if run, err := d.run(ctx, id); err != nil || run.Question != nil || len(run.Steps) > 1 || run.State != plan.Running && run.State != plan.Requested {
			return err == nil && run.Question != nil
		}
		if !supervise.Sleep(ctx, 100*time.Millisecond) {
			return false
		}
	}
}

func (d *Dashboard) run(ctx context.Context, id string) (plan.Run, error) {
	all, err := d.backend.Plans(ctx)
	if err != nil {
		return plan.Run{}, err
	}
	i := slices.IndexFunc(all.Runs, func(r plan.Run) bool { return r.ID == id })
	if i < 0 {
		return plan.Run{}, api.ErrNotFound.Errorf("there is no run %s", id)
	}
	return all.Runs[i], nil
}

// sendRunForm sends a form about a run. rejected is the reason why the node did not accept it; nil before the first attempt.
func (d *Dashboard) sendRunForm(w http.ResponseWriter, r *http.Request, caller api.Caller, f url.Values, rejected error) {
	var form formData
	err := caller.Authorize(api.Approve, "runs of plans")
	switch {
	case err != nil:
	case f.Has(paramGroupRun):
		form, err = d.groupForm(r.Context(), f)
	case f.Has(paramAction):
		form, err = d.commandForm(r.Context(), f)
	case f.Has(paramRun):
		form, err = d.questionForm(r.Context(), f.Get(paramRun))
	default:
		var q plan.Request
		if q, err = runRequest(f, caller); err == nil {
			form, err = d.startForm(r.Context(), caller, q)
		}
	}
	if err != nil {
		d.showError(w, r, err)
		return
	}
	d.sendDialog(w, r, f, form, rejected)
}

func runOf(q plan.Request) summary.Run {
	return summary.Run{Plan: q.Plan, Kind: string(q.Kind), Unplanned: q.Unplanned}
}

// startForm returns the form that starts a run, with its dry run.
func (d *Dashboard) startForm(ctx context.Context, caller api.Caller, q plan.Request) (formData, error) {
	run := runOf(q)
	form := formData{
		Assets: assetsVersion, Action: "/run", Reason: q.Reason, Danger: true,
		Fields:  []fieldData{{paramPlan, q.Plan}, {paramKind, string(q.Kind)}},
		Command: run.Command(),
	}
	if q.Unplanned {
		form.Fields = append(form.Fields, fieldData{paramUnplanned, "yes"})
	}
	q.Reason = "" // an invalid reason must not hide the effect and the field to correct it
	s, err := readState(ctx, d.backend, caller.Role)
	if err != nil {
		return form, err
	}
	if q.Dataset != "" {
		return d.restoreForm(ctx, s, form, q)
	}
	form.Title = s.runTitle(q.Kind, q.Plan)
	if len(s.plans.Members(q.Plan)) > 0 {
		return d.completeGroupForm(ctx, form, q), nil
	}
	if !slices.ContainsFunc(s.plans.Plans, func(p plan.Overview) bool { return p.Name == q.Plan }) { // the name comes from the URL, so it must not reach a command unchecked
		return form, api.ErrNotFound.Errorf("there is no plan %q", q.Plan)
	}
	return d.completeRunForm(ctx, s, form, q, run.DryRunCommand()), nil
}

// restoreRequest returns the restore of a form. A missing time is an error: it must not mean the latest state.
func restoreRequest(f url.Values, caller api.Caller) (plan.Request, error) {
	q := plan.Request{Dataset: f.Get(paramDataset), Kind: plan.Failover, Author: caller.Author, Reason: reasonOf(f)}
	text := strings.TrimSpace(f.Get(paramAt))
	if text == "latest" {
		return q, nil
	}
	at, err := words.ParseTime(text, time.Now())
	if err != nil {
		return q, api.ErrInvalid.Errorf("the time: %v, or latest", err)
	}
	q.At = at.UTC()
	return q, nil
}

// restoreForm returns the form that starts a restore in place, with its dry run.
func (d *Dashboard) restoreForm(ctx context.Context, s *state, form formData, q plan.Request) (formData, error) {
	if len(d.backend.Dataset(q.Dataset).Places) == 0 { // the name comes from the URL, so it must not reach a command unchecked
		return form, api.ErrNotFound.Errorf("there is no dataset %q with a place", q.Dataset)
	}
	at := "latest"
	if !q.At.IsZero() {
		at = backup.FormatTime(q.At) + " UTC"
	}
	form.Title, form.Back, form.Fields = "Restore "+q.Dataset, datasetURL(q.Dataset), []fieldData{{paramDataset, q.Dataset}, {paramAt, at}}
	form.Command = fmt.Sprintf("pharos restore %s --at %q", q.Dataset, at)
	return d.completeRunForm(ctx, s, form, q, form.Command+" --dry-run"), nil
}

// completeRunForm adds the dry run to the form that starts a run. dryRun is the command that repeats it.
func (d *Dashboard) completeRunForm(ctx context.Context, s *state, form formData, q plan.Request, dryRun string) formData {
	forecast, ignored, err := d.forecast(ctx, q)
	if err != nil {
		form.reject(err)
		form.Remedy = cmp.Or(form.Remedy, dryRun)
		return form
	}
	if len(forecast.Obstacles) > 0 {
		form.Problem, form.Warn, form.Remedy = "The run can't start because of the obstacles below.", words.Each(forecast.Obstacles, words.Message.String), dryRun
		return form
	}
	s.describeEffect(&form, forecast.Preview, false)
	form.Digest = api.EffectDigest(forecast.Preview)
	if q.Dataset != "" {
		form.Digest += " " + forecast.Method // it names the time and the replaced data
		form.Effect = "The restore asks for a last confirmation. All times are UTC. " + form.Effect
	} else {
		form.Effect = fmt.Sprintf("Moves the services and their data from %s to %s. %s", words.And(forecast.From), forecast.To, form.Effect)
	}
	form.Warn = append(form.Warn, notes(forecast)...)
	form.Effect = words.Clauses(" ", append([]string{form.Effect}, forecast.Verdict()...)...)
	if !q.Planned() {
		form.Confirm = forecast.Preview.Confirm
	}
	if ignored {
		form.Confirm = append(slices.Clone(form.Confirm), ignoreDataLoss)
		form.Command += " --break-glass data-loss"
	}
	return form
}

// ignoreDataLoss is the statement that stands for --break-glass data-loss.
const ignoreDataLoss = "The data loss is unknown or larger than usual. I override the safety rule data-loss."

// forecast returns the dry run of a run. If only the rule data-loss rejects an unplanned run, it
// returns the dry run without that rule, and reports this.
func (d *Dashboard) forecast(ctx context.Context, q plan.Request) (f plan.Forecast, ignored bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 50*time.Second) // a store can hang, and the server ends a response after a minute
	defer cancel()
	if f, err = d.backend.DryRunPlan(ctx, q); err != nil || len(f.Obstacles) == 0 || q.Planned() {
		return f, false, err
	}
	q.DataLoss = true
	if without, err := d.backend.DryRunPlan(ctx, q); err == nil && len(without.Obstacles) == 0 {
		return without, true, nil
	}
	return f, false, nil
}

// questionForm returns the form that answers the question of a run.
func (d *Dashboard) questionForm(ctx context.Context, id string) (formData, error) {
	run, err := d.run(ctx, id)
	if err != nil {
		return formData{}, err
	}
	if run.Question == nil {
		return formData{}, api.ErrConflict.Errorf("run %s waits for no confirmation", id)
	}
	question, err := json.Marshal(run.Question)
	effect := cmp.Or(words.Clauses(" ", run.Prompt()...), "The run has started and waits for this confirmation.")
	return formData{
		Assets: assetsVersion, Action: "/run", Title: "Confirm " + id, Reason: run.Reason, Danger: true, Waits: true,
		Fields: []fieldData{{paramRun, id}}, Digest: string(question), Command: "pharos plan resume " + id,
		Effect: effect, Warn: run.Question.Consequences(), Intro: intro(run.Question.Statements), Confirm: confirmations(*run.Question),
	}, err
}

// intro returns the sentence that precedes statements; "" if there are none.
func intro(statements []plan.Statement) string {
	if len(statements) == 0 {
		return ""
	}
	return plan.StatementsIntro
}

// confirmations returns the statements that an operator must confirm one by one.
func confirmations(q plan.Question) []string {
	statements := words.Each(q.Statements, plan.Statement.String)
	if len(q.Consequences()) == 0 {
		return statements
	}
	return append([]string{"I accept these consequences."}, statements...)
}

// commandForm returns the form that resumes or aborts a run, or skips its step.
func (d *Dashboard) commandForm(ctx context.Context, f url.Values) (formData, error) {
	run, err := d.run(ctx, f.Get(paramRun))
	if err != nil {
		return formData{}, err
	}
	action := f.Get(paramAction)
	form := formData{
		Assets: assetsVersion, Action: "/run", Title: words.Capital(action) + " " + run.ID, Reason: reasonOf(f), ReasonOptional: true,
		Fields: []fieldData{{paramRun, run.ID}, {paramAction, action}}, Command: "pharos plan " + action + " " + run.ID, Danger: action != "resume",
	}
	switch {
	case action == "resume":
		form.Effect = fmt.Sprintf("Checks the condition of step %s again, and continues. A loss of data needs its own confirmation.", run.Step)
	case action == "skip" && len(run.Awaits) > 0:
		form.Title, form.Command = "End the wait of "+run.ID, "pharos plan resume "+run.ID+" --skip"
		form.Effect = fmt.Sprintf("Continues step %s without waiting for %s.", run.Step, plan.NamePlans(run.Awaits))
		form.Confirm = []string{fmt.Sprintf("I accept that the services may not work at %s.", run.To)}
	case action == "skip":
		form.Title, form.Command = fmt.Sprintf("Skip step %s of %s", run.Step, run.ID), "pharos plan resume "+run.ID+" --skip"
		form.Effect = fmt.Sprintf("Continues although the condition of step %s is not met.", run.Step)
		form.Confirm = []string{fmt.Sprintf("I accept that the services may not work at %s.", run.To)}
	case action != "abort":
		return form, api.ErrInvalid.Errorf("found the action %q, expected resume, skip or abort", action)
	case run.AbortCaution() != nil:
		form.Effect = words.Clauses(" ", run.AbortCaution()...)
		form.Confirm = []string{fmt.Sprintf("I accept that data without a copy is lost if %s fails.", run.To)}
	default:
		form.Effect = fmt.Sprintf("Undoes all steps. The services and their data stay at %s.", words.And(run.From))
	}
	if run.Problem != "" {
		form.Warn = []string{run.Problem}
	}
	// The node decides about resume: it also continues a run that is not paused, if its owner is lost.
	if err := run.Permits(plan.Command{Action: action}); err != nil && (action != "resume" || run.State.Final()) {
		form.Effect, form.Problem = "", words.Sentence(err.Error())
	}
	form.Digest = form.Effect
	return form, nil
}

// commandRun gives a run a command, if that still has the effect that the operator has seen.
func (d *Dashboard) commandRun(ctx context.Context, caller api.Caller, f url.Values) error {
	form, err := d.commandForm(ctx, f)
	if err = cmp.Or(err, checkReason(form.Reason, false)); err != nil {
		return err
	}
	if form.Digest == "" || form.Digest != f.Get(paramEffect) {
		return api.ErrConflict.Errorf("the run has continued, so the command has another effect; nothing was changed")
	}
	if !slices.Equal(f[paramConfirm], form.Confirm) {
		return errNotConfirmed
	}
	return d.backend.CommandPlan(ctx, plan.Command{Run: f.Get(paramRun), Action: f.Get(paramAction), Author: caller.Author, Reason: form.Reason})
}
