package failover

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/databasetest"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// TestFormerPrimaryGetsTheTransactionsOfItsSuccessor has a primary that was lost before two failovers, first to city-b
// and then to remote. It returns as a primary, and has the commits of city-b at a later check.
func TestFormerPrimaryGetsTheTransactionsOfItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set := databasetest.NewSet(database.MariaDB, cityA, cityB, remote)
		set.Linked = func(_, _ policy.SiteID) bool { return true }
		set.MakePrimary(cityB)
		set.Commit(cityB, true)
		set.Servers[remote].Log = set.Servers[cityB].Log
		set.MakePrimary(remote)
		set.Servers[cityB].Source = remote

		var mu sync.Mutex
		w := watcherOfSet(set, &mu)
		go w.run(t.Context())
		errantAfter := func(change func()) string {
			mu.Lock()
			change()
			mu.Unlock()
			time.Sleep(time.Second)
			return w.member(cityB).errant
		}

		if errantAfter(func() {}) == "" {
			t.Error("found no errant transactions, expected those that city-a has missed")
		}
		if found := errantAfter(func() { set.Servers[cityA].Log = set.Servers[remote].Log }); found != "" {
			t.Errorf("found the errant transactions %q, although city-a has them now", found)
		}
		if errantAfter(func() { set.Commit(cityB, true) }) == "" {
			t.Error("found no errant transactions, expected the write to the replica")
		}
	})
}

func TestWhenAReplicaIsSearchedAgain(t *testing.T) {
	searched := searchInput{own: "0-2-9", replicated: "0-2-5"}
	otherPrimary := searchInput{own: "0-2-9", replicated: "0-9-20"}
	for name, tc := range map[string]struct {
		history history
		now     searchInput
		want    bool
	}{
		"it has written":                     {history{}, searchInput{own: "0-2-10", replicated: "0-2-5"}, true},
		"the primary has only written":       {history{errant: "up to 0-2-9"}, searched, false},
		"its commits may have arrived":       {history{errant: "up to 0-2-9"}, otherPrimary, true},
		"a restore would hide its writes":    {history{errant: "up to 0-2-9", wroteAsReplica: true}, otherPrimary, false},
		"a revert would make it look errant": {history{}, otherPrimary, false},
	} {
		tc.history.searched = searched
		if found := tc.history.needsSearch(tc.now); found != tc.want {
			t.Errorf("%s: found %t, expected %t", name, found, tc.want)
		}
	}
}

// watcherOfSet returns a watcher of the pair in the cities that only observes. mu guards the servers.
func watcherOfSet(set *databasetest.Set, mu *sync.Mutex) *watcher {
	client := databasetest.Client{
		Set: set,
		Do: func(_ string, f func() error) error {
			mu.Lock()
			defer mu.Unlock()
			return f()
		},
		Pause: func(ctx context.Context, d time.Duration) bool {
			mu.Unlock()
			defer mu.Lock()
			return supervise.Sleep(ctx, d)
		},
		Reaches: func(policy.SiteID) bool { return true },
		Delay:   func(string) time.Duration { return 0 },
		Alive:   func() bool { return true },
	}
	db := database.Config{
		Engine:   set.Engine,
		Members:  []database.Member{{Site: cityA}, {Site: cityB}},
		Failover: &database.Failover{Pair: [2]policy.SiteID{cityA, cityB}, After: 2 * time.Second},
	}
	set.Failover = db.Failover
	return newWatcher(Config{Observe: true}, &pair{db: db, host: replicaset.Host{Watch: client.Connect}}, newLimits().redials)
}
