package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/replication/objects"
)

// goneMachine is the source of a dataset whose machine no hypervisor has. Its recovery points go on to expire, but the last
// one stays until an operator discards it.
type goneMachine struct{ machineMethod }

// tidy deletes the recovery points that are due. It returns the reason why the dataset is blocked, with those that are left.
func (m goneMachine) tidy(ctx context.Context, r *pointRun, missing error) error {
	if r.discard {
		return errors.Join(m.discard(ctx, r), missing)
	}
	state := r.job.status()
	if state.Stored == 0 {
		return missing
	}
	if now, trusted := r.job.clock.Now(); trusted && state.Machine.Gone.IsZero() {
		// Not the time of the last recovery point: the hypervisor may have been down since then.
		r.job.report(func(s *State) { s.Machine.Gone = now })
	}
	r.accept = false // there is nothing to start again with
	if err := m.create(ctx, r); err != nil {
		return err
	}
	defer r.points.Close()
	if err := m.expireListed(ctx, r, m); err != nil {
		r.job.log.Warn("can't delete the expired recovery points of a machine that is gone", "error", err)
	}
	return &objects.BlockedError{Reason: fmt.Sprintf("%v. Its last recovery point is kept: to delete all, first run 'pharos replication run %s --to %s --discard'",
		missing, state.Dataset, state.Target)}
}

func (m goneMachine) expire(ctx context.Context, r *pointRun) error {
	now, _ := r.job.clock.Now() // Expire asks whether it is trusted
	return r.points.Expire(ctx, m.Points.Retention.After(now.Sub(cmp.Or(r.job.status().Machine.Gone, now))))
}

// discard deletes the repository.
func (m goneMachine) discard(ctx context.Context, r *pointRun) error {
	if r.job.target.locked() {
		return &objects.BlockedError{Reason: "the recovery points are locked, so they can't be discarded: see docs/locked-copies.md"}
	}
	r.job.report(func(s *State) { s.PointState, s.CompleteTo = PointState{Machine: s.Machine}, time.Time{} }) // they are not lost
	for o, err := range r.home.Store.List(ctx, r.home.Prefix, "") {
		if err == nil && m.needs(strings.TrimPrefix(o.Key, r.home.Prefix)) {
			err = r.home.Store.Delete(ctx, o.Key, o.ETag)
		}
		if err != nil {
			return &objects.BlockedError{Reason: "can't discard the recovery points: " + err.Error()}
		}
	}
	r.job.log.Warn("discarded all recovery points of a machine that is gone")
	return backup.DropCache(backup.Options{Folder: m.cacheFolder(r.job)})
}
