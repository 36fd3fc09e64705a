package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestOptions(t *testing.T) {
	for _, tt := range []struct {
		name string
		run  Run
		want string // without "pharos "
	}{
		{"progress", Run{State: Running, Step: StepSync}, ""},
		{"question", Run{State: Running, Step: StepFence, Question: &Question{}}, "plan resume r; plan abort r"},
		{"waits for data", Run{State: Running, Step: StepSync, Problem: "behind"}, "plan abort r"},
		{"paused before the promotion", Run{State: Paused, Step: StepStart, Problem: "refused"}, "plan resume r; plan resume r --skip; plan abort r"},
		{"unhealthy at the target", Run{State: Running, Step: StepVerify, Problem: "503", Promoting: time.Unix(1, 0)}, "plan resume r --skip; failback p --reason \"return\""},
		{"paused after the promotion", Run{State: Paused, Step: StepVerify, Problem: "503", Promoting: time.Unix(1, 0)}, "plan resume r; plan resume r --skip; failback p --reason \"return\""},
		{"unhealthy, with a database", Run{State: Running, Step: StepVerify, Problem: "503", Databases: []string{"orders"}, Promoting: time.Unix(1, 0)}, "plan resume r --skip; failback p --unplanned --reason \"return\""},
		{"lost during the promotion", Run{State: Paused, Step: StepPromote, Problem: "unreachable", Databases: []string{"orders"}, Promoting: time.Unix(1, 0)}, "plan resume r; failback p --unplanned --reason \"return\""},
		{"no copies", Run{State: Running, Step: StepProtect, Problem: "unreachable", Promoting: time.Unix(1, 0)}, "plan abort r"},
		{"ended", Run{State: Done, Step: StepProtect}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.run.ID, tt.run.Plan, tt.run.Kind = "r", "p", Switchover
			var got []string
			for _, o := range tt.run.Options() {
				got = append(got, strings.TrimPrefix(o.Command, "pharos "))
			}
			if text := strings.Join(got, "; "); text != tt.want {
				t.Errorf("got %q, want %q", text, tt.want)
			}
		})
	}
}

func TestReplaces(t *testing.T) {
	cfg := Config{Plans: []Plan{{Name: "p", Services: []policy.ServiceID{"shop"}}, {Name: "db", Databases: []Database{{Name: "orders"}}}}}
	there := Run{Plan: "p", Kind: Switchover, From: []policy.SiteID{"city-a"}, To: "remote"}
	back := Run{Plan: "p", Kind: Failback, From: []policy.SiteID{"remote"}, To: "city-a"}
	backDB := back
	backDB.Plan = "db"
	lost := there
	lost.Kind = Failover
	for _, tt := range []struct {
		name    string
		next    Run
		current Step
		want    string // "" if it is allowed
	}{
		{"a second switchover", there, StepVerify, "see pharos plan status r"},
		{"a return before the promotion has ended", back, StepPromote, "see pharos plan status r"},
		{"a return from services that do not work", back, StepVerify, ""},
		{"a return while data is copied", back, StepProtect, ""},
		{"a return of a database that has moved", backDB, StepVerify, "pharos failback db --unplanned"},
		{"a failover", lost, StepSync, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			other := there
			if tt.next.Plan == "db" {
				other.Databases = []string{"orders"}
			}
			other.ID, other.Plan, other.State, other.Step = "r", tt.next.Plan, Paused, tt.current
			if err := tt.next.replaces(&other, cfg); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}
