package objects

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// attempt is a failed copy of an object, or a failed comparison.
type attempt struct {
	err   error
	again func(ctx context.Context) error // its error ends the run
	// compares reports that the object may still turn out to be changed, so it is tried again before changes are counted.
	compares bool
	replace  func(ctx context.Context) error // overwrites a copy that can't be read; nil for other failures
	// unverified reports that the copy may be damaged, which the next incremental run does not find.
	unverified bool
}

// replaceUnreadable lets the next attempts replace the copies that can't be read.
func (r *Pass) replaceUnreadable() {
	for key, a := range r.failed {
		if a.replace != nil {
			r.failed[key] = attempt{err: a.err, again: a.replace, unverified: true}
		}
	}
}

// noteUnverified notes the copies that may still be damaged at the end of a full run.
func (r *Pass) noteUnverified() {
	for key, a := range r.failed {
		if a.unverified {
			r.unverify(key, a.err)
		}
	}
}

// outage returns an error if objects could not be compared because a store does not answer. That is no sign of damage, so
// a full run is still due: the error is no *Failed. If the store answers, the fault belongs to the objects.
func (r *Pass) outage(ctx context.Context) error {
	for _, a := range r.failed {
		if a.compares && unreachable(a.err) {
			return cmp.Or(r.from.Check(ctx), r.to.Check(ctx))
		}
	}
	return nil
}

// unverify notes an object that a full run could not compare, or whose damaged copy it could not replace.
func (r *Pass) unverify(key string, err error) {
	if !r.opts.Full {
		return
	}
	if r.unverified == nil {
		r.unverified = &Failed{}
	}
	r.unverified.Add(key, err)
}

// try copies an object. Its error ends the run.
func (r *Pass) try(ctx context.Context, p pair, copyObject func(ctx context.Context) error) error {
	err := copyObject(ctx)
	if outOfDate(err) {
		err = r.arrived(ctx, p.key, err)
	}
	if err == nil {
		r.noteDone(p)
		return nil
	}
	if errors.Is(err, store.ErrInTheWay) && p.missing() && r.obstructed != nil { // a folder has replaced a file, or the reverse
		return r.obstructed.add(p)
	}
	return r.fail(ctx, p.key, attempt{err: err, unverified: p.compared, again: func(ctx context.Context) error {
		if r.opts.Full || errors.Is(err, errOutdated) || r.arrived(ctx, p.key, err) != nil { // a damaged copy looks as if it had arrived
			return r.try(ctx, p, copyObject)
		}
		r.noteDone(p)
		return nil
	}})
}

// noteDone counts an object that needs no further attempt.
func (r *Pass) noteDone(p pair) {
	r.progress.DoneObjects.Add(1)
	if r.arrives != nil {
		r.arrives(p.key)
	}
}

// fail notes an object, for another attempt if that may help. It returns an error if the run must end.
func (r *Pass) fail(ctx context.Context, key string, a attempt) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.Is(a.err, store.ErrFull) || errors.Is(a.err, store.ErrReadOnly) {
		return a.err // it concerns all objects
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// Another attempt would get the same answer.
	invalid := errors.Is(a.err, store.ErrKey) || errors.Is(a.err, store.ErrRejected)
	copyDenied := errors.Is(a.err, store.ErrCredentials) && !a.compares
	refused := invalid || copyDenied || errors.Is(a.err, errNotListed)
	if errors.Is(a.err, store.ErrInTheWay) && !r.scanned && !r.restores {
		refused = false // the deletes of a collector are not applied yet
	}
	if a.again == nil || refused {
		if r.allRejected != nil {
			r.allRejected[key] = a.err.Error()
		}
		r.rejected.Add(key, a.err)
		if a.unverified {
			r.unverify(key, a.err)
		}
		return nil
	}
	r.failed[key] = a
	if len(r.failed) > mostFailed {
		if unreachable(a.err) {
			return a.err // the run did not reach the end, so a full run is still due
		}
		return r.failure()
	}
	return nil
}

// retryable removes and returns the failed copies, or comparisons, that may succeed later.
func (r *Pass) retryable(comparisons bool) map[string]attempt {
	r.mu.Lock()
	defer r.mu.Unlock()
	some := map[string]attempt{}
	for key, a := range r.failed {
		if a.compares == comparisons {
			some[key] = a
			delete(r.failed, key)
		}
	}
	return some
}

// retry repeats failed copies, or comparisons, with exponential backoff. Its error ends the run.
func (r *Pass) retry(ctx context.Context, comparisons bool) error {
	pauses := backoff.ExponentialBackOff{InitialInterval: firstBackoff, Multiplier: 2, MaxInterval: time.Minute}
	for rounds := 0; rounds < retries; rounds++ {
		failed := r.retryable(comparisons)
		if len(failed) == 0 {
			break
		}
		done := r.progress.DoneObjects.Load()
		if !supervise.Sleep(ctx, pauses.NextBackOff()) {
			return ctx.Err()
		}
		pool, poolCtx := supervise.WithContext(ctx)
		pool.SetLimit(r.workers())
		for _, a := range failed {
			pool.Go(func() error { return a.again(poolCtx) })
		}
		if err := pool.Wait(); err != nil {
			return err
		}
		if r.progress.DoneObjects.Load() > done { // an overloaded store takes some objects in each round
			pauses.Reset()
			rounds = 0
		}
	}
	return nil
}

// arrived returns nil if both sides agree on an object now, else the cause: an earlier attempt may have succeeded
// although its answer was lost, or the object may have been deleted at the source. A restore has lost such an object.
func (r *Pass) arrived(ctx context.Context, key string, cause error) error {
	source, err := r.from.Store.Stat(ctx, r.from.Prefix+key)
	gone := errors.Is(err, store.ErrNotFound) || err == nil && !r.carries(source)
	if err != nil && !gone {
		return err
	}
	target, err := r.to.Store.Stat(ctx, r.to.Prefix+key)
	notFound := errors.Is(err, store.ErrNotFound) || errors.Is(cause, store.ErrNotFound)
	if gone && !r.restores && notFound {
		r.vanished.Store(true)
		r.settling.noteMissed()
		return nil
	}
	if err != nil || gone {
		return cause
	}
	source.Key, target.Key = key, key
	if d, err := r.compare(ctx, newPair(source, target)); err != nil || d == equal || d == unsettled {
		return err
	}
	return cause
}

// failure returns the failed objects as an error, or nil if there are none. The caller holds mu, or no worker runs.
func (r *Pass) failure() error {
	f := &Failed{r.rejected.Count, maps.Clone(r.rejected.First)}
	for key, a := range r.failed {
		f.Add(key, a.err)
	}
	if f.Count == 0 {
		return nil
	}
	return f
}
