package plan

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRunIsAGroupOfOne(t *testing.T) {
	group := &Membership{Name: "city", ID: "city-1", Plans: []string{"shop"}}
	runs := []Run{
		{ID: "mail-1", Plan: "mail", State: Paused},
		{ID: "shop-1", Plan: "shop", State: Running, Group: group},
	}
	for name, want := range map[string]string{"mail-1": "mail-1", "shop-1": "shop-1", "city-1": "", "city": ""} {
		g, found := FindGroupRun(runs, name)
		single := ""
		if r := g.Single(); r != nil {
			single = r.ID
		}
		if !found || single != want {
			t.Errorf("%s: found %t and the single run %q, expected %q", name, found, single, want)
		}
	}
	if _, found := FindGroupRun(runs, "mail"); found {
		t.Error("the name of a plan stands for a run")
	}
}

func TestCommandsOfASingleRun(t *testing.T) {
	asked := Question{Method: "it restores"}
	g := GroupOf(Run{ID: "p-1", State: Running, Step: StepProtect})
	for name, tc := range map[string]struct {
		given GroupCommand
		want  []Command // nil if it is refused
	}{
		"resume, for a lost owner":  {GroupCommand{Action: "resume"}, []Command{{Run: "p-1", Action: "resume"}}},
		"abort in the last step":    {GroupCommand{Action: "abort", Reason: "why"}, []Command{{Run: "p-1", Action: "abort", Reason: "why"}}},
		"a late answer":             {GroupCommand{Action: "abort", Questions: Questions{{Run: "p-1", Question: asked}}}, []Command{{Run: "p-1", Action: "abort", Question: &asked}}},
		"the answer to another run": {GroupCommand{Action: "abort", Questions: Questions{{Run: "p-2", Question: asked}}}, nil},
	} {
		got, err := g.Commands(tc.given)
		if diff := cmp.Diff(tc.want, got); diff != "" || errors.Is(err, ErrConflict) != (tc.want == nil) {
			t.Errorf("%s: found %v (-want +got):\n%s", name, err, diff)
		}
	}
}
