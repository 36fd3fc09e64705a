package promotion

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
)

// peakOfRedials returns the most concurrent redials of a node after both members of some pairs have fallen silent.
func peakOfRedials(pairs int, limit int64) (peak int) {
	var mu sync.Mutex // guards open and peak
	open := 0
	count := func(change int) {
		mu.Lock()
		defer mu.Unlock()
		open += change
		peak = max(peak, open)
	}
	hang := func(ctx context.Context, _ *database.Config, _ database.Member) (replicaset.Session, error) {
		count(1)
		defer count(-1)
		<-ctx.Done()
		return nil, &database.Error{Fault: database.Unreachable, Err: ctx.Err()}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	failover := &database.Failover{After: 2 * time.Second}
	failover.Pair[0], failover.Pair[1] = "city-a", "city-b"
	redials := semaphore.NewWeighted(limit)
	var all sync.WaitGroup
	for range pairs {
		w := newWatcher(Config{}, &pair{db: database.Config{Failover: failover}, host: replicaset.Host{Watch: hang}}, redials)
		for _, site := range failover.Pair {
			w.members[site].replied = time.Now()
			all.Go(func() { w.redial(ctx, site) })
		}
	}
	all.Wait()
	return peak
}

func TestRedialsAreLimitedOnlyForManyPairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if found, unlimited := peakOfRedials(1, maxRedials), peakOfRedials(1, 1000); found != unlimited {
			t.Errorf("one pair: found %d redials, expected all %d", found, unlimited)
		}
		if found := peakOfRedials(20, maxRedials); found != maxRedials {
			t.Errorf("20 pairs: found %d redials, expected %d", found, maxRedials)
		}
	})
}
