package node

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/probe/lag"
)

// A node without the role plan shows the checks of the others.
func TestNewestChecks(t *testing.T) {
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	got := newestChecks([]plan.Overview{{Name: "to-remote"}, {Name: "own", Checked: noon}}, []section[[]plan.Overview]{
		{Node: "a", Value: []plan.Overview{{Name: "to-remote", Checked: noon, Obstacles: []string{"old"}}, {Name: "removed", Checked: noon}}},
		{Node: "b", Value: []plan.Overview{{Name: "to-remote", Checked: noon.Add(time.Minute), Obstacles: []string{"no replica"}}, {Name: "own"}}},
	})
	want := []plan.Overview{{Name: "to-remote", Checked: noon.Add(time.Minute), Obstacles: []string{"no replica"}}, {Name: "own", Checked: noon}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// TestLagProblem lists the replicas to which a planned run must not move a database.
func TestLagProblem(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	known := func(received, applied time.Duration) lag.Member {
		return lag.Member{Received: new(received * time.Second), Applied: new(applied * time.Second)}
	}
	unknown := func(d time.Duration) lag.Member {
		return lag.Member{Reason: lag.NotMeasured, CompleteTo: now.Add(-d)}
	}
	for _, tt := range []struct {
		rpo  time.Duration // in seconds
		m    lag.Member
		want string
	}{
		{5, known(4, 5), ""},
		{5, known(3600, 3600), "1h behind, the RPO is 5s"},
		{5, known(0, 600), "applies changes 10m late, the RPO is 5s"},
		{0, known(3600, 3600), ""},
		{5, unknown(3 * time.Second), ""},
		{5, unknown(time.Minute), "its lag is unknown: not measured"},
		{0, unknown(time.Minute), "its lag is unknown: not measured"},
		{5, lag.Member{Reason: lag.FarBehind}, "its lag is unknown: lacks all changes"},
	} {
		if got := lagProblem(lag.Status{RPO: tt.rpo * time.Second}, tt.m, now); got != tt.want {
			t.Errorf("%+v: found %q, expected %q", tt, got, tt.want)
		}
	}
}

// TestFailoverLoss accepts the lag of a working replica, but not the loss after replication had stopped.
func TestFailoverLoss(t *testing.T) {
	failed := time.Date(2026, 3, 1, 3, 12, 8, 0, time.UTC)
	for lost, want := range map[time.Duration]string{
		1900 * time.Millisecond: "at most 1.9s, the changes since 03:12:06 (RPO goal 1m: met)",
		40 * time.Second:        "at most 40s, the changes since 03:11:28 (RPO goal 1m: met), needs --break-glass",
	} {
		s := lag.Status{RPO: time.Minute, Members: []lag.Member{
			{Site: "city-a", Role: database.Primary, Reason: "unreachable", Since: failed},
			{Site: "remote", Role: database.Replica, Reason: "primary unreachable", CompleteTo: failed.Add(-lost)},
		}}
		got, known := failoverLoss(s, "remote")
		if !known {
			got += ", needs --break-glass"
		}
		if got != want {
			t.Errorf("%s: found %q, expected %q", lost, got, want)
		}
	}
}
