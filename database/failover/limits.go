package failover

import (
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// limits are shared by all pairs of a node. Each login costs a PostgreSQL server about as much as a second of
// checks. So work that all pairs begin together can overload a host, fail for that reason, and be repeated
// without end. Claims and fences have no limit.
type limits struct {
	redials  limit // suffices for one pair
	releases limit // the next voter starts a release for which this node has no room
}

func newLimits() limits {
	return limits{redials: newLimit(16, 2*time.Second), releases: newLimit(2, 5*time.Second)}
}

// limit has some places for work. Each becomes free again after a time, so that work that hangs starves no other.
type limit struct {
	places *semaphore.Weighted
	expiry time.Duration
}

func newLimit(places int64, expiry time.Duration) limit {
	return limit{semaphore.NewWeighted(places), expiry}
}

// take takes a place if one is free. leave frees it before its expiry.
func (l limit) take() (leave func(), ok bool) {
	if !l.places.TryAcquire(1) {
		return nil, false
	}
	leave = sync.OnceFunc(func() { l.places.Release(1) })
	time.AfterFunc(l.expiry, leave)
	return leave, true
}
