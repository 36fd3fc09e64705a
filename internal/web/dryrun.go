package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy/words"
)

// dryRunData is the dialog with the dry run of a plan.
type dryRunData struct {
	Assets, Title, Result, Command string

	Kinds []optionData // their values are addresses
	Steps []forecastStepData
	Group bool // Steps has a row for each plan of a group
	Warn  []string
}

type forecastStepData struct {
	runStepData
	Now string // why the condition is not met, and the change that meets it
}

var runKinds = []plan.Kind{plan.Switchover, plan.Failover, plan.Failback}

func dryRunURL(name string, kind plan.Kind) string {
	return "/dry-run?" + url.Values{paramPlan: {name}, paramKind: {string(kind)}}.Encode()
}

// showDryRun sends the state of each condition of a run.
func (d *Dashboard) showDryRun(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	q := plan.Request{Plan: r.FormValue(paramPlan), Kind: plan.Kind(r.FormValue(paramKind)), Author: caller.Author}
	err := caller.Authorize(api.Operate, "dry runs of plans")
	if err == nil && r.Form.Has(paramDataset) {
		q, err = restoreRequest(r.Form, caller)
	}
	if err == nil && !slices.Contains(runKinds, q.Kind) {
		err = api.ErrInvalid.Errorf("found the kind %q, expected %s", q.Kind, words.Or(runKinds))
	}
	var data dryRunData
	if err == nil {
		data, err = d.dryRunOf(r.Context(), q)
	}
	if err != nil {
		d.showError(w, r, err)
		return
	}
	d.send(w, r, http.StatusOK, "dry-run", data)
}

func (d *Dashboard) dryRunOf(ctx context.Context, q plan.Request) (dryRunData, error) {
	g, err := d.backend.DryRunPlan(ctx, q)
	if f := g.Single(); f != nil {
		return describeForecast(*f), err
	}
	return describeGroupForecast(g), err
}

func kindOptions(q plan.Request) []optionData {
	return words.Each(runKinds, func(kind plan.Kind) optionData {
		return optionData{dryRunURL(q.Plan, kind), string(kind), kind == q.Kind}
	})
}

func describeForecast(f plan.Forecast) dryRunData {
	d := dryRunData{Assets: assetsVersion, Title: "Dry run of " + f.Plan, Kinds: kindOptions(f.Request), Command: runOf(f.Request).Command()}
	subject := fmt.Sprintf("A %s from %s to %s", f.Verb(), words.And(f.From), f.To)
	if f.Dataset != "" {
		d.Title, d.Kinds, d.Command, subject = "Dry run: restore "+f.Dataset, nil, "", "The restore"
	}
	d.Result = subject + " can start."
	if n := len(f.Obstacles); n > 0 {
		d.Result, d.Command = fmt.Sprintf("%s can't start: it has %s.", subject, words.Count(n, "obstacle")), ""
	}
	d.Result = words.Clauses(" ", append([]string{d.Result}, f.Verdict()...)...) + " All times are UTC."
	d.Warn = append(words.Each(f.Obstacles, words.Message.String), notes(f)...)
	for _, s := range f.Steps {
		step := forecastStepData{Mark: "ok", Step: string(s.Step), Result: "met", Text: s.Text}
		if len(s.Now.Obstacles) > 0 {
			step.Mark, step.Result = "critical", "has obstacles"
		} else if !s.Now.Met {
			step.Mark, step.Result, step.Now = "idle", "not met yet", fmt.Sprintf("Now: %s. Action: %s.", s.Now.Text, cmp.Or(s.Now.Change, "wait"))
		}
		d.Steps = append(d.Steps, step)
	}
	return d
}

// notes returns the facts, warnings and questions of a dry run, one in each line.
func notes(f plan.Forecast) []string {
	n := f.Notes()
	lines := append(n.Facts, plan.Question{Warnings: n.Warnings}.Lines()...)
	for _, q := range n.Questions {
		lines = append(lines, q.Lines()...)
	}
	return words.Unique(lines)
}
