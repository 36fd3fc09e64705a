package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/store"
)

// collector is the part of a run that brings the writes at former sources from the target to the source. Only datasets that
// follow a service have it. See ADR 37.
type collector struct {
	source, target side
	back           *Pass     // from the target to the source
	start          time.Time // of the run
	first          bool      // no run in this direction was complete
	resumed        bool      // first, or the last run was not complete
	folder         bool      // the source is a directory

	doubtful *spool       // objects of the target that the source lacks, but seems to have had
	created  atomic.Int64 // objects that the source lacked

	mu        sync.Mutex
	collected knowledge       // the versions that back has copied
	arrived   Kept            // their keys
	missing   map[string]bool // the keys that back must still copy
	deleted   map[string]bool // by baseName: the objects that were deleted at the target
}

// side is a store of a run, with its knowledge from before the listings.
type side struct {
	Ledger
	knowledge
}

func (s side) had(v version) bool { return s.has(s.Name, v) }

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

// Collect makes the pass also bring the writes at former sources from the target to the source. It
// reads the ledgers of both stores. folder reports that the source is a directory.
//
// writable returns the source as a place for writes, with its features. needed is false if the
// pass expects no such writes, so that the source needs no test.
func (r *Pass) Collect(ctx context.Context, source, target Ledger, folder bool, writable func(needed bool) (Place, store.Features)) error {
	c := &collector{source: side{Ledger: source}, target: side{Ledger: target}, start: r.progress.Started, collected: newKnowledge()}
	c.folder = folder
	c.deleted, c.missing = map[string]bool{}, map[string]bool{}
	var errs [2]error
	c.source.knowledge, _, errs[0] = c.source.readKnowledge(ctx)
	c.target.knowledge, _, errs[1] = c.target.readKnowledge(ctx)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	if err := c.recordUse(ctx); err != nil {
		return err
	}
	_, collects := c.formerSources()
	written, features := writable(collects)
	c.source.Store = written.Store
	if c.targetInUse() {
		r.expectWritesAtTarget()
	}
	c.back = &Pass{
		copier: newCopier(r.to, written.inUse(), features.PlainETags, r.limiter, r.progress), failed: map[string]attempt{},
		opts: Options{Dataset: r.opts.Dataset, Trash: r.opts.Trash, Clock: r.opts.Clock},
	}
	c.back.reversed, c.back.versions, r.versions, r.collector = true, c.target.Name, c.source.Name, c
	c.back.arrival = func(key string, o store.Object) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.collected.noteObject(versionOf(c.target.Name, key, o), o.Size)
		if !isFolder(o) {
			c.arrived.with(key)
		}
	}
	c.back.arrives = func(key string) { c.setMissing(key, false) }
	return nil
}

// setMissing notes whether the source lacks the version of a key that a former source has.
func (c *collector) setMissing(key string, missing bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if missing {
		c.missing[key] = true
	} else {
		delete(c.missing, key)
	}
}

// stillMissing returns Findings.Missing.
func (c *collector) stillMissing() (list *Kept) {
	for _, key := range slices.Sorted(maps.Keys(c.missing)) {
		list = list.with(key)
	}
	return list
}

// recordUse tells each side which stores are in use. The target must know that before it gets their files: otherwise they
// would be deleted after a failover if no run was complete.
func (c *collector) recordUse(ctx context.Context) error {
	used := newKnowledge()
	used.advance(c.source.Name, writes{Used: c.start})
	var err error
	if c.source.Stores[c.source.Name].Used.IsZero() {
		err = c.source.addKnowledge(ctx, used)
	}
	for name, w := range c.target.Stores {
		c.source.advance(name, writes{Used: w.Used})
	}
	for name, w := range c.source.Stores {
		if c.source.inUse(name) && name != c.target.Name {
			used.advance(name, writes{Used: w.Used})
		}
	}
	for name := range used.Stores {
		if !c.target.inUse(name) {
			return cmp.Or(err, c.target.addKnowledge(ctx, used))
		}
	}
	return err
}

func (c *collector) formerSources() (since time.Time, found bool) {
	return c.source.lacksSince(c.source.Name)
}

// targetInUse reports whether clients may still write to the target. c may be nil.
func (c *collector) targetInUse() bool { return c != nil && c.source.inUse(c.target.Name) }

// targetHasServed reports whether the target is a former source. c may be nil.
func (c *collector) targetHasServed() bool {
	return c != nil && !c.source.Stores[c.target.Name].Used.IsZero()
}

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
func (r *Pass) relate(ctx context.Context, p pair) (relation, error) {
	c := r.collector
	if c == nil || p.source.ETag == p.target.ETag && p.source.Size == p.target.Size {
		return unrelated, nil
	}
	if p.missing() {
		return r.relateMissing(ctx, p)
	}
	var ours version
	theirs, copied, err := r.to.version(ctx, c.target.Name, p.target)
	if err == nil && !p.extra() {
		if ours, _, err = r.from.version(ctx, c.source.Name, p.source); outOfDate(err) {
			ours, err = version{store: c.source.Name, written: time.Now(), visible: time.Now()}, nil
		}
	}
	if err != nil {
		return unrelated, err
	}
	fromSource := copied && !r.targetBeforeReversal(p) // so the source has had it, whatever was excluded since
	rel := c.relate(p, ours, theirs, copied, r.wasExcluded(p.key) && !fromSource)
	writtenAtTarget := rel == concurrent || rel == newer
	sameSize := !p.extra() && p.source.Size == p.target.Size
	if writtenAtTarget && sameSize { // chown and touch look like writes
		if differ, err := r.contentsDiffer(ctx, p); !differ && !outOfDate(err) {
			return older, err
		}
	}
	return rel, nil
}

// relate compares the version of the target, theirs, with that of the source. copied reports that the target is a copy.
// excluded reports that earlier runs have left out the key, so the knowledge of the stores does not apply to it.
func (c *collector) relate(p pair, ours, theirs version, copied, excluded bool) relation {
	later := theirs.written.Sub(ours.written)
	switch {
	case theirs.id == ours.id && theirs.id != "" && p.source.Size == p.target.Size:
		return identical
	case !excluded && c.source.had(theirs):
		return older
	case !c.source.inUse(theirs.store):
		return unrelated
	case p.extra(), ours.store != theirs.store && !excluded && c.target.had(ours):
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
// power, its disk or a revert is not deleted, and neither is one that was excluded. Nor is an original in a directory: it
// looks old if its folder was renamed.
func (r *Pass) relateMissing(ctx context.Context, p pair) (relation, error) {
	c := r.collector
	sameDisk := !c.target.Stores[c.target.Name].Used.IsZero()
	if !r.opts.Deletes || !c.targetInUse() || r.wasExcluded(p.key) {
		return unrelated, nil
	}
	beforeReversal := p.source.Modified.Before(r.opts.Since)
	if !sameDisk || r.opts.TargetIsOlder || !beforeReversal {
		return unrelated, nil
	}
	ours, copied, err := r.from.version(ctx, c.source.Name, p.source)
	originalInFolder := c.folder && !copied
	if err != nil || ours.store == "" || originalInFolder {
		return unrelated, err
	}
	onDisk := ours.written.Add(durable).Before(c.source.Stores[c.target.Name].Before)
	if !onDisk || !ours.written.Before(r.opts.Since) || !c.target.had(ours) {
		return unrelated, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deleted[baseName(p.source)] = true
	return newer, nil
}

// baseName identifies an object whose folder may have been renamed.
func baseName(o store.Object) string { return fmt.Sprint(o.Size, " ", path.Base(o.Key)) }

// settle deletes or overwrites an object that the source has had, unless it may be a deleted object in a renamed folder.
func (r *Pass) settle(ctx context.Context, p pair) error {
	switch mayBeMoved := r.collector.deleted[baseName(p.target)]; {
	case mayBeMoved && p.extra():
		return r.takeBack(ctx, p)
	case mayBeMoved: // its times can't tell which version is newer, and no store may have its content elsewhere
		return r.overwriteMoved(ctx, p)
	}
	return r.noteChange(p)
}

// overwriteMoved keeps the target of a pair as a conflict, and notes its overwrite. The conflict can't wait for that: once
// collect has deleted the former name at the source, no later run can tell that the object was moved.
func (r *Pass) overwriteMoved(ctx context.Context, p pair) error {
	moved := p.target
	moved.Key = r.to.Prefix + p.key
	switch err := keepFormer(ctx, r.to.Store, moved, r.conflictFolder(), p.key); {
	case outOfDate(err):
		return nil // the next run lists the change
	case err != nil:
		return fmt.Errorf("keep %s as a conflict: %w", p.key, err)
	}
	r.discarded.Add(1) // nothing is lost, so it does not block the run
	return r.noteChange(p)
}

// takeBack copies an object that only the target has to the source, or notes another change for collect.
func (r *Pass) takeBack(ctx context.Context, p pair) error {
	c, p := r.collector, p.reversed()
	switch {
	case r.listsAgain(): // collect is over, so it is left to the next run
		return nil
	case p.isFolder() && p.missing():
		c.back.addFolder(ctx, p.source)
		return nil
	case p.isFolder():
		r.folders.noteMissing(p.target) // in case the source keeps it
		return c.back.noteChange(p)
	}
	if !p.extra() {
		c.setMissing(p.key, true)
	}
	if !p.missing() {
		return c.back.noteChange(p)
	}
	c.created.Add(1)
	r.progress.Find(p.source, true)
	return c.back.try(ctx, p, c.back.copying(p))
}

// collect overwrites and deletes the objects of the source that were changed at the target. If these are more than
// max_change, or if the target lacks a volume, it is damaged: the source wins, and the versions of the target are kept
// as conflicts.
func (r *Pass) collect(ctx context.Context) error {
	c := r.collector
	if err := r.each(ctx, c.doubtful.list, r.settle); err != nil {
		return err
	}
	back := c.back
	back.scanned = true
	back.trash = r.trash
	back.partial = r.partial
	if r.partial {
		back.dropDeletes()
	}
	r.targets -= int(c.created.Load())
	lacksVolume := len(r.missingVolumes(r.opts.Target, r.target)) > 0
	switch count := int64(back.changes.count); {
	case count == 0 && len(back.folders.removable) == 0:
	case r.targets == 0 || lacksVolume || r.tooMany(count, int64(r.sources)):
		if err := r.each(ctx, back.changes.list, r.overrule); err != nil {
			return err
		}
	default:
		if err := r.opts.Confirm(ctx); err != nil {
			return err
		}
		back.expectChanges()
		if err := back.apply(ctx); err != nil {
			return err
		}
	}
	// An object that fails does not stop the other direction: see finishCollector.
	if err := back.retry(ctx, false); err != nil {
		return err
	}
	for key := range back.folders.due { // their times at the source have changed
		r.folders.note(key, altered)
	}
	// The folders that the source had keep their attributes: the site that serves wins.
	return back.finishFolders(ctx, outdated, "")
}

// recordCollected adds the copies of this run to the knowledge of the source, also if the run has failed.
func (c *collector) recordCollected(ctx context.Context) error {
	if c.back.copied.Load() == 0 {
		return nil
	}
	if err := c.back.to.Store.Sync(ctx); err != nil {
		return err
	}
	return c.source.addKnowledge(ctx, c.collected)
}

// overrule restores an object of the source at the target. p is reversed.
func (r *Pass) overrule(ctx context.Context, p pair) error {
	if p = p.reversed(); p.missing() {
		return r.try(ctx, p, r.copying(p))
	}
	r.collector.setMissing(p.key, false) // it is listed as a conflict
	p.conflict = true
	r.discarded.Add(1) // nothing is lost, so it does not block the run
	return r.noteChange(p)
}

// doWithCollector is do for a dataset that follows a service.
func (r *Pass) doWithCollector(ctx context.Context) error {
	pending, err := newSpool(r.opts.SpoolDir)
	if err != nil {
		return err
	}
	defer pending.close()
	c := r.collector
	c.doubtful, err = newSpool(r.opts.SpoolDir)
	if err != nil {
		return err
	}
	defer c.doubtful.close()
	c.back.changes = &changes{spool: pending}
	if r.opts.Discard {
		err = r.discardConflicts(ctx)
	}
	if err == nil {
		err = r.do(ctx)
		err = cmp.Or(err, c.recordCollected(ctx))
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
func (r *Pass) finishCollector(ctx context.Context) error {
	c := r.collector
	_, trusted := r.opts.Clock.Now()
	if err := c.back.failure(); err != nil || !trusted {
		return err
	}
	_, collects := c.formerSources()
	listed := c.start.Add(-clockError)
	both := newKnowledge()
	both.merge(c.source.knowledge)
	both.merge(c.target.knowledge)
	both.merge(c.collected)
	both.Listed = time.Time{} // each store has its own
	both.advance(c.source.Name, writes{Before: listed, Used: c.start})
	if c.targetInUse() {
		both.advance(c.target.Name, writes{Before: listed})
		if c.resumed || c.back.copied.Load() > 0 {
			both.advance(c.target.Name, writes{Used: c.start})
		}
	}
	err := c.target.addKnowledge(ctx, both)
	if collects {
		err = cmp.Or(err, c.source.addKnowledge(ctx, both))
	}
	if err == nil {
		c.target.knowledge = both
	}
	return cmp.Or(err, c.back.expireTrash(ctx))
}

// known returns Findings.Collected after a complete run.
func (c *collector) known() map[string]time.Time {
	times := map[string]time.Time{}
	for name := range c.source.Stores {
		if c.source.inUse(name) {
			times[name] = c.target.Stores[name].Before
		}
	}
	times[c.source.Name] = c.target.Stores[c.source.Name].Before
	return times
}
