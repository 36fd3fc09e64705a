package plan

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// TestRevertWithoutSource cancels runs whose source is unreachable, after another node has continued them.
func TestRevertWithoutSource(t *testing.T) {
	cluster := Cluster{
		State:   func(context.Context) (policy.Status, error) { return policy.Status{HasQuorum: true}, nil },
		Entries: func(context.Context) ([]policy.Entry, error) { return nil, nil },
	}
	plan := Plan{Databases: []Database{{Name: "orders", Members: []Member{{Site: "city-a"}, {Site: "remote"}}}}}
	before, started, after := time.Unix(1, 0), time.Unix(2, 0), time.Unix(3, 0)
	for _, tt := range []struct {
		name          string
		kind          Kind
		blocked, lost time.Time
		ends          bool
	}{
		{"lost before the failover", Failover, time.Time{}, before, true},
		{"lost after a fence that may have no record", Failover, time.Time{}, after, false},
		{"lost after the fence of the failover", Failover, started, after, false},
		{"lost during a switchover", Switchover, time.Time{}, after, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			source := lag.Member{Site: "city-a", Reason: lag.Reason(database.Unreachable), Since: tt.lost}
			cluster.Lag = func() []lag.Status { return []lag.Status{{Database: "orders", Members: []lag.Member{source}}} }
			run := &Run{Kind: tt.kind, To: "remote", Term: 2, Started: started, Blocked: tt.blocked}
			x := New(Config{}, cluster, nil).dryExecution(plan, run)
			defer x.close()
			if c := x.step(StepFence).revert(t.Context()); c.Met != tt.ends {
				t.Errorf("got %+v, want an end: %t", c, tt.ends)
			}
		})
	}
}

// TestFenceHookOfLostSource checks that a failover continues if the program of the hook can't reach the source.
func TestFenceHookOfLostSource(t *testing.T) {
	r := New(Config{}, Cluster{
		State:   func(context.Context) (policy.Status, error) { return policy.Status{HasQuorum: true}, nil },
		Entries: func(context.Context) ([]policy.Entry, error) { return nil, nil },
	}, slog.New(slog.DiscardHandler))
	for _, tt := range []struct {
		script, want string
		timeout      time.Duration
		kind         Kind
		continues    bool
	}{
		{"exit 7", "exit status 7", time.Minute, Failover, true},
		{"exec sleep 600", "did not end within 100ms", 100 * time.Millisecond, Failover, true},
		{"exit 7", "exit status 7", time.Minute, Switchover, false},
	} {
		run := &Run{Kind: tt.kind, From: []policy.SiteID{"city-a"}, To: "remote"}
		x := r.dryExecution(Plan{Fence: Hook{Exec: []string{"/bin/sh", "-c", tt.script}, Timeout: tt.timeout}}, run)
		err := x.step(StepFence).apply(t.Context())
		c := x.step(StepFence).check(t.Context())
		text := c.Text
		if err != nil {
			text = err.Error()
		}
		if c.Met != tt.continues || c.Partial != tt.continues || !strings.Contains(text, tt.want) {
			t.Errorf("%s, %s: found %+v, %v, expected an end: %t, with %q", tt.kind, tt.script, c, err, tt.continues, tt.want)
		}
	}
}

// TestReopenOnlyOnePrimary checks that a rollback neither opens a second primary nor guesses.
func TestReopenOnlyOnePrimary(t *testing.T) {
	plan := Plan{Databases: []Database{{Name: "orders", Members: []Member{{Site: "city-a"}, {Site: "city-b"}, {Site: "remote"}}}}}
	open := database.Condition{Role: database.Primary, Writable: true, Open: true}
	fenced, replica := database.Condition{State: open.State}, database.Condition{Role: database.Replica}
	for _, tt := range []struct {
		a, b database.Condition
		want string
	}{
		{open, replica, "orders at city-a <nil>"},
		{fenced, open, "<nil> orders at city-a must not accept writes, because orders at city-b does: stop that server"},
		{open, fenced, "<nil> orders at city-b must not accept writes, because orders at city-a does: stop that server"},
		{fenced, fenced, "<nil> orders has 2 primaries outside remote, expected 1"},
	} {
		r := newDatabases(&execution{plan: plan, run: &Run{To: "remote"}}).(*databases)
		r.sets[0].others[0].State, r.sets[0].others[1].State = tt.a, tt.b
		if m, err := r.reopenSource(t.Context(), r.sets[0], replicaset.Primary{}); fmt.Sprint(m, err) != tt.want {
			t.Errorf("found %v, %v, expected %s", m, err, tt.want)
		}
		r.close()
	}
}

// TestHookOfEachSite stops applications at all sites that the services leave.
func TestHookOfEachSite(t *testing.T) {
	run := &Run{From: []policy.SiteID{"city-a", "city-b"}, To: "remote"}
	x := hooks{execution: New(Config{}, Cluster{}, slog.New(slog.DiscardHandler)).dryExecution(Plan{}, run)}
	for argument, want := range map[string][]string{"{from}-{to}": {"city-a-remote", "city-b-remote"}, "{to}": {"remote"}} {
		dir := t.TempDir()
		if err := x.runHook(t.Context(), []string{"/bin/mkdir", dir + "/" + argument}, time.Minute); err != nil { // a second call would fail
			t.Error(err)
		}
		var got []string
		list, err := os.ReadDir(dir)
		for _, e := range list {
			got = append(got, e.Name())
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: found %q, %v, expected %q", argument, got, err, want)
		}
	}
}
