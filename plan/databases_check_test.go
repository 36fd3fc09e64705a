package plan

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/probe/lag"
)

// TestLagObstacle lists the replicas to which a planned run must not move a database.
func TestLagObstacle(t *testing.T) {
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
		{5, lag.Member{Received: new(5400 * time.Millisecond)}, "5.4s behind, the RPO is 5s"},
		{5, known(3600, 3600), "1h behind, the RPO is 5s"},
		{5, known(0, 600), "applies changes 10m late, the RPO is 5s"},
		{0, known(3600, 3600), ""},
		{5, unknown(3 * time.Second), ""},
		{5, unknown(time.Minute), "its lag is unknown: not measured"},
		{0, unknown(time.Minute), "its lag is unknown: not measured"},
		{5, lag.Member{Reason: lag.FarBehind}, "its lag is unknown: lacks all changes"},
	} {
		if got := lagObstacle(lag.Status{RPO: tt.rpo * time.Second}, tt.m, now); got != tt.want {
			t.Errorf("%+v: found %q, expected %q", tt, got, tt.want)
		}
	}
}

// TestDatabaseLoss accepts the lag of a working replica, but not the loss after replication had stopped.
func TestDatabaseLoss(t *testing.T) {
	failed := time.Date(2026, 3, 1, 3, 12, 8, 0, time.UTC)
	working := lag.Member{Site: "city-a", Role: database.Primary}
	lost := lag.Member{Site: "city-a", Role: database.Primary, Reason: "unreachable", Since: failed}
	promoted := lag.Member{Site: "remote", Role: database.Primary}
	behind := func(d time.Duration) lag.Member {
		return lag.Member{Site: "remote", Role: database.Replica, Reason: "primary unreachable", CompleteTo: failed.Add(-d)}
	}
	for want, members := range map[string][]lag.Member{
		"at most 1.9s, the changes since 03:12:06 (RPO goal 1m: met), known":                         {lost, behind(1801 * time.Millisecond)},
		"at most 40s, the changes since 03:11:28 (RPO goal 1m: met), known, needs --break-glass":     {lost, behind(40 * time.Second)},
		"at most 2m0s, the changes since 03:10:08 (RPO goal 1m: missed), known, needs --break-glass": {lost, behind(2 * time.Minute)},
		"none: it is the primary, known":                                                             {lost, promoted},
		"the changes that only city-a has accepted":                                                  {working, promoted},
		"the last changes: the primary at city-a still works, and 'pharos switchover' loses nothing": {working, behind(0)},
		"unknown: the changes since 03:12:07, needs --break-glass":                                   {behind(time.Second)},
		"unknown: its lag was never measured, needs --break-glass":                                   {lost},
	} {
		loss := lag.Status{Database: "orders", RPO: time.Minute, Members: members}.Loss("remote")
		got := lossText(loss)
		if loss.Known {
			got += ", known"
		}
		if !tolerable(loss) {
			got += ", needs --break-glass"
		}
		if got != "orders: "+want {
			t.Errorf("found    %s\nexpected orders: %s", got, want)
		}
	}
}
