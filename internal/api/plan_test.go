package api

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
)

func (b *recorded) Plans(context.Context) (Plans, error) {
	return Plans{Plans: []plan.Overview{{Name: "to-remote"}}}, b.note("plans")
}

func (b *recorded) DryRunPlan(ctx context.Context, r plan.Request) (plan.Forecast, error) {
	if end, _ := ctx.Deadline(); time.Until(end) <= opTimeout {
		return plan.Forecast{}, context.DeadlineExceeded // as with a long log
	}
	return plan.Forecast{To: "remote"}, b.note("dry run of %s %s", r.Kind, r.Plan)
}

func (b *recorded) StartPlan(_ context.Context, r plan.Request) (plan.Run, error) {
	return plan.Run{ID: r.Plan + "-1"}, b.note("%s %s by %s: %s", r.Kind, r.Plan, r.Author, r.Reason)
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
	if f, err := c.DryRunPlan(deadline(t), request); err != nil || f.To != "remote" || b.last() != "dry run of switchover to-remote" {
		t.Errorf("%+v, %v, %q", f, err, b.last())
	}
	if r, err := c.StartPlan(deadline(t), request); err != nil || r.ID != "to-remote-1" || b.last() != "switchover to-remote by "+ownName()+": CHG-1" {
		t.Errorf("%+v, %v, %q", r, err, b.last())
	}
	if err := c.CommandPlan(deadline(t), plan.Command{Run: "to-remote-1", Action: "abort"}); err != nil || b.last() != "abort to-remote-1 by "+ownName() {
		t.Errorf("%v, %q", err, b.last())
	}
}

func (b *recorded) DryRunGroup(_ context.Context, r plan.Request) (plan.GroupForecast, error) {
	return plan.GroupForecast{}, b.note("dry run of group %s", r.Plan)
}

func (b *recorded) StartGroup(_ context.Context, r plan.Request) (plan.GroupRun, error) {
	return plan.GroupRun{}, b.note("%s of group %s by %s", r.Kind, r.Plan, r.Author)
}
