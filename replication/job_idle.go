package replication

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/store"
)

const (
	restBefore = time.Minute // the time until the next run above which the owner releases its lease
	// unreadFor is the time for which no node must have read a released lease before the error of a node counts.
	unreadFor = 15 * time.Second
	// abandonedAfter is an age that the record of a living owner never has, and so no difference of clocks.
	abandonedAfter = 12 * time.Minute
)

// idleState has the facts of a job about a released lease. See ADR 48.
type idleState struct {
	idle      bool          // the owner has released the lease
	wasIdle   bool          // idle, of the last record that was not missing
	renewal   string        // of the last record
	ahead     time.Duration // of this node's clock, compared with the time of that record when it was first read
	requested time.Time     // see Replicator.needOwner
}

// Usage is the use of buckets by one node for a copy.
type Usage struct {
	Node string `json:"node"`
	store.Usage
}

// noteOwner takes the owner and the time of a record. The caller holds mu.
func (j *job) noteOwner(r store.LeaseRecord) {
	if r.Renewal != j.renewal {
		j.ahead = time.Since(r.Renewed)
		if j.renewal == "" && j.ahead > abandonedAfter {
			j.ahead = 0
		}
		j.renewal = r.Renewal
	}
	j.owner, j.idle, j.read = r.Owner, r.Idle(), r.Renewed
	if r.Renewal != "" {
		j.wasIdle = j.idle
	}
	if j.idle && j.cfg.Node != "" && !j.hasWork() {
		j.read = time.Now() // the state is still current, so it is newer than that of a node that can't read it
	}
}

// noteUnread dates the error of a released lease, so that it replaces the last report of a dead node. The caller holds mu.
func (j *job) noteUnread() {
	if j.wasIdle {
		j.read = latest(j.read, time.Now().Add(-unreadFor))
	}
}

// rest releases the lease unless the next run starts soon. The log of a database is stored all the time, and short locks
// can't wait until a dead owner of a released lease is replaced.
func (j *job) rest(untilRun time.Duration) {
	streams, lock := j.dataset.traits().hasLog, j.target.S3.Lock
	shortLock := lock.Period > 0 && lockMargin(lock) < time.Hour
	needsOwner := streams || shortLock
	if untilRun > restBefore && !needsOwner {
		j.lease.Rest()
	}
}

// hasWork reports whether the owner of a released lease should have taken it again. The caller holds mu.
func (j *job) hasWork() bool {
	ordered := j.orders.Run > j.state.Done || j.orders.Direction.newer(j.state.Direction)
	return ordered || !j.orders.Paused && !time.Now().Add(-j.ahead).Before(j.state.Next)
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
		first := time.Since(j.requested) >= time.Second
		j.requested = time.Now()
		j.mu.Unlock()
		if first {
			j.poke()
		}
	}
}

// ownersUsage returns the usage that the owner of a copy has reported, or else the usage in s.
func (s Status) ownersUsage(all []Status) *Usage {
	i := slices.IndexFunc(all, func(o Status) bool {
		sameCopy := o.Dataset == s.Dataset && o.Lease == s.Lease
		return sameCopy && o.Usage != nil && o.Usage.Node == s.Owner
	})
	if i < 0 {
		return s.Usage
	}
	return all[i].Usage
}

// lastCompleteTo returns CompleteTo. A node that can't read a released lease has a new error but an old state, so the
// reports of the others count then.
func (s Status) lastCompleteTo(all []Status, now time.Time) time.Time {
	last := s.CompleteTo
	if !s.Idle || s.Condition != Failing || last.IsZero() {
		return last
	}
	for _, o := range all {
		sameCopy := o.Dataset == s.Dataset && o.Lease == s.Lease
		sameSource := o.Folders == s.Folders && o.Direction.Since.Equal(s.Direction.Since)
		if sameCopy && sameSource && !store.InFuture(o.CompleteTo, now) {
			last = latest(last, o.CompleteTo)
		}
	}
	return last
}
