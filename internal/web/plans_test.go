package web

import (
	"context"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func switchover(state plan.State, step plan.Step) plan.Run {
	r := plan.Run{
		ID: "to-b-1", Plan: "to-b", Kind: plan.Switchover, To: "city-b", Databases: []string{"shopdb"},
		State: state, Step: step, Sequence: []plan.Step{plan.StepStart, plan.StepFence, plan.StepPromote, plan.StepProtect}, Steps: []plan.StepRecord{{Step: step}},
	}
	if step == plan.StepPromote || step == plan.StepProtect {
		r.Promoting = noon
	}
	return r
}

func TestRunOffersOnlyPossibleCommands(t *testing.T) {
	abandoned := []summary.Problem{{Effects: []summary.Effect{{Code: policy.AlarmRunAbandoned, Cause: "plan/run/to-b-1"}}}}
	for _, c := range []struct {
		run      plan.Run
		problems []summary.Problem
		want     string
	}{
		{switchover(plan.Running, plan.StepStart), nil, "Abort…"},
		{switchover(plan.Paused, plan.StepStart), nil, "Resume…Skip…Abort…"},
		{switchover(plan.Running, plan.StepFence), abandoned, "Resume…Abort…"},
		{switchover(plan.Paused, plan.StepPromote), nil, "Resume…"},
		{switchover(plan.RollingBack, plan.StepFence), nil, ""},
	} {
		s := &state{role: api.Approve, plans: api.Plans{Runs: []plan.Run{c.run}}}
		s.Summary.Problems = c.problems
		d := s.runs().([]runData)[0]
		if got := strings.Join(words.Each(append([]stepData{d.Next}, d.Actions...), func(a stepData) string { return a.Label }), ""); got != c.want || len(d.Steps) != 4 {
			t.Errorf("%s in %s: %d steps and the buttons %q, want 4 and %q", c.run.State, c.run.Step, len(d.Steps), got, c.want)
		}
		s.role = api.Operate
		if d := s.runs().([]runData)[0]; d.Next.URL != "" || d.Actions != nil {
			t.Errorf("the role operate has buttons: %+v", d)
		}
	}
}

func TestRunSaysWhenWritesAreBlocked(t *testing.T) {
	b := node(nil)
	b.plans.Runs = []plan.Run{switchover(plan.Running, plan.StepFence)}
	wantInElement(t, b, "runs", "Writes will be blocked from step fence")
	b.plans.Runs[0].Blocked = noon.Add(-12 * time.Second)
	b.status.Summary.Databases = []policy.DatabaseStatus{{Run: "to-b-1", Fenced: true}}
	wantInElement(t, b, "runs", "Writes are blocked since 11:59:48 UTC, for 12s.")
	b.plans.Runs[0].Steps, b.status.Summary.Databases = []plan.StepRecord{{Step: plan.StepPromote, Result: "ok", Ended: noon.Add(-9 * time.Second)}}, nil
	wantInElement(t, b, "runs", "Writes were blocked for 3.0s.")
	services := b.status.Summary.Services
	b.status.Summary.Services = []summary.Service{{Service: "shop", BlockedBy: "to-b-1"}} // its clients are still at the source
	wantInElement(t, b, "runs", "Writes are blocked since 11:59:48 UTC, for 12s.")
	b.status.Summary.Services = services

	for _, step := range []plan.Step{plan.StepCheck, plan.StepProtect} { // a lost source accepts no writes anyway
		failover := switchover(plan.Running, step)
		failover.Kind = plan.Failover
		if text, _ := new(state).writes(failover); text != "" {
			t.Errorf("a failover in step %s says %q", step, text)
		}
	}
}

// commanded is a node that records the commands for runs.
type commanded struct {
	*fixed
	given []plan.Command
}

func (b *commanded) CommandPlan(_ context.Context, c plan.Command) error {
	b.given = append(b.given, c)
	return nil
}

// An abort undoes a run before its promotion, and gives up its copies after it. The form must not turn one into the other.
func TestCommandHasTheEffectOfItsForm(t *testing.T) {
	for _, c := range []struct {
		action    string
		seen, now plan.Step
		confirmed bool
		want      bool
	}{
		{"abort", plan.StepStart, plan.StepFence, false, true},
		{"abort", plan.StepFence, plan.StepPromote, true, false},
		{"abort", plan.StepFence, plan.StepProtect, true, false},
		{"abort", plan.StepProtect, plan.StepProtect, false, false},
		{"abort", plan.StepProtect, plan.StepProtect, true, true},
		{"skip", plan.StepStart, plan.StepStart, false, false},
		{"skip", plan.StepStart, plan.StepVerify, true, false},
		{"skip", plan.StepStart, plan.StepStart, true, true},
		{"resume", plan.StepFence, plan.StepFence, false, true},
		{"confirm", plan.StepFence, plan.StepFence, true, false},
	} {
		b := &commanded{fixed: node(nil)}
		d, f := New(b, slog.New(slog.DiscardHandler), nil, nil), url.Values{paramRun: {"to-b-1"}, paramAction: {c.action}}
		b.plans.Runs = []plan.Run{switchover(plan.Paused, c.seen)}
		form, _ := d.commandForm(t.Context(), f)
		f.Set(paramEffect, form.Digest)
		if c.confirmed {
			f[paramConfirm] = form.Confirm
		}
		b.plans.Runs = []plan.Run{switchover(plan.Paused, c.now)}
		err := d.commandRun(t.Context(), api.Caller{Author: "ann"}, f)
		if given := len(b.given) == 1 && b.given[0].Author == "ann" && b.given[0].Action == c.action; given != c.want || (err == nil) != c.want {
			t.Errorf("%+v: commands %+v, error %v", c, b.given, err)
		}
	}
}

func TestPlanShowsItsGoals(t *testing.T) {
	b := withData()
	b.plans.Plans = []plan.Overview{{Name: "to-b", From: []policy.SiteID{"city-a"}, To: "city-b", Databases: []string{"shopdb"}, Datasets: []string{"photos"}, RTO: time.Minute}}
	wantInElement(t, b, "plans", "not measured", "goal 1m", "of shopdb in", `width="20"`, "of photos in", `width="10"`, "/dry-run?kind=switchover&amp;plan=to-b")
	run := switchover(plan.Done, plan.StepProtect)
	run.Blocked, run.Moved = noon.Add(-45*time.Second), noon
	b.plans.Runs, b.status.Summary.Sites[0].State = []plan.Run{run}, summary.Unreachable
	wantInElement(t, b, "plans", "45.0s", `width="75"`, "kind=failover")
}

func TestPlanShowsItsLastDrill(t *testing.T) {
	b := node(nil)
	b.plans.Plans, b.plans.Schedules = []plan.Overview{{Name: "p", RTO: time.Hour}}, []api.DrillStatus{{Plan: "p"}}
	wantInElement(t, b, "plans", "none yet")
	last := &plan.DrillRecord{Result: plan.Done, Decided: noon.Add(-2 * time.Hour), Recovery: time.Minute}
	b.plans.Drills = []plan.Run{{ID: "p-1", Plan: "p", Drill: last}}
	wantInElement(t, b, "plans", "passed 2h ago")
	last.Result = plan.DrillFailed
	wantInElement(t, b, "plans", "failed")
}
