package promotion

import "golang.org/x/sync/semaphore"

// Each login costs a PostgreSQL server about as much as a second of checks. So work that all pairs
// of a node begin together can overload a host, fail for that reason, and be repeated without end.
const (
	// maxRedials limits the redials of a node within failover.after. It suffices for one pair.
	maxRedials = 16
	// maxReleases limits the concurrent releases of a node. The next voter starts one for which this node has no room.
	maxReleases = 2
)

// limits are shared by all pairs of a node. Claims and fences have none.
type limits struct{ redials, releases *semaphore.Weighted }

func newLimits() limits {
	return limits{redials: semaphore.NewWeighted(maxRedials), releases: semaphore.NewWeighted(maxReleases)}
}
