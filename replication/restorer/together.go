package restorer

import (
	"context"

	"github.com/scloudstack/pharos/replication"
)

// One program can use several paths. So a node stops all its places of a run before it replaces any, and replaces all
// before it starts any. Machines take no part: the run starts them.

// stopState tells how far a place has got with its program stop in the current attempt to install.
type stopState int

const (
	notStopped    stopState = iota
	stoppedOnce             // the program may start again while the place waits for the others
	stopConfirmed           // no wait without a limit has followed the last stop
)

func (p *place) reach(state stopState) { p.locked(func() { p.stopped = state }) }

// stopTogether stops the user of the path, and waits until all places of the run have confirmed their stops. It reports
// whether the task still exists then.
func (p *place) stopTogether(ctx context.Context, at replication.RestorePlace) (current bool, _ error) {
	if err := p.stop(ctx, at); err != nil {
		return false, err
	}
	for stale := false; ; stale = true { // only the failed attempt of another place begins a new round
		p.reach(stoppedOnce)
		current, waited, err := p.awaitStops(ctx)
		if !current || err != nil {
			return false, err
		}
		// The wait has no limit, so the host or an operator may have started the program again.
		if waited || stale {
			if err := p.stop(ctx, at); err != nil {
				return false, err
			}
		}
		p.reach(stopConfirmed)
		current, confirmed, err := p.awaitConfirmations(ctx)
		if !current || confirmed || err != nil {
			return current, err
		}
	}
}

// awaitStops waits until all places of the run are stopped. It reports whether the task still exists then, and whether
// any place was not stopped at first.
func (p *place) awaitStops(ctx context.Context) (current, waited bool, _ error) {
	err := p.r.await(ctx, func() bool {
		current = p.journal.isFor(p.want)
		pending := p.anyBefore(stoppedOnce)
		waited = waited || pending
		return !current || !pending
	})
	return current, waited, err
}

// awaitConfirmations waits until all places of the run have confirmed their stops, or one has failed. It reports whether
// the task still exists then.
func (p *place) awaitConfirmations(ctx context.Context) (current, confirmed bool, _ error) {
	err := p.r.await(ctx, func() bool {
		current = p.journal.isFor(p.want)
		confirmed = !p.anyBefore(stopConfirmed)
		failed := p.anyBefore(stoppedOnce)
		return !current || confirmed || failed
	})
	return current, confirmed, err
}

// anyBefore reports whether a place of the run lacks its data, and has not reached a state. The caller holds r.mu.
func (p *place) anyBefore(state stopState) bool {
	return p.r.anyPlace(func(o *place) bool { return o.lacksData(p.journal.Run) && o.stopped < state })
}

// awaitSwaps waits until all places of the run have their restored data, or will not get it.
func (p *place) awaitSwaps(ctx context.Context) error {
	run := p.journal.Run
	return p.r.await(ctx, func() bool {
		return !p.r.anyPlace(func(o *place) bool { return o != p && (o.lacksData(run) || o.isSwapping(run)) })
	})
}

// lacksData reports whether a run has a task for the path, whose data is not there yet. The caller holds r.mu.
func (p *place) lacksData(run string) bool {
	hasTask := p.want.task.Run == run && p.want.dataset.Machine() == nil
	placed := p.journal.isFor(p.want) && (p.journal.Placed || p.journal.Phase == Installed)
	return hasTask && !placed
}

// isSwapping reports whether the place is replacing its data for a run. That needs no task, after a crash or at the end of
// the run. A place that fails then must not keep the others stopped. The caller holds r.mu.
func (p *place) isSwapping(run string) bool {
	j := p.journal
	unfinished := j.Run == run && j.Machine == nil && j.Phase == Installing && !j.Placed
	mayHaveTask := !p.want.known // after a crash
	return unfinished && (p.stopped != notStopped || j.swapBegun() || mayHaveTask) && p.failure.count == 0
}

// anyPlace reports whether a place matches. The caller holds r.mu.
func (r *Restorer) anyPlace(matches func(*place) bool) bool {
	for _, p := range r.places {
		if matches(p) {
			return true
		}
	}
	return false
}

// await waits until a condition is met, which it checks with r.mu, or until ctx ends.
func (r *Restorer) await(ctx context.Context, met func() bool) error {
	stop := context.AfterFunc(ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.moved.Broadcast()
	})
	defer stop()
	r.mu.Lock()
	defer r.mu.Unlock()
	for ctx.Err() == nil && !met() {
		r.moved.Wait()
	}
	return ctx.Err()
}
