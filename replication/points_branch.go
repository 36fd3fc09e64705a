package replication

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/recovery"
)

const (
	// correctionTime is the time after a restore in which new recovery points displace no earlier ones, so that a second
	// restore has the choices of the first one.
	correctionTime = 24 * time.Hour
	mostBranches   = 32
)

// addBranch notes a restore of the source, unless it is known already.
func (s *PointState) addBranch(at time.Time) {
	if !isRecent(at) || slices.ContainsFunc(s.Branches, at.Equal) {
		return
	}
	s.Branches, s.Restored = slices.Concat(s.Branches[max(0, len(s.Branches)+1-mostBranches):], []time.Time{at}), at
}

func isRecent(restore time.Time) bool { return time.Since(restore).Abs() < correctionTime }

// recentBranches returns the restores that may still be corrected.
func (s PointState) recentBranches() []time.Time {
	return slices.DeleteFunc(slices.Clone(s.Branches), func(at time.Time) bool { return !isRecent(at) })
}

// Restored orders the first recovery point after a restore that has replaced the data at a site since a time, and returns the
// number of the order for RunResult. That point may differ from the last one by any amount. It is an error only if the store of
// the choice does not get the order. A database needs none if its base backup has begun by itself.
func (r *Replicator) Restored(ctx context.Context, c Choice, site string, since time.Time) (order uint64, err error) {
	d, err := r.config().Find(c.Dataset)
	if err != nil {
		return 0, err
	}
	now := time.Now().UTC()
	change := func(o *Orders) {
		o.Run, o.Restored, o.RestoredTo = max(o.Run+1, order), now, site
		o.Full, o.Accept, o.Discard = false, false, false
	}
	tell := func(target string, change func(*Orders)) error {
		if m, is := d.method().(databaseMethod); is {
			ctx, cancel := context.WithTimeout(ctx, patience) // the other targets are waiting
			defer cancel()
			if s, err := r.storedState(ctx, d.Name, target); err == nil && s.followsRestore(m.db.memberAt(site), since) {
				return nil
			}
		}
		return r.Order(ctx, d.Name, target, change)
	}
	if err := tell(c.Store, func(o *Orders) { change(o); order = o.Run }); err != nil {
		return 0, err
	}
	for _, t := range d.Targets {
		if t.Name == c.Store {
			continue
		}
		if err := tell(t.Name, change); err != nil {
			r.log.Warn("the next recovery point may be suspect, because its store was not told of the restore", "error", err)
		}
	}
	return order, nil
}

// holds has the states that restores on any node need.
type holds struct{ choices atomic.Pointer[[]Choice] }

// Hold replaces the choices whose recovery points the retention must keep. A base backup keeps the log after it.
func (r *Replicator) Hold(choices []Choice) { r.held.choices.Store(new(slices.Clone(choices))) }

// isHeld reports whether a restore needs a recovery point of the job.
func (j *job) isHeld(p recovery.Point) bool {
	if j.held == nil {
		return false
	}
	choices := j.held.choices.Load()
	return choices != nil && slices.ContainsFunc(*choices, func(c Choice) bool {
		return c.Dataset == j.dataset.Name && c.Store == j.target.Name && c.Serial == p.Serial
	})
}
