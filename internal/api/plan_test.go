package api

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
)

func (b *recorded) Plans(context.Context) (Plans, error) {
	return Plans{Plans: []plan.Overview{{Name: "to-remote"}}, Runs: []plan.Run{{ID: "to-remote-1", State: plan.Running}}}, b.note("plans")
}

func (b *recorded) DryRunPlan(ctx context.Context, r plan.Request) (plan.GroupForecast, error) {
	if end, _ := ctx.Deadline(); time.Until(end) <= opTimeout {
		return plan.GroupForecast{}, context.DeadlineExceeded // as with a long log
	}
	return plan.GroupForecast{Plans: []plan.Forecast{{To: "remote"}}}, b.note("dry run of %s %s", r.Kind, r.Plan)
}

func (b *recorded) StartPlan(_ context.Context, r plan.Request) (plan.GroupRun, error) {
	return plan.GroupOf(plan.Run{ID: r.Plan + "-1"}), b.note("%s %s by %s: %s", r.Kind, r.Plan, r.Author, r.Reason)
}

func (b *recorded) CommandPlan(_ context.Context, c plan.Command) error {
	return b.note("%s %s by %s", c.Action, c.Run, c.Author)
}

func (b *recorded) RunEvidence(_ context.Context, run string) (RunEvidence, error) {
	return RunEvidence{}, b.note("evidence of %s", run)
}

func TestPlans(t *testing.T) {
	b := &recorded{}
	c := NewSocketClient(serve(t, Config{}, b).cfg.Socket)
	defer c.Close()
	if all, err := c.Plans(deadline(t)); err != nil || len(all.Plans) != 1 || all.Plans[0].Name != "to-remote" {
		t.Errorf("%+v, %v", all, err)
	}
	request := plan.Request{Plan: "to-remote", Kind: plan.Switchover, Reason: "CHG-1"}
	if f, err := c.DryRunPlan(deadline(t), request); err != nil || f.Single().To != "remote" || b.last() != "dry run of switchover to-remote" {
		t.Errorf("%+v, %v, %q", f, err, b.last())
	}
	if r, err := c.StartPlan(deadline(t), request); err != nil || r.ID != "to-remote-1" || b.last() != "switchover to-remote by "+ownName()+": CHG-1" {
		t.Errorf("%+v, %v, %q", r, err, b.last())
	}
	if g, err := c.Run(deadline(t), "to-remote-1"); err != nil || g.Single() == nil || g.State != plan.Running {
		t.Errorf("found %+v, %v, expected a group of one", g, err)
	}
	runs, err := c.CommandRuns(deadline(t), "to-remote-1", plan.GroupCommand{Action: "abort"})
	if err != nil || len(runs) != 1 || b.last() != "abort to-remote-1 by "+ownName() {
		t.Errorf("%q, %v, %q", runs, err, b.last())
	}
	if _, err := c.CommandRuns(deadline(t), "to-remote-2", plan.GroupCommand{Action: "abort"}); err == nil || !strings.Contains(err.Error(), "there is no run to-remote-2") {
		t.Errorf("found %v for an unknown run", err)
	}
}
