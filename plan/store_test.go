package plan

import (
	"testing"

	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// TestPromoting counts the promotion of an earlier owner, also if the next owner has left that step for a rollback.
func TestPromoting(t *testing.T) {
	for result, want := range map[string]bool{"": true, "failed": true, "ok": false} {
		all := records{
			runs:      []Run{{ID: "p-1", Steps: []StepRecord{{Step: StepPromote, Result: result}}}},
			primaries: map[string]replicaset.Primary{"orders": {Site: "remote", Run: "p-1"}},
		}
		if got := all.promoting("orders", "remote"); got != want {
			t.Errorf("result %q: found %t, expected %t", result, got, want)
		}
	}
}

func TestEarlierRun(t *testing.T) {
	plans := []Plan{{Name: "all", Services: []policy.ServiceID{"shop", "pay"}}, {Name: "shop", Services: []policy.ServiceID{"shop"}}, {Name: "mail", Services: []policy.ServiceID{"mail"}}}
	run := func(id string, s State) Run { return Run{ID: id + "-1", Plan: id, State: s} }
	for _, tc := range []struct {
		name   string
		others []Run // before and after the run of plan shop
		want   string
	}{
		{"alone", []Run{run("shop", Running)}, ""},
		{"same service", []Run{run("all", Running), run("shop", Running)}, "all-1"},
		{"it has ended", []Run{run("all", Replaced), run("shop", Running)}, ""},
		{"another service", []Run{run("mail", Running), run("shop", Running)}, ""},
		{"it started later", []Run{run("shop", Running), run("all", Running)}, ""},
	} {
		var got string
		if other := (records{runs: tc.others}).earlier(run("shop", Running), Config{Plans: plans}); other != nil {
			got = other.ID
		}
		if got != tc.want {
			t.Errorf("%s: found %q, expected %q", tc.name, got, tc.want)
		}
	}
	next := run("shop", Running)
	next.Replaces = []string{"all-1"}
	if got := (records{runs: []Run{run("all", Running), next}}).earlier(next, Config{Plans: plans}); got != nil {
		t.Errorf("found %q, although its end is only not known yet", got.ID)
	}
}
