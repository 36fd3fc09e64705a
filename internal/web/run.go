package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// Parameters of the forms about runs of recovery plans. The others are the same as for orders.
const (
	paramPlan = "plan" // to start
	paramRun  = "run"  // that waits for a confirmation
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
	d := stepData{Command: p.Command, URL: s.runURL(url.Values{paramPlan: {run.Plan}, paramKind: {run.Kind}})}
	if d.URL != "" {
		d.Label = runTitle(plan.Kind(run.Kind), run.Plan) + "…"
	}
	return d
}

func runTitle(kind plan.Kind, name string) string {
	return map[plan.Kind]string{plan.Failover: "Fail over", plan.Failback: "Fail back"}[kind] + " with plan " + name
}

// showRun sends the form that starts a run, or that answers its question.
func (d *Dashboard) showRun(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	d.sendRunForm(w, r, caller, r.URL.Query(), nil)
}

// changeRun starts a run, or confirms its question.
func (d *Dashboard) changeRun(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	err := r.ParseForm()
	if err == nil {
		err = caller.Authorize(api.Approve, "runs of plans")
	}
	if err != nil {
		d.showError(w, r, err)
		return
	}
	asks := ""
	if r.PostForm.Has(paramRun) {
		err = d.confirmRun(r.Context(), caller, r.PostForm)
	} else {
		asks, err = d.startRun(r.Context(), caller, r.PostForm)
	}
	switch {
	case err != nil:
		d.sendRunForm(w, r, caller, r.PostForm, err)
	case asks != "":
		d.sendRunForm(w, r, caller, url.Values{paramRun: {asks}}, nil)
	default:
		d.send(w, r, http.StatusOK, "running", struct{ Assets, Title string }{assetsVersion, "The run is in progress"})
	}
}

// confirmRun answers the question that the operator has seen.
func (d *Dashboard) confirmRun(ctx context.Context, caller api.Caller, f url.Values) error {
	c := plan.Command{Run: f.Get(paramRun), Action: "confirm", Author: caller.Author, Reason: reasonOf(f)}
	if err := json.Unmarshal([]byte(f.Get(paramEffect)), &c.Question); err != nil || c.Question == nil {
		return api.ErrInvalid.Errorf("the form has no question")
	}
	if len(f[paramConfirm]) < len(confirmations(*c.Question)) {
		return errNotConfirmed
	}
	return d.backend.CommandPlan(ctx, c)
}

// startRun starts a run. It returns the ID of the run if that waits for a confirmation, else "".
func (d *Dashboard) startRun(ctx context.Context, caller api.Caller, f url.Values) (asks string, err error) {
	q := runRequest(f, caller)
	if err := checkReason(q.Reason, true); err != nil {
		return "", err
	}
	form, err := d.startForm(ctx, caller, q)
	if err != nil {
		return "", err
	}
	if form.Digest == "" || form.Digest != f.Get(paramEffect) {
		return "", api.ErrConflict.Errorf("the effect of the run has changed since its dry run; nothing was changed")
	}
	if !slices.Equal(f[paramConfirm], form.Confirm) {
		return "", errNotConfirmed
	}
	q.DataLoss = slices.Contains(form.Confirm, ignoreDataLoss)
	run, err := d.backend.StartPlan(ctx, q)
	if err != nil || !d.asks(ctx, run.ID) {
		return "", err
	}
	return run.ID, nil
}

// runRequest returns the run of a form. It is a failover unless the form says otherwise.
func runRequest(f url.Values, caller api.Caller) plan.Request {
	q := plan.Request{Plan: f.Get(paramPlan), Kind: plan.Failover, Author: caller.Author, Reason: reasonOf(f)}
	if f.Get(paramKind) == string(plan.Failback) {
		q.Kind = plan.Failback
	}
	return q
}

// asks waits until a new run has passed its first step or needs a confirmation, and reports whether it does.
func (d *Dashboard) asks(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	for {
		if run, err := d.run(ctx, id); err != nil || run.Question != nil || len(run.Steps) > 1 || run.State != plan.Running {
			return err == nil && run.Question != nil
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(100 * time.Millisecond):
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
	if err == nil && f.Has(paramRun) {
		form, err = d.questionForm(r.Context(), f.Get(paramRun))
	} else if err == nil {
		form, err = d.startForm(r.Context(), caller, runRequest(f, caller))
	}
	if err != nil {
		d.showError(w, r, err)
		return
	}
	d.sendDialog(w, r, f, form, rejected)
}

// startForm returns the form that starts a run, with its dry run.
func (d *Dashboard) startForm(ctx context.Context, caller api.Caller, q plan.Request) (formData, error) {
	run := summary.Run{Plan: q.Plan, Kind: string(q.Kind)}
	form := formData{
		Assets: assetsVersion, Action: "/run", Title: runTitle(q.Kind, q.Plan), Reason: q.Reason, Danger: true,
		Fields:  []fieldData{{paramPlan, q.Plan}, {paramKind, string(q.Kind)}},
		Command: run.Command(),
	}
	q.Reason = "" // an invalid reason must not hide the effect and the field to correct it
	s, err := readState(ctx, d.backend, caller.Role)
	if err != nil {
		return form, err
	}
	if !slices.ContainsFunc(s.plans.Plans, func(p plan.Overview) bool { return p.Name == q.Plan }) { // the name comes from the URL, so it must not reach a command unchecked
		return form, api.ErrNotFound.Errorf("there is no plan %q", q.Plan)
	}
	forecast, ignored, err := d.forecast(ctx, q)
	if err != nil {
		form.reject(err)
		form.Remedy = cmp.Or(form.Remedy, run.DryRunCommand())
		return form, nil
	}
	if len(forecast.Obstacles) > 0 {
		form.Problem, form.Warn, form.Remedy = "The run can't start because of the obstacles below.", forecast.Obstacles, run.DryRunCommand()
		return form, nil
	}
	s.describeEffect(&form, forecast.Preview)
	form.Digest = api.EffectDigest(forecast.Preview)
	form.Effect = fmt.Sprintf("Moves the services and their data from %s to %s. %s", words.And(forecast.From), forecast.To, form.Effect)
	for _, step := range forecast.Steps {
		form.Warn = append(form.Warn, step.Now.Warnings...)
		if step.Now.Question != nil {
			form.Warn = append(form.Warn, step.Now.Question.Consequences()...)
		}
	}
	if q.Kind == plan.Failover {
		form.Confirm = forecast.Preview.Confirm
	}
	if ignored {
		form.Confirm = append(slices.Clone(form.Confirm), ignoreDataLoss)
		form.Command += " --break-glass data-loss"
	}
	return form, nil
}

// ignoreDataLoss is the statement that stands for --break-glass data-loss.
const ignoreDataLoss = "The data loss is unknown or larger than usual. I override the safety rule data-loss."

// forecast returns the dry run of a run. If only the rule data-loss rejects a failover, it returns the dry run
// without that rule, and reports this.
func (d *Dashboard) forecast(ctx context.Context, q plan.Request) (f plan.Forecast, ignored bool, err error) {
	if f, err = d.backend.DryRunPlan(ctx, q); err != nil || len(f.Obstacles) == 0 || q.Kind != plan.Failover {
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
	return formData{
		Assets: assetsVersion, Action: "/run", Title: "Confirm " + id, Reason: run.Reason, Danger: true,
		Fields: []fieldData{{paramRun, id}}, Digest: string(question), Command: "pharos plan resume " + id,
		Effect: "The run has started and waits for this confirmation.", Warn: run.Question.Consequences(), Confirm: confirmations(*run.Question),
	}, err
}

// confirmations returns the statements that an operator must confirm one by one.
func confirmations(q plan.Question) []string {
	statements := words.Each(q.Statements, plan.Statement.String)
	if len(q.Consequences()) == 0 {
		return statements
	}
	return append([]string{"I accept these consequences."}, statements...)
}
