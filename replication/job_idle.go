package replication

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/store"
)

// restBefore is the time until the next run above which the owner releases its lease.
const restBefore = time.Minute

// Usage is the use of buckets by one node for a copy.
type Usage struct {
	Node string `json:"node"`
	store.Usage
}

// rest releases the lease unless the next run starts soon. The log of a database is stored all the time, and short locks
// can't wait until a dead owner of a released lease is replaced.
func (j *job) rest(untilRun time.Duration) {
	_, streams := j.dataset.method().(databaseMethod)
	lock := j.target.S3.Lock
	if shortLock := lock.Period > 0 && lockMargin(lock) < time.Hour; untilRun > restBefore && !streams && !shortLock {
		j.lease.Rest()
	}
}

// hasWork reports whether the owner of a released lease should have taken it again. The caller holds mu.
func (j *job) hasWork() bool {
	ordered := j.orders.Run > j.state.Done || j.orders.Direction.newer(j.state.Direction)
	return ordered || !j.orders.Paused && !time.Now().Before(j.state.Next)
}

// due implements store.Lease.Due.
func (j *job) due() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.hasWork() || time.Since(j.requested) < time.Second
}

// needOwner makes this node take a released lease if its last owner does not. It must be repeated while the need lasts.
func (r *Replicator) needOwner(s Status) {
	r.mu.Lock()
	j := r.jobs[s.Dataset+"/"+s.Lease]
	r.mu.Unlock()
	if j != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.requested = time.Now()
	}
}

// ownersUsage returns the usage that the owner of a copy has reported, or else the usage in s.
func (s Status) ownersUsage(all []Status) *Usage {
	i := slices.IndexFunc(all, func(o Status) bool {
		return o.Dataset == s.Dataset && o.Lease == s.Lease && o.Usage != nil && o.Usage.Node == s.Owner
	})
	if i < 0 {
		return s.Usage
	}
	return all[i].Usage
}
