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
	paramPlan = "plan" // a plan or a group, to start
	paramRun  = "run"  // a run or the run of a group, to change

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
			return s.runStep(g)
		}
	}
	for _, r := range s.plans.Runs {
		if p.Cause == runCause(r) && !r.State.Final() {
			return s.runStep(plan.GroupOf(r))
		}
	}
	if run == nil {
		d := s.nextStep(p.Next(), p.Command)
		d.Node = string(p.Node)
		return d
	}
	for _, r := range s.plans.Runs {
		if !r.State.Final() && r.Plan == run.Plan && string(r.Kind) == run.Kind {
			return s.runStep(plan.GroupOf(r)) // a second run would replace this run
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
	r.Body = http.MaxBytesReader(w, r.Body, api.MaxRunCommand)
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
		d.send(w, r, http.StatusOK, "running", struct{ Assets, Title string }{assetsVersion, d.describeProgress(r.Context(), r.PostForm)})
	}
}

// describeProgress returns the state of the runs of a form that was accepted.
func (d *Dashboard) describeProgress(ctx context.Context, f url.Values) string {
	g, err := d.run(ctx, cmp.Or(f.Get(paramRun), f.Get(paramPlan)))
	switch {
	case f.Get(paramAction) == "abort":
		return "The run is being aborted"
	case err != nil:
	case g.LeastApproved().MissingApprovals() > 0:
		return g.LeastApproved().ApprovalText()
	case g.Single() == nil && len(g.Checking())+len(g.Questions()) > 0:
		return "The overview shows the runs, and asks for any confirmation that they need"
	}
	return "The run is in progress"
}

// confirmRun answers the questions that the operator has seen.
func (d *Dashboard) confirmRun(ctx context.Context, caller api.Caller, f url.Values) error {
	c := plan.GroupCommand{Action: "confirm", Reason: reasonOf(f)}
	if json.Unmarshal([]byte(f.Get(paramEffect)), &c.Questions) != nil || len(c.Questions) == 0 {
		return api.ErrInvalid.Errorf("the form has no question")
	}
	if len(f[paramConfirm]) < len(confirmations(c.Questions)) {
		return errNotConfirmed
	}
	return d.sendCommand(ctx, caller, f.Get(paramRun), c)
}

// sendCommand gives a command to a run, or to the runs of a group.
func (d *Dashboard) sendCommand(ctx context.Context, caller api.Caller, id string, c plan.GroupCommand) error {
	g, err := d.run(ctx, id)
	if err = cmp.Or(err, checkReason(c.Reason, false)); err == nil {
		_, err = api.CommandRuns(ctx, d.backend, caller, g, c)
	}
	return err
}

// startRun starts a run or a group. It returns the parameters of the form that confirms it, or nil if it needs none.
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
	g, err := d.backend.StartPlan(ctx, q)
	if err != nil || !d.asks(ctx, g.ID) {
		return nil, err
	}
	return url.Values{paramRun: {g.ID}}, nil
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

// asks waits until new runs have passed their first step or need a confirmation, and reports whether they do.
func (d *Dashboard) asks(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	checks := func(r *plan.Run) bool {
		return len(r.Steps) <= 1 && (r.State == plan.Running || r.State == plan.Requested)
	}
	for {
		g, err := d.run(ctx, id)
		if len(g.Questions()) > 0 && len(g.Checking()) == 0 {
			return true
		}
		if err != nil || g.Count(checks) == 0 || !supervise.Sleep(ctx, 100*time.Millisecond) {
			return false
		}
	}
}

// run returns a run, or the runs of a group.
func (d *Dashboard) run(ctx context.Context, id string) (plan.GroupRun, error) {
	all, err := d.backend.Plans(ctx)
	if err != nil {
		return plan.GroupRun{}, err
	}
	all.Drills = nil // the forms describe the effects on production
	return all.Run(id)
}

// sendRunForm sends a form about a run. rejected is the reason why the node did not accept it; nil before the first attempt.
func (d *Dashboard) sendRunForm(w http.ResponseWriter, r *http.Request, caller api.Caller, f url.Values, rejected error) {
	var form formData
	err := caller.Authorize(api.Approve, "runs of plans")
	switch {
	case err != nil:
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
	// The name comes from the URL, so it must not reach a command unchecked.
	isPlan := slices.ContainsFunc(s.plans.Plans, func(p plan.Overview) bool { return p.Name == q.Plan })
	if !isPlan && len(s.plans.Members(q.Plan)) == 0 {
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

// completeRunForm adds the dry run to the form that starts a run or a group. dryRun is the command that repeats it.
func (d *Dashboard) completeRunForm(ctx context.Context, s *state, form formData, q plan.Request, dryRun string) formData {
	g, ignored, err := d.forecast(ctx, q)
	switch {
	case err != nil:
		form.reject(err)
	case g.Single() != nil:
		s.describeStart(&form, *g.Single())
	default:
		describeGroupStart(&form, g)
	}
	if form.Digest == "" { // nothing can start
		form.Remedy = cmp.Or(form.Remedy, dryRun)
	}
	movesApplication := q.Planned() && q.Database == "" && q.Dataset == "" // the fence of a pair ends its sessions
	if movesApplication && form.Digest != "" {
		form.Warn = append(form.Warn, openConnections)
	}
	if ignored {
		form.Confirm = append(slices.Clone(form.Confirm), ignoreDataLoss)
		form.Command += " --break-glass data-loss"
	}
	return form
}

// describeStart adds the dry run of a single run to the form that starts it.
func (s *state) describeStart(form *formData, f plan.Forecast) {
	if len(f.Obstacles) > 0 {
		form.Problem, form.Warn = "The run can't start because of the obstacles below.", words.Each(f.Obstacles, words.Message.String)
		return
	}
	s.describeEffect(form, f.Preview, false)
	form.Digest = api.EffectDigest(f.Preview)
	if f.Dataset != "" {
		form.Digest += " " + f.Method // it names the time and the replaced data
		form.Effect = "The restore asks for a last confirmation. All times are UTC. " + form.Effect
	} else {
		form.Effect = fmt.Sprintf("Moves the services and their data from %s to %s. %s", words.And(f.From), f.To, form.Effect)
	}
	form.Warn = append(form.Warn, notes(f)...)
	form.Effect = words.Clauses(" ", append([]string{form.Effect}, f.Verdict()...)...)
	if !f.Planned() {
		form.Confirm = f.Preview.Confirm
	}
}

// ignoreDataLoss is the statement that stands for --break-glass data-loss.
const ignoreDataLoss = "The data loss is unknown or larger than usual. I override the safety rule data-loss."

// forecast returns the dry run of a request. If only the rule data-loss rejects an unplanned run, it
// returns the dry run without that rule, and reports this.
func (d *Dashboard) forecast(ctx context.Context, q plan.Request) (g plan.GroupForecast, ignored bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 50*time.Second) // a store can hang, and the server ends a response after a minute
	defer cancel()
	if g, err = d.backend.DryRunPlan(ctx, q); err != nil || len(g.Obstacles()) == 0 || q.Planned() {
		return g, false, err
	}
	q.DataLoss = true
	if without, err := d.backend.DryRunPlan(ctx, q); err == nil && len(without.Moving()) > len(g.Moving()) {
		return without, true, nil
	}
	return g, false, nil
}

// questionForm returns the form that answers the question of a run, or those of a group.
func (d *Dashboard) questionForm(ctx context.Context, id string) (formData, error) {
	g, err := d.run(ctx, id)
	if err != nil {
		return formData{}, err
	}
	asked := g.Questions()
	if len(asked) == 0 {
		return formData{}, api.ErrConflict.Errorf("run %s waits for no confirmation", g.ID)
	}
	questions, err := json.Marshal(asked)
	effect := cmp.Or(words.Clauses(" ", g.Prompt()...), "The run has started and waits for this confirmation.")
	return formData{
		Assets: assetsVersion, Action: "/run", Title: "Confirm " + g.ID, Reason: g.Reason, Danger: true, Waits: true,
		Fields: []fieldData{{paramRun, g.ID}}, Digest: string(questions), Command: "pharos plan resume " + g.ID,
		Effect: effect, Warn: g.Consequences(), Intro: intro(asked.Statements()), Confirm: confirmations(asked),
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
func confirmations(asked plan.Questions) (list []string) {
	if slices.ContainsFunc(asked, func(q plan.PlanQuestion) bool { return len(q.Question.Consequences()) > 0 }) {
		list = []string{"I accept these consequences."}
	}
	return append(list, words.Each(asked.Statements(), plan.Statement.String)...)
}

// commandForm returns the form that resumes or aborts a run or a group, or skips a step.
func (d *Dashboard) commandForm(ctx context.Context, f url.Values) (formData, error) {
	g, err := d.run(ctx, f.Get(paramRun))
	if err != nil {
		return formData{}, err
	}
	action := f.Get(paramAction)
	form := formData{
		Assets: assetsVersion, Action: "/run", Title: words.Capital(action) + " " + g.ID, Reason: reasonOf(f), ReasonOptional: true,
		Fields: []fieldData{{paramRun, g.ID}, {paramAction, action}}, Command: "pharos plan " + action + " " + g.ID, Danger: action != "resume",
	}
	switch {
	case !slices.Contains([]string{"resume", "skip", "abort"}, action):
		return form, api.ErrInvalid.Errorf("found the action %q, expected resume, skip or abort", action)
	case g.Single() != nil:
		describeCommand(&form, g.Single(), action)
	case action != "abort":
		return form, api.ErrInvalid.Errorf("found the action %q for a group, expected abort", action)
	default:
		form.Effect = "Undoes the runs whose promotion has not started. The others continue."
	}
	// The node decides about resume: it also continues a run that is not paused, if its owner is lost.
	if err := g.Permits(action); err != nil && (action != "resume" || g.State.Final()) {
		form.Effect, form.Problem = "", words.Sentence(err.Error())
	}
	form.Digest = form.Effect
	return form, nil
}

// describeCommand adds the effect of an action on a single run to its form.
func describeCommand(form *formData, run *plan.Run, action string) {
	switch {
	case action == "resume":
		form.Effect = fmt.Sprintf("Checks the condition of step %s again, and continues. A loss of data needs its own confirmation.", run.Step)
	case action == "skip":
		form.Title = fmt.Sprintf("Skip step %s of %s", run.Step, run.ID)
		form.Effect = fmt.Sprintf("Continues although the condition of step %s is not met.", run.Step)
		if len(run.Awaits) > 0 {
			form.Title = "End the wait of " + run.ID
			form.Effect = fmt.Sprintf("Continues step %s without waiting for %s.", run.Step, plan.NamePlans(run.Awaits))
		}
		form.Command = "pharos plan resume " + run.ID + " --skip"
		form.Confirm = []string{fmt.Sprintf("I accept that the services may not work at %s.", run.To)}
	case run.AbortCaution() != nil:
		form.Effect = words.Clauses(" ", run.AbortCaution()...)
		form.Confirm = []string{fmt.Sprintf("I accept that data without a copy is lost if %s fails.", run.To)}
	default:
		form.Effect = fmt.Sprintf("Undoes all steps. The services and their data stay at %s.", words.And(run.From))
	}
	if run.Problem != "" {
		form.Warn = []string{run.Problem}
	}
}

// commandRun gives a run a command, if that still has the effect that the operator has seen.
func (d *Dashboard) commandRun(ctx context.Context, caller api.Caller, f url.Values) error {
	form, err := d.commandForm(ctx, f)
	if err != nil {
		return err
	}
	if form.Digest == "" || form.Digest != f.Get(paramEffect) {
		return api.ErrConflict.Errorf("the run has continued, so the command has another effect; nothing was changed")
	}
	if !slices.Equal(f[paramConfirm], form.Confirm) {
		return errNotConfirmed
	}
	return d.sendCommand(ctx, caller, f.Get(paramRun), plan.GroupCommand{Action: f.Get(paramAction), Reason: form.Reason})
}
