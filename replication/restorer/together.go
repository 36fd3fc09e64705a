package restorer

import "context"

// One program can use several paths. So a node stops all its places of a run before it replaces any, and replaces all
// before it starts any. Machines take no part: the run starts them.

// awaitStops waits until all places of the run are stopped. It reports whether the task still exists then, and whether
// any place was not stopped at first.
func (p *place) awaitStops(ctx context.Context) (current, waited bool, _ error) {
	run := p.journal.Run
	err := p.r.await(ctx, func() bool {
		current = p.journal.isFor(p.want)
		pending := p.r.anyPlace(func(o *place) bool { return o.lacksData(run) && !o.stopped })
		waited = waited || pending
		return !current || !pending
	})
	return current, waited, err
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
	return unfinished && (p.stopped || j.swapBegun()) && p.failure.count == 0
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
