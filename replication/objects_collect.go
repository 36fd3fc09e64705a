package replication

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"
)

// collector is the part of a run that brings the writes at former sources from the target to the source. Only datasets that
// follow a service have it. See ADR 37.
type collector struct {
	source, target side
	back           *objectRun // from the target to the source
	start          time.Time  // of the run
	first          bool       // no run in this direction was complete
	resumed        bool       // first, or the last run was not complete
	unrecorded     bool       // the source lacks the knowledge that it is used

	created   atomic.Int64 // objects that the source lacked
	undecided atomic.Bool  // an object changed before its versions were compared

	mu        sync.Mutex
	collected knowledge // the versions that were given to back
}

// side is a store of a run, with its knowledge from before the listings.
type side struct {
	record
	knowledge
}

func (s side) had(v version) bool { return s.has(s.name, v) }

// relation compares the target of a pair with its source.
type relation int

const (
	unrelated  relation = iota // the rules for all datasets apply
	identical                  // both have the same version
	older                      // the source has had the version of the target
	newer                      // only the target has changed
	concurrent                 // both have changed
)

// durable is the time after which a host has written a file to its disk, also without fsync.
const durable = time.Minute

// startCollector reads the knowledge of both stores. from is the source.
func (r *objectRun) startCollector(ctx context.Context, j *job, from Location) error {
	c := &collector{source: side{record: j.dataset.record(from, r.from.Store)}, target: side{record: r.record}, start: r.progress.Started, collected: newKnowledge()}
	var errs [2]error
	c.source.knowledge, _, errs[0] = c.source.readKnowledge(ctx)
	c.target.knowledge, _, errs[1] = c.target.readKnowledge(ctx)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	c.unrecorded = c.source.Stores[from.Name].Used.IsZero()
	for name, w := range c.target.Stores {
		c.source.advance(name, writes{Used: w.Used})
	}
	written := target{Place: r.from}
	if from.Name == j.target.Name {
		written = r.home
	} else if _, collects := c.formerSources(); collects {
		if tested, err := j.open(ctx, from); err == nil { // a source that is full must still be copied
			written = tested
		}
	}
	c.source.file.Store = written.Store
	c.back = &objectRun{
		copier: newCopier(r.to, written.Place, written.features.PlainETags, r.limiter, r.progress), dataset: r.dataset, clock: r.clock, failed: map[string]attempt{},
	}
	c.back.reversed, c.back.versions, r.versions, r.collector = true, c.target.name, c.source.name, c
	return nil
}

func (c *collector) formerSources() (since time.Time, found bool) {
	return c.source.lacksSince(c.source.name)
}

// targetInUse reports whether clients may still write to the target. c may be nil.
func (c *collector) targetInUse() bool { return c != nil && c.source.inUse(c.target.name) }

// mayBeAhead reports whether the target of a pair may be a copy that the former source made after its last copy to the
// source. c may be nil.
func (c *collector) mayBeAhead(p pair) bool {
	if c == nil || !c.first {
		return false
	}
	since, found := c.formerSources()
	return found && !p.target.Modified.Before(since)
}

// relate compares the versions of a pair.
func (r *objectRun) relate(ctx context.Context, p pair) (rel relation, err error) {
	c := r.collector
	if c == nil || p.source.ETag == p.target.ETag && p.source.Size == p.target.Size {
		return unrelated, nil
	}
	defer func() {
		if outOfDate(err) {
			c.undecided.Store(true)
		}
	}()
	if p.missing() {
		return r.relateMissing(ctx, p)
	}
	var ours version
	theirs, copied, err := r.to.version(ctx, c.target.name, p.target)
	if err == nil && !p.extra() {
		ours, _, err = r.from.version(ctx, c.source.name, p.source)
	}
	if err != nil {
		return unrelated, err
	}
	switch rel = c.relate(p, ours, theirs, copied); {
	case rel == newer:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.collected.noteObject(theirs, p.target.Size)
	case rel == concurrent && p.source.Size == p.target.Size:
		if differ, err := r.contentsDiffer(ctx, p); !differ {
			return older, err
		}
	}
	return rel, nil
}

// relate compares the version of the target, theirs, with that of the source. copied reports that the target is a copy.
func (c *collector) relate(p pair, ours, theirs version, copied bool) relation {
	later := theirs.written.Sub(ours.written)
	switch {
	case theirs.id == ours.id && theirs.id != "" && p.source.Size == p.target.Size:
		return identical
	case c.source.had(theirs):
		return older
	case !c.source.inUse(theirs.store):
		return unrelated
	case p.extra(), ours.store != theirs.store && c.target.had(ours):
		return newer
	case ours.store != theirs.store:
		return concurrent
	case later > clockError, later > 0 && p.target.Size >= p.source.Size: // a loss of power can truncate a file
		return newer
	case later <= 0 && copied:
		return older
	}
	return concurrent
}

// relateMissing returns newer if an object was deleted at a former source. An object that the store may have lost with its
// power, or with its whole disk, is not deleted.
func (r *objectRun) relateMissing(ctx context.Context, p pair) (relation, error) {
	c := r.collector
	sameDisk := !c.target.Stores[c.target.name].Used.IsZero()
	if !r.dataset.Deletes || !c.targetInUse() || !sameDisk || !p.source.Modified.Before(r.direction.Since) {
		return unrelated, nil
	}
	ours, _, err := r.from.version(ctx, c.source.name, p.source)
	onDisk := ours.written.Add(durable).Before(c.source.Stores[c.target.name].Before)
	if err == nil && ours.store != "" && ours.written.Before(r.direction.Since) && onDisk && c.target.had(ours) {
		return newer, nil
	}
	return unrelated, err
}

// takeBack copies an object that only the target has to the source, or notes another change for collect.
func (r *objectRun) takeBack(ctx context.Context, p pair) error {
	c, p := r.collector, p.reversed()
	if !p.missing() {
		return c.back.changes.add(p)
	}
	c.created.Add(1)
	r.progress.find(p.source, true)
	return c.back.try(ctx, p, c.back.copying(p))
}

// collect overwrites and deletes the objects of the source that were changed at the target. If these are more than
// max_change, the target is damaged: the source wins, and the versions of the target are kept as conflicts.
func (r *objectRun) collect(ctx context.Context) error {
	c := r.collector
	back := c.back
	if back.trash, back.partial = r.trash, r.partial; r.partial {
		back.changes.dropDeletes()
	}
	r.targets -= int(c.created.Load())
	switch count := int64(back.changes.count); {
	case count == 0:
	case r.targets == 0 || r.tooMany(count, int64(r.sources)):
		clear(c.collected.Recent)
		if err := r.each(ctx, func(context.Context) iter.Seq2[pair, error] { return back.changes.all() }, r.overrule); err != nil {
			return err
		}
	default:
		if err := r.confirm(ctx); err != nil {
			return err
		}
		if err := back.apply(ctx); err != nil {
			return err
		}
	}
	if err := back.retry(ctx, false); err != nil || back.failure() != nil || back.copied.Load() == 0 {
		return err // an object that fails does not stop the other direction: see finishCollector
	}
	if err := back.to.Store.Sync(ctx); err != nil {
		return err
	}
	return c.source.addKnowledge(ctx, c.collected)
}

// overrule restores an object of the source at the target. p is reversed.
func (r *objectRun) overrule(ctx context.Context, p pair) error {
	if p = p.reversed(); p.missing() {
		return r.try(ctx, p, r.copying(p))
	}
	p.conflict = true
	return r.changes.add(p)
}

// doWithCollector is do for a dataset that follows a service.
func (r *objectRun) doWithCollector(ctx context.Context) error {
	pending, err := newSpool(r.spoolDir)
	if err != nil {
		return err
	}
	defer pending.close()
	r.collector.back.changes = &changes{spool: pending}
	if r.discard {
		err = r.discardConflicts(ctx)
	}
	if err == nil {
		err = r.do(ctx)
	}
	if err == nil {
		err = r.finishCollector(ctx)
	}
	if err == nil {
		r.lost, err = r.listConflicts(ctx)
	}
	return err
}

// finishCollector gives both stores the knowledge of the other, after a complete run.
func (r *objectRun) finishCollector(ctx context.Context) error {
	c := r.collector
	if err := c.back.failure(); err != nil || c.undecided.Load() {
		return err
	}
	_, collects := c.formerSources()
	listed := c.start.Add(-clockError)
	both := newKnowledge()
	both.merge(c.source.knowledge)
	both.merge(c.target.knowledge)
	both.merge(c.collected)
	both.Listed = time.Time{} // each store has its own
	both.advance(c.source.name, writes{Before: listed, Used: c.start})
	if c.targetInUse() {
		both.advance(c.target.name, writes{Before: listed})
		if c.resumed || c.back.copied.Load() > 0 {
			both.advance(c.target.name, writes{Used: c.start})
		}
	}
	err := c.target.addKnowledge(ctx, both)
	if collects || c.unrecorded {
		err = cmp.Or(err, c.source.addKnowledge(ctx, both))
	}
	if err == nil {
		c.target.knowledge = both
	}
	return cmp.Or(err, c.back.expireTrash(ctx))
}

// known returns State.Collected after a complete run.
func (c *collector) known() map[string]time.Time {
	times := map[string]time.Time{}
	for name := range c.source.Stores {
		if c.source.inUse(name) {
			times[name] = c.target.Stores[name].Before
		}
	}
	times[c.source.name] = c.target.Stores[c.source.name].Before
	return times
}
