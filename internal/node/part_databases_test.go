package node

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe/lag"
)

// ordersPlan returns the runner of a plan for the database orders. entries are its stored runs.
func ordersPlan(entries []policy.Entry) *plan.Runner {
	p := plan.Plan{Name: "shop", From: []policy.SiteID{"a"}, To: "b", Databases: []plan.Database{{Name: "orders"}}}
	return plan.New(plan.Config{Plans: []plan.Plan{p}}, plan.Cluster{Entries: func(context.Context) ([]policy.Entry, error) { return entries, nil }}, nil)
}

func TestDatabaseAlarms(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	primary := lag.Member{Site: "a", Role: database.Primary}
	replica := func(seconds time.Duration) lag.Member {
		return lag.Member{Site: "b", Role: database.Replica, Received: new(seconds * time.Second)}
	}
	unknown := func(since time.Duration) lag.Member {
		return lag.Member{Site: "b", Role: database.Replica, Reason: lag.Reason(database.Unreachable), Since: ago(since)}
	}
	for _, tc := range []struct {
		name    string
		rpo     time.Duration // in seconds
		members []lag.Member
		cause   string
		since   time.Time
		text    string
	}{
		{"within the RPO", 5, []lag.Member{primary, replica(4)}, "", time.Time{}, ""},
		{"beyond the RPO", 5, []lag.Member{primary, replica(12)}, "b", ago(7 * time.Second), "a failover to b would lose the changes of 12.0s, the RPO is 5s"},
		{"no RPO", 0, []lag.Member{primary, replica(12), unknown(time.Hour)}, "", time.Time{}, ""},
		{"unknown for a short time", 5, []lag.Member{primary, unknown(4 * time.Second)}, "", time.Time{}, ""},
		{"unknown for a long time", 5, []lag.Member{primary, unknown(time.Minute)}, "b", ago(time.Minute), "the lag of b is unknown: unreachable"},
		{
			"no synchronous replica", 0,
			[]lag.Member{{Site: "a", Role: database.Primary, Unconfirmed: ago(time.Second)}, replica(0)},
			"sync", ago(time.Second),
			"replication from a fell back to asynchronous, so a failover can lose confirmed commits",
		},
		{
			"primary unknown", 5,
			[]lag.Member{{Site: "a", Role: database.Primary, Reason: lag.Reason(database.Unreachable), Since: ago(time.Minute)}, unknown(time.Minute)},
			"primary", ago(time.Minute), "the primary in a is unknown (unreachable), and so is the lag of its replicas",
		},
		{
			"two primaries", 0,
			[]lag.Member{primary, {Site: "b", Role: database.Primary}},
			"primaries",
			time.Time{},
			"the servers in a and b are all primaries, so their data diverges. b was promoted outside a plan. " +
				"To keep its data, and replace that of the others, run pharos failover shop. Otherwise, stop this server, and set it up as a new replica",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			watch := databaseWatch{problems: map[string]replicaProblem{}}
			alarms := watch.alarms(t.Context(), []lag.Status{{Database: "orders", RPO: tc.rpo * time.Second, Members: tc.members}}, now, ordersPlan(nil))
			if tc.cause == "" {
				if len(alarms) > 0 {
					t.Errorf("found %v, expected no alarm", alarms)
				}
				return
			}
			if len(alarms) != 1 {
				t.Fatalf("found %v, expected one alarm", alarms)
			}
			if worse := tc.name == "beyond the RPO"; (alarms[0].Stage > 0) != worse {
				t.Errorf("found stage %d, expected a worse one than that of an unknown lag: %v", alarms[0].Stage, worse)
			}
			found := []any{alarms[0].Cause, alarms[0].Since, alarms[0].Headline()}
			if diff := cmp.Diff([]any{"database/orders/" + tc.cause, tc.since, "database orders: " + tc.text}, found); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// A lag that exceeds the RPO for some seconds of every minute is one alarm. So is a steady lag: a later start would end its
// acknowledgment.
func TestLagNearRPO(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	began, watch := now.Add(-3*time.Second), databaseWatch{problems: map[string]replicaProblem{}}
	for second := range 1800 {
		received := 200 * time.Millisecond
		if second < 600 && second%60 < 5 || second >= 600 && second < 1200 {
			received = 8 * time.Second
		}
		members := []lag.Member{{Site: "a", Role: database.Primary}, {Site: "b", Role: database.Replica, Received: &received}}
		alarms := watch.alarms(t.Context(), []lag.Status{{Database: "orders", RPO: 5 * time.Second, Members: members}}, now.Add(time.Duration(second)*time.Second), ordersPlan(nil))
		if expected := second < 1199+60; expected != (len(alarms) == 1) || expected && (alarms[0].Cause != "database/orders/b" || alarms[0].Since != began) {
			t.Fatalf("second %d: found %+v, expected an alarm since %v: %v", second, alarms, began, expected)
		}
	}
}

// A replica that is connected and applies nothing has no lag of received changes, so it needs an alarm of its own.
func TestStoppedReplica(t *testing.T) {
	const broken, last = "replication is broken: Duplicate entry", " (last seen less than a minute ago)"
	type period struct {
		seconds int
		stopped string // reason
		failed  bool   // the primary is unreachable
		run     string // state of a run that moves the database
		text    string // of the alarm at the end; "" if there is none
	}
	for _, tc := range []struct {
		name    string
		periods []period
	}{
		{"broken", []period{{seconds: 110, stopped: broken}, {seconds: 3600, stopped: broken, text: broken}, {seconds: 50, text: broken + last}, {seconds: 20}}},
		{"reconnects", []period{{seconds: 90, stopped: "not connected"}, {seconds: 50}, {seconds: 60}, {seconds: 90, stopped: "not connected"}}},
		{"primary fails", []period{{seconds: 600, stopped: "not connected", failed: true}, {seconds: 60, stopped: "not connected"}, {seconds: 90}}},
		{"broken before the primary fails", []period{{seconds: 130, stopped: broken, text: broken}, {seconds: 600, stopped: broken, failed: true, text: broken}}},
		{"rebuilt by a run", []period{{seconds: 7200, stopped: broken, run: "running"}, {seconds: 110, stopped: broken, run: "done"}, {seconds: 20, stopped: broken, run: "done", text: broken}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
			watch := databaseWatch{problems: map[string]replicaProblem{}}
			var since time.Time // start of the alarm
			for i, p := range tc.periods {
				primary, received := lag.Member{Site: "a", Role: database.Primary}, 200*time.Millisecond
				if p.failed {
					primary.Reason = lag.Reason(database.Unreachable)
				}
				members := []lag.Member{primary, {Site: "b", Role: database.Replica, Received: &received, Stopped: p.stopped}}
				plans := ordersPlan([]policy.Entry{{Kind: policy.KindRun, Value: []byte(`{"plan": "shop", "state": "` + p.run + `"}`)}})
				if p.run == "" {
					plans = ordersPlan(nil)
				}
				var alarms []policy.AlarmStatus
				for range p.seconds {
					now = now.Add(time.Second)
					alarms = watch.alarms(t.Context(), []lag.Status{{Database: "orders", RPO: 5 * time.Second, Members: members}}, now, plans)
				}
				if p.text == "" && len(alarms) == 0 {
					continue
				}
				if len(alarms) != 1 || alarms[0].Cause != "database/orders/replication/b" || !strings.HasSuffix(alarms[0].Headline(), "replication to b is stopped: "+p.text) {
					t.Fatalf("period %d: found %+v, expected the alarm %q", i, alarms, p.text)
				}
				if !since.IsZero() && alarms[0].Since != since {
					t.Errorf("period %d: the alarm began at %v, and before at %v", i, alarms[0].Since, since)
				}
				since = alarms[0].Since
			}
		})
	}
}

// One node of each site measures: the one with the most DSN files.
func TestOneNodeMeasures(t *testing.T) {
	n := &Node{}
	settings := &config.Settings{Nodes: []config.Node{{Name: "a1", Site: "a"}, {Name: "a2", Site: "a"}, {Name: "b1", Site: "b"}}}
	settings.Node = settings.Nodes[1]
	n.updateState(func(s *nodeState) { s.running = &deployment{settings: settings} })
	if n.otherMeasures(3) {
		t.Error("another node measures, but none has sent a report")
	}
	n.reports.receive([]cluster.RawValue{
		{Node: "a1", Value: []byte(`{"format": 1, "parts": {"databases": {"files": 3}}}`)},
		{Node: "b1", Value: []byte(`{"format": 1, "parts": {"databases": {"files": 9}}}`)},
	})
	for files, want := range map[int]bool{2: true, 3: true, 4: false} {
		if got := n.otherMeasures(files); got != want {
			t.Errorf("a2 has %d files and a1 has 3: found that a1 measures: %v", files, got)
		}
	}
}
