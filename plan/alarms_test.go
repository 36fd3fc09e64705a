package plan

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func entry(t *testing.T, kind policy.Kind, value any) policy.Entry {
	t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	e := policy.Entry{Kind: kind, Value: text}
	switch v := value.(type) {
	case Run:
		e.Key, e.Rank = v.ID, v.rank()
	case Command:
		e.Key = v.Run
	case replicaset.Primary:
		e.Key = v.Database
	}
	return e
}

func TestAlarms(t *testing.T) {
	now := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	started := now.Add(-time.Minute)
	run := func(change func(*Run)) policy.Entry {
		r := Run{
			ID: "p-1", Plan: "p", Kind: Switchover, From: allSites[:2], To: "remote", Owner: "edge-r", Sequence: moveSequence, State: Running, Step: StepSync, Started: started,
			Steps: []StepRecord{{Step: StepSync, Ended: started, Evidence: "the primary of orders is unreachable"}},
		}
		change(&r)
		return entry(t, policy.KindRun, r)
	}
	moved := func(r *Run) { r.State, r.Moved = Done, started }
	for _, tt := range []struct {
		name          string
		entries       []policy.Entry
		lost          bool // the owner is unreachable
		fenced        policy.SiteID
		check         Forecast
		text, command string // parts of the only alarm; "" if there is none
	}{
		{name: "progress", entries: []policy.Entry{run(func(*Run) {})}},
		{
			name: "confirmation", entries: []policy.Entry{run(func(r *Run) { r.Question = &Question{} })},
			text: "switchover p-1 waits for a confirmation", command: "pharos plan status p-1",
		},
		{
			name: "paused", entries: []policy.Entry{run(func(r *Run) { r.State, r.Problem = Paused, "orders at remote is behind" })},
			text: "switchover p-1 is paused in step sync: orders at remote is behind; To check again, after a repair: pharos plan resume p-1. To undo all steps: pharos plan abort p-1", command: "pharos plan status p-1",
		},
		{
			name: "writes are blocked", entries: []policy.Entry{run(func(r *Run) {
				r.Blocked, r.Problem, r.Steps = started, "orders at remote is unreachable", []StepRecord{{Step: StepSync, Started: started}}
			})},
			text: "switchover p-1 blocks writes since 09:59:00, and is in step sync: orders at remote is unreachable; To undo all steps: pharos plan abort p-1", command: "pharos plan status p-1",
		},
		{
			name: "no owner", entries: []policy.Entry{run(func(*Run) {})}, lost: true,
			text: "no node at remote can continue it", command: "pharos plan resume p-1",
		},
		{
			name: "rollback without the source", entries: []policy.Entry{run(func(r *Run) { r.State = RollingBack })},
			text: "can't be rolled back: a step can't be undone: the primary of orders is unreachable", command: "pharos plan status p-1",
		},
		{
			name: "obstacle", check: Forecast{Request: Request{Kind: Switchover}, Obstacles: []words.Message{{Text: "orders at remote is unreachable"}}},
			text: "a switchover of plan p would fail: orders at remote is unreachable", command: "pharos switchover p --dry-run",
		},
		{
			name: "no replica", entries: []policy.Entry{run(moved), entry(t, policy.KindPrimary, replicaset.Primary{Database: "orders", Site: "remote", Run: "p-1", Replaced: []policy.SiteID{"city-a"}})},
			text: "there is no replica of it yet at city-a; a restore needs none: return with", command: "pharos plan status p-1",
		},
		{
			name: "former primary accepted writes", entries: []policy.Entry{run(moved), entry(t, policy.KindPrimary, replicaset.Primary{Database: "orders", Site: "remote", Run: "p-1", Replaced: []policy.SiteID{"city-a"}})},
			fenced: "city-a", text: "if remote is lost, run pharos failback p --unplanned", command: "pharos plan status p-1",
		},
		{name: "all are replicas", entries: []policy.Entry{run(moved), entry(t, policy.KindPrimary, replicaset.Primary{Database: "orders", Site: "remote", Run: "p-1"})}, fenced: "city-a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			status := policy.Status{Now: now, Members: []policy.MemberStatus{{Node: "edge-r", Reachable: !tt.lost}}}
			r := New(Config{Node: "edge-a", Nodes: []Node{{"edge-a", "city-a"}, {"edge-r", "remote"}}, Plans: []Plan{{Name: "p"}}}, Cluster{
				Entries: func(context.Context) ([]policy.Entry, error) { return tt.entries, nil },
				State:   func(context.Context) (policy.Status, error) { return status, nil },
			}, nil)
			r.checks["p"], r.cluster.Fenced = tt.check, func(string) policy.SiteID { return tt.fenced }
			got := r.Alarms(t.Context())
			if len(got) == 0 && tt.text == "" {
				return
			}
			if len(got) != 1 || !strings.Contains(got[0].Headline(), tt.text) || got[0].Command != tt.command {
				t.Errorf("found %+v, expected %q with the command %s", got, tt.text, tt.command)
			}
		})
	}
}

// TestBlockedWritesAreCritical has a run whose steps are slow, but never wait.
func TestBlockedWritesAreCritical(t *testing.T) {
	now := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		kind     Kind
		state    State
		step     Step
		blocked  time.Duration
		code     policy.AlarmCode
		critical bool
	}{
		{Switchover, Running, StepPromote, 9 * time.Second, "", false},
		{Switchover, Running, StepPromote, 10 * time.Second, policy.AlarmRunBlocksWrites, true},
		{Switchover, Paused, StepSync, time.Minute, policy.AlarmRunPaused, true},
		{Switchover, Paused, StepVerify, time.Minute, policy.AlarmRunPaused, false},
		{Failover, Running, StepPromote, time.Minute, "", false},
	} {
		r := Run{Kind: tt.kind, Sequence: moveSequence, State: tt.state, Step: tt.step, Blocked: now.Add(-tt.blocked)}
		if a := r.alarm(Config{}, policy.Status{Now: now}, records{}); a.Code != tt.code || (a.Severity == policy.Critical) != tt.critical {
			t.Errorf("%+v: found %+v", tt, a)
		}
	}
}

// The database is at remote, but the step verify waits there. The health checks of the source do not need the database.
func TestClientsStayAtTheFencedSource(t *testing.T) {
	now := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	for name, tt := range map[string]struct {
		change         func(*Run, *policy.ServiceStatus)
		blocked, alarm bool
	}{
		"a switchover":       {func(*Run, *policy.ServiceStatus) {}, true, true},
		"a failover":         {func(r *Run, _ *policy.ServiceStatus) { r.Kind = Failover }, true, true},
		"a dead primary":     {func(r *Run, _ *policy.ServiceStatus) { r.Kind, r.Blocked = Failover, time.Time{} }, true, true},
		"paused":             {func(r *Run, _ *policy.ServiceStatus) { r.State = Paused }, true, true},
		"redirect waits":     {func(r *Run, _ *policy.ServiceStatus) { r.Step = StepRedirect }, true, true},
		"just promoted":      {func(r *Run, _ *policy.ServiceStatus) { r.Steps[0].Ended = now.Add(-9 * time.Second) }, true, false},
		"after a slow sync":  {func(r *Run, _ *policy.ServiceStatus) { r.Blocked, r.Steps[0].Ended = now.Add(-time.Minute), now }, true, true},
		"an override":        {func(_ *Run, s *policy.ServiceStatus) { s.Names = answeredWith("shop", "remote").Names }, false, false},
		"the source is down": {func(_ *Run, s *policy.ServiceStatus) { s.Endpoints[0].Health = policy.Down }, false, false},
		"only files":         {func(r *Run, _ *policy.ServiceStatus) { r.Databases = nil }, false, false},
		"another service":    {func(_ *Run, s *policy.ServiceStatus) { s.Service = "wiki" }, false, false},
		"a restore in place": {func(r *Run, _ *policy.ServiceStatus) { r.Kind, r.From, r.To = Failover, allSites[:1], "city-a" }, false, false},
	} {
		r := Run{
			ID: "p-1", Kind: Switchover, Services: []policy.ServiceID{"shop"}, Databases: []string{"orders"}, From: allSites[:2], To: "remote",
			Sequence: moveSequence, State: Running, Step: StepVerify, Blocked: now.Add(-15 * time.Second),
			Steps: []StepRecord{{Step: StepPromote, Result: "ok", Ended: now.Add(-blockedAlarmDelay)}},
		}
		status := policy.Status{Now: now, HasQuorum: true, Services: []policy.ServiceStatus{answeredWith("shop", "city-a")}}
		shop := &status.Services[0]
		shop.Endpoints[0].Health, shop.Endpoints[1].Health = policy.Up, policy.Up
		tt.change(&r, shop)
		MarkBlocked(status.Services, []Run{r})
		a := r.alarm(Config{}, status, records{})
		if blocked, critical := shop.BlockedBy == r.ID, a.Code != "" && a.Severity == policy.Critical; blocked != tt.blocked || critical != tt.alarm {
			t.Errorf("%s: found blocked writes: %t, and the alarm %+v; expected %t, and a critical one: %t", name, blocked, a, tt.blocked, tt.alarm)
		}
	}
}

func TestPromoted(t *testing.T) {
	p := Plan{Name: "p", From: []policy.SiteID{"city-a", "city-b"}, To: "remote", Databases: []Database{{Name: "orders"}}}
	p.From, p.Databases[0].Members = append(p.From, "city-c"), []Member{{Site: "city-c", RestoreOnly: true}}
	repair := Plan{Name: "repair", From: p.From[:1], To: "city-a", Databases: p.Databases}
	for _, tt := range []struct {
		name      string
		last      policy.SiteID // the primary after the last run; "" if there was none
		replaced  []policy.SiteID
		primaries []string
		want      string // part of the text; "" if there is none
	}{
		{"before the first run", "", nil, []string{"city-a", "remote"}, "the server at remote was promoted outside a plan. To keep its data, and replace that of the others, run pharos failover p --reason \"plan p\"."},
		{"after a failback", "city-a", nil, []string{"city-a", "remote"}, "the server at remote was promoted outside a plan. To keep its data, and replace that of the others, run pharos failover p --reason \"plan p\"."},
		{"after a switchover", "remote", nil, []string{"city-b", "remote"}, "the server at city-b was promoted outside a plan. To keep its data, and replace that of remote, run pharos failback p --unplanned --reason \"plan p\"."},
		{"in the same metro", "city-a", nil, []string{"city-a", "city-b"}, "the server at city-b was promoted outside a plan. Stop this server"},
		{"a former primary returns", "remote", []policy.SiteID{"city-a"}, []string{"city-a", "remote"}, ""},
		{"a spare", "remote", []policy.SiteID{"city-a"}, []string{"remote", "city-c"}, "the server at city-c was promoted outside a plan. It has replica: false"},
		{"unknown", "", nil, []string{"city-a", "city-b"}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var entries []policy.Entry
			if tt.last != "" {
				entries = append(entries, entry(t, policy.KindPrimary, replicaset.Primary{Database: "orders", Site: tt.last, Replaced: tt.replaced}))
			}
			r := New(Config{Plans: []Plan{repair, p}}, Cluster{Entries: func(context.Context) ([]policy.Entry, error) { return entries, nil }}, nil)
			if got := r.PromotionAdvice(t.Context(), "orders", tt.primaries); !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("found %q, expected %q", got, tt.want)
			}
		})
	}
}
