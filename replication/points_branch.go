package replication

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/safeguard/supervise"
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
			ctx, cancel := context.WithTimeout(ctx, storeTimeout) // the other targets are waiting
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

// AcceptRestored orders a run of a copy whose source was restored, and returns the number of the order for RunResult. That
// run moves any number of objects at its target to the trash.
func (r *Replicator) AcceptRestored(ctx context.Context, dataset, target string) (order uint64, err error) {
	err = r.Order(ctx, dataset, target, func(o *Orders) {
		o.Run++
		o.Full, o.Accept, o.Discard = false, true, false
		order = o.Run
	})
	return order, err
}

// holds has the states that restores on any node need.
type holds struct{ choices atomic.Pointer[[]Choice] }

// Hold replaces the choices whose recovery points the retention must keep. A base backup keeps the log after it.
// Of the choices in one store, only the last one also holds for an owner that is cut off from the cluster.
func (r *Replicator) Hold(choices []Choice) { r.held.choices.Store(new(slices.Clone(choices))) }

func (h *holds) all() []Choice {
	if h == nil || h.choices.Load() == nil {
		return nil
	}
	return *h.choices.Load()
}

const (
	holdInterval = 10 * time.Second
	holdTime     = time.Hour // for which a store keeps a hold that is not renewed
)

// storeHolds writes the holds to the stores until ctx ends. The owner of a dataset may reach its store, but not the run.
func (r *Replicator) storeHolds(ctx context.Context) {
	written := map[[2]string]Orders{}
	for supervise.Sleep(ctx, holdInterval) {
		wanted := map[[2]string]uint64{}
		for _, c := range r.held.all() {
			wanted[[2]string{c.Dataset, c.Store}] = c.Serial
		}
		for at, serial := range wanted {
			if last := written[at]; last.Held == serial && time.Until(last.HeldUntil) > holdTime/2 {
				continue
			}
			next := Orders{Held: serial, HeldUntil: time.Now().Add(holdTime).UTC()}
			if err := r.Order(ctx, at[0], at[1], func(o *Orders) { o.Held, o.HeldUntil = next.Held, next.HeldUntil }); err == nil {
				written[at] = next // otherwise this node may not use the store, or tries again
			}
		}
	}
}

// isHeld reports whether a restore needs a recovery point of the job.
func (j *job) isHeld(p backup.Point) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.orders.Held == p.Serial && time.Now().Before(j.orders.HeldUntil) || slices.ContainsFunc(j.held.all(), func(c Choice) bool {
		return c.Dataset == j.dataset.Name && c.Store == j.target.Name && c.Serial == p.Serial
	})
}
