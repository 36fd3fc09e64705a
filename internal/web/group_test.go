package web

import (
	"context"
	"log/slog"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// grouped is a node with a group of two plans. It records the commands for their runs.
type grouped struct {
	*fixed
	mu       *sync.Mutex // the commands of a group are given at the same time
	commands *[]plan.Command
}

func (grouped) DryRunPlan(_ context.Context, q plan.Request) (plan.GroupForecast, error) {
	g := plan.GroupForecast{Request: q}
	for _, q.Plan = range []string{"login", "shop"} {
		g.Plans = append(g.Plans, plan.Forecast{Request: q, To: "remote", Steps: []plan.ForecastStep{{Step: plan.StepCheck}}})
	}
	return g, nil
}

func (b grouped) StartPlan(_ context.Context, q plan.Request) (plan.GroupRun, error) {
	group := &plan.Membership{Name: q.Plan, ID: "city-1", Plans: []string{"login", "shop"}}
	for _, q.Plan = range group.Plans {
		asked := &plan.Question{Group: group.ID, Statements: []plan.Statement{{Object: q.Plan + "db", Site: "city-a"}}}
		b.plans.Runs = append(b.plans.Runs, plan.Run{
			ID: q.Plan + "-1", Request: q, Group: group, From: []policy.SiteID{"city-a"}, To: "remote", State: plan.Running, Step: plan.StepCheck, Question: asked,
		})
	}
	return plan.GroupRun{ID: group.ID}, nil
}

func (b grouped) CommandPlan(_ context.Context, c plan.Command) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	*b.commands = append(*b.commands, c)
	return nil
}

func TestGroupIsStartedAndConfirmed(t *testing.T) {
	b, ann := grouped{node(nil), new(sync.Mutex), new([]plan.Command)}, api.Caller{Author: "ann", Role: api.Approve}
	b.plans.Plans = []plan.Overview{{Name: "login", Group: "city", To: "remote"}, {Name: "shop", Group: "city", To: "remote"}}
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	form, err := d.startForm(t.Context(), ann, plan.Request{Plan: "city", Kind: plan.Failover})
	if err != nil || form.Title != "Fail over with group city" || !strings.Contains(form.Effect, "would move 2 plans") {
		t.Fatalf("found %+v, %v", form, err)
	}
	next, err := d.startRun(t.Context(), ann, url.Values{paramPlan: {"city"}, "reason": {"INC-9"}, paramEffect: {form.Digest}})
	if err != nil || next.Get(paramRun) != "city-1" {
		t.Fatalf("found %v, %v, expected the question of the group", next, err)
	}
	s, _ := readState(t.Context(), b, api.Approve)
	if cards := s.runs().([]runData); len(cards) != 1 || len(cards[0].Steps) != 2 || cards[0].Next.URL != "/run?run=city-1" {
		t.Errorf("found %+v, expected one card with a row for each plan", cards)
	}
	if list := s.recoveryPlans().([]planData); len(list) != 3 || list[0].Name != "city" || list[0].State != "login: not checked yet" {
		t.Errorf("found %+v, expected the group before its plans", list)
	}
	if form, err = d.questionForm(t.Context(), "city-1"); err != nil || len(form.Confirm) != 3 {
		t.Fatalf("found %+v, %v, expected the statements of both plans", form, err)
	}
	for confirmed, want := range []int{0, 0, 0, 2} {
		err := d.confirmRun(t.Context(), ann, url.Values{paramRun: {"city-1"}, paramEffect: {form.Digest}, paramConfirm: form.Confirm[:confirmed]})
		if len(*b.commands) != want || (err == nil) != (want > 0) {
			t.Errorf("with %d statements: found %+v, %v", confirmed, *b.commands, err)
		}
	}
}
