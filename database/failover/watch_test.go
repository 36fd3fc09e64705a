package failover

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// emptySession can only be closed.
type emptySession struct{ replicaset.Session }

func (emptySession) Close() {}

// watcherOf returns a watcher whose connections all end with an error, which may be nil. It counts them.
func watcherOf(err error, redials limit, count *atomic.Int32) *watcher {
	connect := func(context.Context, *database.Config, database.Member) (replicaset.Session, error) {
		count.Add(1)
		return emptySession{}, err
	}
	failover := &database.Failover{Pair: [2]policy.SiteID{cityA, cityB}, After: 2 * time.Second}
	return newWatcher(Config{}, &pair{db: database.Config{Failover: failover}, host: replicaset.Host{Watch: connect}}, redials)
}

// countRedials returns the redials of a node in the 2 s after both members of some pairs have fallen silent.
func countRedials(pairs int, err error, redials limit) int32 {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second+time.Millisecond)
	defer cancel()
	var count atomic.Int32
	var all sync.WaitGroup
	for range pairs {
		w := watcherOf(err, redials, &count)
		for _, site := range w.failover.Pair {
			w.members[site].replied = time.Now()
			all.Go(func() { w.redial(ctx, site) })
		}
	}
	all.Wait()
	return count.Load()
}

// TestFailedPingsAreNoReturn has a full server, which keeps only the session of the checks. No member could rejoin it otherwise.
func TestFailedPingsAreNoReturn(t *testing.T) {
	var m watched
	first := time.Now()
	for since := time.Duration(0); since <= 2*turnTime; since += checkInterval {
		m.err = errors.New("too many connections")
		m.follow(check{answered: first.Add(since)})
		if want := since < turnTime; m.justReturned() != want {
			t.Errorf("after %v: found %t, expected %t", since, !want, want)
		}
	}
}

// TestReplicaReturnsAsAFencedPrimary has a snapshot of PostgreSQL that the guard fences before the first check of a voter.
func TestReplicaReturnsAsAFencedPrimary(t *testing.T) {
	var before, c check
	before.Role, before.Applied, before.pair.Boot = database.Replica, database.WAL{Timeline: 2, LSN: 900}, "first"
	c.Role, c.Written, c.ReadOnly = database.Primary, database.WAL{Timeline: 1, LSN: 500}, true
	c.pair.Boot, c.pair.Resumed = "second", c.Written
	var h history
	h.followPrimary(cityA, c, before, check{})
	if h.suspected == nil {
		t.Error("found no suspicion, expected one of a revert")
	}
}

func TestClaimChecksTheLogOfEitherRole(t *testing.T) {
	applied, earlier := database.WAL{Timeline: 2, LSN: 900}, database.WAL{Timeline: 1, LSN: 500}
	for name, tc := range map[string]struct {
		state database.State
		kept  bool
	}{
		"replica":               {database.State{Role: database.Replica, Received: applied}, true},
		"promoted":              {database.State{Role: database.Primary, Written: database.WAL{Timeline: 3, LSN: 900}}, true},
		"snapshot of a replica": {database.State{Role: database.Replica, Received: earlier}, false},
		"snapshot of a primary": {database.State{Role: database.Primary, Written: earlier}, false},
	} {
		if err := checkKept(database.Condition{State: tc.state}, applied); (err == nil) != tc.kept {
			t.Errorf("%s: found the error %v", name, err)
		}
	}
}

// TestSwapByHand has a record that names the replica of a free register. Each switchover looks like that before its claim.
func TestSwapByHand(t *testing.T) {
	for _, tc := range []struct{ held, leader, want bool }{
		{held: true, leader: true, want: false},
		{held: false, leader: false, want: false},
		{held: false, leader: true, want: true},
	} {
		v := healthyView()
		v.recorded, v.promoted = cityB, time.Now()
		v.held, v.own.Leader = tc.held, tc.leader
		w := watcherOf(nil, limit{}, nil)
		o := owner{db: w.pair.db, watcher: w, promoted: v.promoted}
		o.followRecord(&v)
		if o.swapped != tc.want {
			t.Errorf("%+v: found swapped = %t", tc, o.swapped)
		}
	}
}

// TestTimelineOfAReplicaIsNoEvidence has a replica of PostgreSQL that has followed a promotion. Without its
// primary, it shows the timeline of its last restart point.
func TestTimelineOfAReplicaIsNoEvidence(t *testing.T) {
	at := func(timeline uint32, lsn uint64) (c check) {
		position := database.WAL{Timeline: timeline, LSN: lsn}
		c.Role, c.Received, c.Applied = database.Replica, position, position
		return c
	}
	for lsn, want := range map[uint64]bool{499: true, 500: false, 501: false} {
		var h history
		h.followReplica(cityB, at(3, 500), at(3, 400))
		h.followReplica(cityB, at(2, lsn), at(3, 500))
		if h.lacks != want {
			t.Errorf("from 500 to %d: found that it lacks log: %t, expected %t", lsn, h.lacks, want)
		}
	}
}

func TestOnlyLoginsOfManyPairsAreLimited(t *testing.T) {
	for _, tt := range []struct {
		name    string
		pairs   int
		err     error
		limited bool
	}{
		{"one pair", 1, nil, false},
		{"many pairs", 20, nil, true},
		{"many pairs whose servers are stopped", 20, databasetest.ErrUnreachable, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			found := countRedials(tt.pairs, tt.err, newLimits().redials)
			all := countRedials(tt.pairs, tt.err, newLimit(1000, time.Second))
			if limited := found < all/2; limited != tt.limited {
				t.Errorf("%s: found %d of %d redials, expected a limit: %t", tt.name, found, all, tt.limited)
			}
		})
	}
}

func TestReleasesThatHangStarveNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := owner{limits: newLimits()}
		starts := func(verb verb) bool { return o.findsRoom(&attempt{Verb: verb}) }
		first, second, third := starts(toRelease), starts(toRelease), starts(toRelease)
		if !first || !second || third {
			t.Error("expected room for exactly two releases")
		}
		if !starts(toClaim) || !starts(toFence) {
			t.Error("expected that claims and fences have no limit")
		}
		time.Sleep(6 * time.Second)
		if !starts(toRelease) {
			t.Error("expected that the places have expired")
		}
	})
}

func TestSlowFirstCheckGetsMoreTimeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var sessions atomic.Int32
		var warm int32 // the session that has finished a check
		check := func(ctx context.Context, _ policy.SiteID, _ replicaset.Session) error {
			if warm != sessions.Load() && !supervise.Sleep(ctx, 3*time.Second) {
				return ctx.Err()
			}
			warm = sessions.Load()
			return nil
		}
		watcherOf(nil, newLimits().redials, &sessions).repeat(ctx, cityA, check, func() bool { return true })
		if found := sessions.Load(); found != 2 {
			t.Errorf("found %d sessions, expected one that is given up and one that lasts", found)
		}
	})
}

// TestFormerPrimaryIsComparedWithItsSuccessor loses a commit that no check of the primary has shown.
func TestFormerPrimaryIsComparedWithItsSuccessor(t *testing.T) {
	at := func(lsn uint64) database.Position { return database.WAL{Timeline: 1, LSN: lsn} }
	primary := func(boot string, resumed, written uint64) (c check) {
		c.Role, c.Written, c.pair.Boot, c.pair.Resumed = database.Primary, at(written), boot, at(resumed)
		return c
	}
	for _, tt := range []struct {
		passedOn database.WAL
		resumed  uint64
		want     bool
	}{
		{database.WAL{Timeline: 1, LSN: 900}, 800, true},
		{database.WAL{Timeline: 1, LSN: 900}, 900, false},
		{database.WAL{Timeline: 2, LSN: 900}, 800, false},
	} {
		var replica check
		replica.Role, replica.Received, replica.Applied = database.Replica, tt.passedOn, tt.passedOn
		w := watcherOf(nil, newLimits().redials, new(atomic.Int32))
		w.record(cityA, primary("first", 100, 800), check{})
		w.record(cityB, replica, check{})
		w.record(cityB, primary("first", 900, 950), check{})
		w.record(cityA, primary("second", tt.resumed, 1000), check{})
		if found := w.member(cityA).suspected != nil; found != tt.want {
			t.Errorf("%+v: found a suspicion: %t", tt, found)
		}
	}
}
