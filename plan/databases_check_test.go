package plan

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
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
	lagging := func(d time.Duration) lag.Member {
		return lag.Member{Site: "remote", Role: database.Replica, Received: &d, CompleteTo: failed.Add(-d)}
	}
	synchronous := behind(time.Second)
	synchronous.Synchronous = synchronous.CompleteTo
	const (
		bound   = ". If the source accepted no writes after 03:12:08, that is at most "
		works   = ". The primary at city-a still works, and the replica is "
		planned = ". A planned run loses nothing"
		refused = ", needs --break-glass"
	)
	for _, tt := range []struct {
		rpo     time.Duration // in seconds
		members []lag.Member
		want    string
	}{
		{60, []lag.Member{lost, behind(1801 * time.Millisecond)}, "all changes since 03:12:06" + bound + "1.9s (RPO goal 1m: met)"},
		{60, []lag.Member{lost, behind(40 * time.Second)}, "all changes since 03:11:28" + bound + "40s (RPO goal 1m: met)" + refused},
		{2, []lag.Member{lost, behind(3 * time.Second)}, "all changes since 03:12:05" + bound + "3s (RPO goal 2s: missed)"},
		{0, []lag.Member{lost, synchronous}, "all changes since 03:12:07" + bound + "1s. If the replica stayed synchronous, no confirmed commit is lost"},
		{5, []lag.Member{lost, promoted}, "none: it is the primary, known"},
		{5, []lag.Member{working, promoted}, "the changes that only city-a has accepted"},
		{5, []lag.Member{working, lagging(200 * time.Millisecond)}, "up to all changes since 03:12:07" + works + "200ms behind (RPO goal 5s: met)" + planned},
		{5, []lag.Member{working, lagging(25 * time.Second)}, "up to all changes since 03:11:43" + works + "25s behind (RPO goal 5s: missed)" + planned + refused},
		{2, []lag.Member{working, lagging(3 * time.Second)}, "up to all changes since 03:12:05" + works + "3s behind (RPO goal 2s: missed)" + planned + refused},
		{0, []lag.Member{working, behind(48 * time.Hour)}, "up to all changes since 03:12:08" + works + "48h0m0s behind" + planned + refused},
		{5, []lag.Member{behind(time.Second)}, "all changes since 03:12:07. The time at which the primary failed is unknown" + refused},
		{5, []lag.Member{lost}, "unknown: its lag was never measured" + refused},
	} {
		loss := lag.Status{Database: "orders", RPO: tt.rpo * time.Second, Members: tt.members}.Loss("remote", failed)
		got := lossText(loss)
		if loss.Known {
			got += ", known"
		}
		if !tolerable(loss) {
			got += refused
		}
		if got != "orders: "+tt.want {
			t.Errorf("found    %s\nexpected orders: %s", got, tt.want)
		}
	}
}

// TestLossOfPrimaryThatAnswers states no bound, because the writes of applications may continue.
func TestLossOfPrimaryThatAnswers(t *testing.T) {
	at := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	loss := lag.Status{Database: "orders", Members: []lag.Member{
		{Site: "city-a", Role: database.Primary, Reason: lag.Reason(database.Refused), Since: at},
		{Site: "remote", Role: database.Replica, Reason: lag.NoPrimary, CompleteTo: at},
	}}.Loss("remote", at.Add(time.Minute))
	const want = "orders: up to all changes since 10:00:00. The primary at city-a answers with an error, and may still accept writes"
	if got := lossText(loss); got != want || tolerable(loss) {
		t.Errorf("found %q, tolerable: %t, expected %q and the rule data-loss", got, tolerable(loss), want)
	}
}
