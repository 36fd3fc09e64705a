package plan

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// TestDryRunDuringRun checks that a dry run shows the run which would reject the next one, and that the
// regular check keeps no such obstacle.
func TestDryRunDuringRun(t *testing.T) {
	current := entry(t, policy.KindRun, Run{ID: "p-1", Plan: "p", Kind: Switchover, From: allSites[:1], To: "remote", State: Running, Step: StepSync})
	preview := policy.Preview{Names: []policy.PreviewName{{Name: "www.shop.example.", Changed: true}}}
	cluster := Cluster{
		State:       func(context.Context) (policy.Status, error) { return policy.Status{HasQuorum: true}, nil },
		Entries:     func(context.Context) ([]policy.Entry, error) { return []policy.Entry{current}, nil },
		Balancers:   func(policy.ServiceID, policy.SiteID) []netip.AddrPort { return nil },
		CheckHealth: func(context.Context, policy.ServiceID, policy.SiteID) error { return nil },
		Failover:    func(context.Context, Redirection) (policy.Preview, error) { return preview, nil },
	}
	plan := Plan{Name: "p", From: []policy.SiteID{"city-a"}, To: "remote", Services: []policy.ServiceID{"shop"}}
	r := New(Config{Node: "edge-r", Nodes: []Node{{"edge-r", "remote"}}, Plans: []Plan{plan}}, cluster, slog.New(slog.DiscardHandler))
	f, err := r.DryRun(t.Context(), Request{Plan: "p", Kind: Switchover})
	if want := "switchover p-1 is running in step sync: see pharos plan status p-1"; err != nil || !slices.Contains(lines(f.Obstacles), want) {
		t.Errorf("found the obstacles %q, %v, expected %q", f.Obstacles, err, want)
	}
	if !slices.Equal(f.Preview.Names, preview.Names) {
		t.Errorf("found the answers %v, expected %v", f.Preview.Names, preview.Names)
	}
	if f, err := r.checkPlan(t.Context(), plan); err != nil || len(f.Obstacles) > 0 {
		t.Errorf("regular check: found the obstacles %q, %v, expected none", f.Obstacles, err)
	}
}

// A plan is not ready while its source is dead, whatever the last dry run found.
func TestOverviewFailure(t *testing.T) {
	o := Overview{From: []policy.SiteID{"city-a"}, To: "remote", Databases: []string{"orders"}}
	for _, tc := range []struct {
		unreachable policy.SiteID
		members     []lag.Member
		want        string
	}{
		{"elsewhere", []lag.Member{{Site: "city-a"}, {Site: "remote", Reason: lag.NotMeasured}}, ""},
		{"city-a", nil, "city-a is unreachable or lost"},
		{"remote", nil, "remote is unreachable or lost"},
		{"", []lag.Member{{Site: "remote", Reason: "primary unreachable"}, {Site: "city-a", Reason: "unreachable", Error: "refused"}}, "orders at city-a: unreachable"},
	} {
		status := policy.Status{Sites: []policy.SiteStatus{{Site: tc.unreachable, Voting: true}}}
		if got := o.Failure(status, []lag.Status{{Database: "orders", Members: tc.members}}); got != tc.want {
			t.Errorf("found %q, expected %q", got, tc.want)
		}
	}
}

func TestNoRunTakesFilesFromAnotherPlan(t *testing.T) {
	prepare := func(w *world) { w.plan.Databases, w.files.source = nil, "remote" }
	simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
		console := w.console()
		status, _ := console.cluster.State(ctx)
		other := Plan{Name: "other", Datasets: w.plan.Datasets}
		for want, plans := range map[bool][]Plan{true: {w.plan}, false: {w.plan, other}} {
			r := New(Config{Plans: plans}, console.cluster, slog.New(slog.DiscardHandler))
			if found := r.moveToServices(ctx, w.plan, status); found == nil || r.maySuggestMove(w.plan) != want {
				t.Errorf("with %d plans: found %+v, expected a run that is suggested: %t", len(plans), found, want)
			}
		}
	})
}

// The orders of a run at a lost site are void, but the new direction of its copies counts.
func TestAlarmMovesFilesToTheirServices(t *testing.T) {
	for _, tc := range []struct {
		answer, source policy.SiteID
		want           Kind // "": no alarm
	}{
		{"city-a", "remote", Failback},
		{"remote", "city-a", Switchover},
		{"city-a", "city-a", ""},
		{"remote", "remote", ""},
	} {
		prepare := func(w *world) { w.plan.Databases, w.answer, w.files.source = nil, tc.answer, tc.source }
		simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
			checks := map[string]Forecast{}
			found := func() []policy.AlarmStatus {
				f, err := w.console().checkPlan(ctx, w.plan)
				if err != nil {
					t.Error(err)
				}
				checks["p"] = f
				return alarms(w.console().config(), records{}, policy.Status{}, checks)
			}
			if tc.want != "" {
				command := Request{Kind: tc.want, Plan: "p"}.command()
				if list := found(); len(list) != 1 || list[0].Command != command {
					t.Errorf("%+v: found %+v, expected an alarm with %s", tc, list, command)
				}
				if run := w.execute(ctx, Request{Kind: tc.want}); run.State != Done {
					t.Errorf("%+v: the run is %s in step %s", tc, run.State, run.Step)
				}
				all, _ := readRecords(ctx, w.console().cluster)
				if list := alarms(w.console().config(), all, policy.Status{}, checks); len(list) > 0 {
					t.Errorf("%+v: found %+v after the run, expected no alarm", tc, list)
				}
				time.Sleep(time.Minute)
			}
			if list := found(); len(list) > 0 {
				t.Errorf("%+v: found %+v, expected no alarm", tc, list)
			}
		})
	}
}

// Such files return by themselves, as after the end of an override.
func TestNoRunMovesFilesThatFollowAService(t *testing.T) {
	prepare := func(w *world) { w.plan.Databases, w.files.source = nil, "remote" }
	simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
		console, p := w.console(), w.plan
		status, _ := console.cluster.State(ctx)
		p.Datasets = slices.Clone(p.Datasets)
		for i := range p.Datasets {
			p.Datasets[i].Service = "shop"
		}
		r := New(Config{Plans: []Plan{p}}, console.cluster, slog.New(slog.DiscardHandler))
		if found := r.moveToServices(ctx, p, status); found != nil {
			t.Errorf("found %+v, expected no run", found)
		}
	})
}

// No run is suggested for such a plan, but its files are not copied either.
func TestStrandedFilesRaiseAnAlarmSoon(t *testing.T) {
	prepare := func(w *world) { w.plan.Databases = nil }
	simulate(t, schedule{engine: database.MariaDB}, prepare, func(ctx context.Context, w *world) {
		r := w.console()
		r.mu.Lock()
		r.cfg.Plans = []Plan{w.plan, {Name: "other", From: w.plan.From, To: w.plan.To, Datasets: w.plan.Datasets}}
		r.mu.Unlock()
		for _, source := range []policy.SiteID{"city-a", "remote", "city-a"} {
			time.Sleep(time.Minute + time.Second)
			w.locked(func() { w.files.source = source })
			time.Sleep(5 * time.Second)
			list := slices.DeleteFunc(r.Alarms(ctx), func(a policy.AlarmStatus) bool { return a.Cause != "plan/p" })
			warns := len(list) == 1 && strings.Contains(list[0].Remedy, "are not copied") && list[0].Command == "pharos replication status"
			if warns != (source == "remote") || !warns && len(list) > 0 {
				t.Errorf("with the source %s: found %+v", source, list)
			}
		}
	})
}

func TestOverrideThatHasTurnedFilesEndsBeforeARun(t *testing.T) {
	r := &datasets{execution: &execution{run: &Run{Plan: "p", Kind: Switchover}}}
	for override, want := range map[string]string{"": "pharos failover", "service/shop": "pharos override list"} {
		status := policy.Status{Services: []policy.ServiceStatus{{Service: "shop", Names: []policy.NameStatus{{Override: override}}}}}
		if got := r.remedyForReversed(status, replication.Dataset{Service: "shop"}); !strings.Contains(got, want) {
			t.Errorf("with the override %q: found %q, expected %q", override, got, want)
		}
	}
}
