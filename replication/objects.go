package replication

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
)

// objectMethod copies the objects of a store one by one.
type objectMethod struct{ Dataset }

// mostFailures is the number of failures in a row after which an owner that can't read the source leaves the lease to others.
const mostFailures = 3

func (objectMethod) own(ctx context.Context, j *job, home target) bool {
	return j.work(ctx, home, func(failures int) bool {
		if failures < mostFailures {
			return false
		}
		err := j.readSource(ctx)
		if err == nil || ctx.Err() != nil {
			return false
		}
		j.log.Warn("this node can't read the source and leaves the dataset to other nodes", "error", err)
		return true
	})
}

func (m objectMethod) run(ctx context.Context, j *job, r request, p *meter.Progress) result {
	o := m.options(j, r, p)
	pass, before, err := j.openPass(ctx, r, &o)
	if err != nil {
		return result{err: err, update: func(*State) {}}
	}
	j.report(func(s *State) {
		s.Features = o.Features
		if o.CompareTime > 0 {
			s.Until = p.Started.Add(o.CompareTime + s.Took)
		}
		pass.Begin(&s.Findings, s.CompleteTo.IsZero(), !s.Troubled.IsZero())
	})
	done, err := pass.Run(ctx)
	if err := before.advance(ctx, done.Copied > 0, err == nil || r.accept); err != nil && ctx.Err() == nil {
		j.log.Warn("the generation of a copy can't be stored", "error", err)
	}
	update := func(s *State) {
		if r.full {
			s.finishFull(r.remainder.Started, done, err)
		}
		special := s.Special
		pass.Finish(&s.Findings, err)
		j.logSpecial(special, s.Special)
	}
	return result{
		err: err, warning: done.Warning, completeTo: p.Started, objects: done.Objects, copied: done.Copied,
		waited: done.Waited, unverified: done.Unverified != nil, update: update,
	}
}

// logSpecial names the entries that no copy has, unless the last run has found the same ones.
func (j *job) logSpecial(before, now *objects.Kept) {
	if now != nil && (before == nil || before.Text() != now.Text()) {
		j.log.Info("sockets, pipes and devices are not copied", "files", now.Text())
	}
}

// mostCompared is the number of objects that a part of a full run compares at most. They wait for the workers in a file
// that has enough room for them and for new objects, so that the listing does not wait. Only tests change it.
var mostCompared = objects.MostWaiting / 2

// options returns the options of a run, except for those about its stores.
func (m objectMethod) options(j *job, r request, p *meter.Progress) objects.Options {
	o := objects.Options{
		Dataset: m.Name, Deletes: m.Deletes, MaxChange: m.MaxChange, Trash: m.Trash, Accept: r.accept, Discard: r.discard,
		Since: r.direction.Since, Diverged: r.direction.Diverged, Full: r.full, Remainder: r.remainder,
		SpoolDir: j.cfg.Folder, Clock: j.clock, Limiter: j.limiter, Progress: p, Exclude: m.Exclude,
	}
	o.MayWait = func() bool { return j.mayWaitForBackup(r) }
	o.Waiting = func(waits bool) {
		if waits {
			j.awaits("a backup of its target")
		} else {
			j.awaits("")
		}
	}
	// If incremental runs wait for a part of a full run, it compares for half of their interval. The second half is left
	// for copying, or a change right after the listing would wait for two intervals.
	if now := time.Now(); r.full && !r.paused && m.Incremental != nil {
		o.CompareTime, o.CompareCount = m.Incremental.Next(now).Sub(now)/2, mostCompared
	}
	return o
}

// openPass opens the stores of a run, adds them to the options, and returns the pass and the generations of the stores.
// The store with the lease is open already.
func (j *job) openPass(ctx context.Context, r request, o *objects.Options) (*objects.Pass, generations, error) {
	from, to, err := j.ends(r.direction)
	if err != nil {
		return nil, generations{}, err
	}
	home := j.dataset.record(j.target, r.home.Store)
	known, err := j.knownDirection(ctx)
	if err := cmp.Or(err, follow(ctx, r.direction, known, home)); err != nil {
		return nil, generations{}, err
	}
	written, other := r.home, record{}
	if to.Name == j.target.Name {
		o.From, err = j.dataset.Open(from)
		other = j.dataset.record(from, o.From.Store)
	} else if written, err = j.open(ctx, to); err == nil {
		o.From, other = r.home.Place, j.dataset.record(to, written.Store)
	}
	if err == nil {
		err = agree(ctx, r.direction, home, other)
	}
	if err != nil {
		return nil, generations{}, err
	}
	o.Features, err = written.currentFeatures(ctx)
	if err != nil {
		return nil, generations{}, err
	}
	atSource, atTarget := j.dataset.record(from, o.From.Store), j.dataset.record(to, written.Store)
	before, err := readGenerations(ctx, atSource, atTarget)
	if err != nil {
		return nil, generations{}, err
	}
	o.SourceIsOlder, o.TargetIsOlder = before.checkSource, before.targetIsOlder()
	o.To, o.Source, o.Target = written.Place, from.Name, to.Name
	o.Confirm = func(ctx context.Context) error { return atTarget.confirm(ctx, r.direction) }
	pass := objects.NewPass(*o)
	if j.dataset.Service == "" {
		return pass, before, nil
	}
	writable := func(needed bool) (objects.Place, store.Features) {
		if from.Name == j.target.Name {
			return r.home.Place, r.home.features
		}
		if needed {
			if tested, err := j.open(ctx, from); err == nil { // a source that is full must still be copied
				return tested.Place, tested.features
			}
		}
		return o.From, store.Features{}
	}
	return pass, before, pass.Collect(ctx, atSource.ledger(), atTarget.ledger(), from.Dir != "", writable)
}

// finishFull sets the result of a full run, or of a part of it. If it was blocked or failed as a whole, it is repeated.
func (s *State) finishFull(started time.Time, done objects.Result, err error) {
	if s.Condition == Blocked || err != nil && s.Failed == nil {
		return
	}
	s.Remainder = done.Remainder
	if done.Remainder == nil {
		s.Full = started
	}
	if done.Remainder == nil || done.Unverified != nil {
		s.Unverified = done.Unverified
	}
}

func (m objectMethod) points() (pointMethod, error) {
	return pointMethod{}, fmt.Errorf("%s: %w", m.Name, ErrNoPoints)
}

func (objectMethod) restorable(context.Context, string, func(error)) (Restorable, error) {
	return Restorable{}, ErrNoPoints
}
