package objects

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// Options describe a pass.
type Options struct {
	Dataset  string // its name is part of the folders for the trash and for conflicts
	From, To Place
	Source   string         // name of the store of From
	Target   string         // name of the store of To
	Features store.Features // of that store

	Exclude   exclude.Patterns // neither copied nor deleted. A store.Tree must have the same
	Deletes   bool             // propagate deletes
	MaxChange float64          // share of the target that the pass may overwrite or delete
	Trash     time.Duration    // how long overwritten and deleted objects are kept
	Accept    bool             // apply the changes that would block the pass
	Discard   bool             // also overwrite and delete the objects that would be kept

	// Since is the time of the last change of the direction, and Diverged the time from which
	// programs wrote to both sides before that change. Each is zero if that never happened.
	Since, Diverged time.Time
	// Confirm must return an error if the direction was changed after the pass began. It is called
	// between the listings and the first overwrite or delete.
	Confirm func(context.Context) error
	// SourceIsOlder reports whether the target has changes from a later state of the source. It is
	// called like Confirm, and may be nil.
	SourceIsOlder func(context.Context) (bool, error)
	// TargetIsOlder reports that the target has gone back in time, so it lacks objects that nobody has deleted.
	TargetIsOlder bool
	// MayWait reports whether the pass may go on waiting for a backup that holds the target: see MarkerKey.
	// It is called again and again. If it is nil, the pass never waits.
	MayWait func() bool
	// Waiting is called when that wait begins and ends. It may be nil.
	Waiting func(waits bool)

	Full      bool      // also verify the contents
	Remainder Remainder // of the full run when this pass begins
	// CompareTime and CompareCount limit the part of a full run that this pass verifies. There is
	// no limit if CompareTime is 0. CompareCount must be below MostWaiting.
	CompareTime  time.Duration
	CompareCount int

	SpoolDir string // for pending changes; empty: the folder for temporary files
	Clock    backup.Clock
	Limiter  *meter.Limiter
	Progress *meter.Progress // its field Started is the start of the pass
}

// Result is the result of a pass, also of a pass that has failed.
type Result struct {
	Objects int    // at the source
	Copied  int64  // objects that were copied, overwritten or deleted
	Warning string // about a complete pass, or ""
	// Unverified are the objects that the full run could not compare or repair until now, or nil.
	Unverified *Failed
	Remainder  *Remainder    // nil unless the full run has not reached the end of the dataset
	Waited     time.Duration // for backups of the target
}

// Pass copies the objects of a source to a target once. Call Collect if the dataset follows a
// service, and then Begin, Run and Finish.
type Pass struct {
	*copier
	opts Options

	history    TargetHistory
	first      bool       // the first run after a change of the direction
	keepBefore time.Time  // see Findings.KeepBefore
	collector  *collector // nil unless the dataset follows a service
	lost       *Kept      // see Findings.Conflicts

	volumes    map[string][]string // Findings.Volumes before this pass
	exclusions exclusions

	source, target survey           // of the first listings
	obstructed     *spool           // new objects whose place is taken until the deletes; nil after those
	arrives        func(key string) // is called for each object that needs no further attempt; may be nil

	sources, targets int  // files and links in the listings
	partial          bool // the listings lack objects, so nothing may be deleted
	scanned          bool // all objects of the listings were compared
	changes          *changes
	discarded        atomic.Int64 // changes that do not count for max_change
	trash            string       // folder for the objects that are overwritten or deleted
	plainSource      atomic.Bool  // the ETag of an object at the source was found to be its MD5
	vanished         atomic.Bool  // a listed object was missing at the source when it was copied

	compared, differing atomic.Int64 // objects whose contents were compared, and those of them that must be replaced

	mu          sync.Mutex
	until       time.Time          // the end of comparing, or zero
	next        string             // the first key whose object was not compared, or empty
	failed      map[string]attempt // by key; they are tried again
	rejected    Failed             // objects for which another attempt is useless
	allRejected map[string]string  // their errors by key; nil unless all are needed
	unverified  *Failed            // see Result.Unverified
	kept        *Kept              // see Findings.Kept
	foreign     *Kept              // see Findings.Foreign
	closed      *Kept              // see Findings.Closed
	undone      *Kept              // objects whose metadata is replaced, although the target is younger than the source
	conflicts   int                // objects in foreign that the source has too
	keptOld     bool               // an object from before the store was a target is kept
}

// MostWaiting is the number of objects that wait for a worker in a file. Then the listing waits too.
const MostWaiting = 1_000_000

const (
	countedFrom  = 50     // objects at the target from which max_change applies
	mostFailed   = 10_000 // objects that are tried again; a run with more ends
	retries      = 6      // of the failed objects, without a success of any
	atOnce       = 3      // copies of a file that changes, until it counts as failed
	firstBackoff = time.Second
)

// NewPass returns a pass. It sends no request.
func NewPass(o Options) *Pass {
	r := &Pass{copier: newCopier(o.From.inUse(), o.To, o.Features.PlainETags, o.Limiter, o.Progress), opts: o, unverified: o.Remainder.Unverified.clone()}
	r.exclude = o.Exclude
	if o.To.Store.IsTree() {
		r.marker = &marker{store: o.To.Store, dataset: o.Dataset, target: o.Target, mayWait: o.MayWait, waiting: o.Waiting}
		r.marker.exclude = encodePatterns(o.Exclude)
	}
	return r
}

// expectWritesAtTarget makes the pass notice changes of copies at a former source.
func (r *Pass) expectWritesAtTarget() {
	if r.to.Store.IsTree() {
		r.to.Store = observed{r.opts.To.inUse().Store, r.beforeChange}
	}
}

// Run returns nil if everything that was at the source when the pass began is at the target. The
// error has a *BlockedError if changes were not applied, and a *Failed if single objects have failed.
func (r *Pass) Run(ctx context.Context) (_ Result, err error) {
	if r.collector != nil {
		err = r.doWithCollector(ctx)
	} else {
		err = r.do(ctx)
	}
	return Result{
		Objects: r.sources, Copied: r.copied.Load(), Warning: r.warning(),
		Unverified: r.unverified, Remainder: r.remainder(), Waited: r.marker.hasWaited(),
	}, err
}

// do returns nil if everything that was at the source when it began is at the target.
func (r *Pass) do(ctx context.Context) error {
	if err := r.awaitDirection(ctx); err != nil {
		return err
	}
	blocked, err := r.transfer(ctx)
	allCopied := blocked == nil && err == nil && r.conflicts == 0
	r.marker.end(ctx, allCopied && !r.settling.unsettled())
	switch {
	case blocked == nil:
		return cmp.Or(r.clean(ctx, err), r.conflict())
	case err == nil, errors.As(err, new(*Failed)):
		return errors.Join(blocked, err)
	}
	return err
}

// transfer copies the dataset. It also returns the reason why overwrites and deletes were not applied, or nil.
func (r *Pass) transfer(ctx context.Context) (*BlockedError, error) {
	pending, err := newSpool(r.opts.SpoolDir)
	if err != nil {
		return nil, err
	}
	r.changes = &changes{spool: pending}
	defer func() { r.changes.close() }() // later listings can replace them
	r.obstructed, err = newSpool(r.opts.SpoolDir)
	if err != nil {
		return nil, err
	}
	defer r.obstructed.close()
	endSettling, err := r.beginSettling()
	if err != nil {
		return nil, err
	}
	defer endSettling(ctx)
	r.failed = map[string]attempt{}
	defer r.noteUnverified()

	if err := r.copyNew(ctx); err != nil {
		return nil, err
	}
	blocked, err := r.changeFormer(ctx)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(r.copyRest(ctx), r.failure()); err != nil {
		if ctx.Err() == nil {
			_ = r.to.Store.Sync(ctx) // for the other objects; the first error names the cause
		}
		return blocked, err
	}
	return blocked, cmp.Or(r.checkSource(ctx), r.to.Store.Sync(ctx))
}

// copyNew lists both sides, copies the new objects, and notes the other changes.
func (r *Pass) copyNew(ctx context.Context) error {
	if err := r.each(ctx, r.scan, r.handle); err != nil {
		return err
	}
	r.until = time.Time{} // else the next run would begin with the objects that failed
	if err := r.retry(ctx, true); err != nil {
		return err
	}
	if err := r.outage(ctx); err != nil {
		return err
	}
	r.scanned = true
	r.replaceUnreadable()
	r.trash = r.trashFolder()
	if r.trees && !r.target.top.Entry.HasTimeOf(r.source.top.Entry) {
		r.folders.note("", altered)
	}
	if r.collector != nil {
		return r.collect(ctx)
	}
	return nil
}

// changeFormer overwrites and deletes. If it must not, it returns the reason.
func (r *Pass) changeFormer(ctx context.Context) (*BlockedError, error) {
	blocked, err := r.checkChanges(ctx)
	if blocked != nil || err != nil {
		return blocked, err
	}
	r.expectChanges()
	if r.settling != nil {
		if err := r.settleChanges(ctx); err != nil {
			return nil, err
		}
	}
	if r.listsAgain() { // the damage may have begun during the run
		if blocked, err := r.checkChanges(ctx); blocked != nil || err != nil {
			return blocked, err
		}
	}
	if r.changes.count+len(r.folders.removable) == 0 {
		return nil, nil
	}
	if err := r.opts.Confirm(ctx); err != nil {
		return nil, err
	}
	return nil, r.apply(ctx)
}

// checkChanges returns the reason not to apply the changes that were noted, or nil.
func (r *Pass) checkChanges(ctx context.Context) (*BlockedError, error) {
	if r.partial {
		r.dropDeletes()
	}
	if r.opts.Accept {
		return nil, nil
	}
	// It comes first: before an operator accepts many changes, the reason must say that they are old.
	if blocked, err := r.olderSource(ctx); blocked != nil || err != nil {
		return blocked, err
	}
	if blocked, err := r.unmountedSource(ctx); blocked != nil || err != nil {
		return blocked, err
	}
	if blocked := r.blockReason(); blocked != nil {
		return blocked, nil
	}
	return r.duringRestore(ctx)
}

// dropDeletes keeps all entries at the target, because the listings lack some.
func (r *Pass) dropDeletes() {
	r.changes.dropDeletes()
	clear(r.folders.removable)
}

// copyRest copies the new objects that had to wait for a delete or have failed, and then finishes the folders.
func (r *Pass) copyRest(ctx context.Context) error {
	obstructed := r.obstructed
	r.obstructed = nil
	err := r.each(ctx, obstructed.list, func(ctx context.Context, p pair) error { return r.try(ctx, p, r.copying(p)) })
	if err == nil {
		err = r.retry(ctx, false)
	}
	if err != nil {
		return err
	}
	return r.finishFolders(ctx, altered, "")
}

var errBecameEmpty = errors.New("the source became empty while it was copied")

// checkSource returns an error if objects vanished while they were copied, and none are left: they were not deleted, but
// the source was destroyed or unmounted.
func (r *Pass) checkSource(ctx context.Context) error {
	if !r.vanished.Load() {
		return nil
	}
	for _, err := range r.from.List(ctx, "") {
		return err
	}
	return errBecameEmpty
}

// each calls handle for the pairs of a listing, several at the same time. Pairs for which no worker is free wait in a
// file, so that the listing ends early and the backlog is known.
func (r *Pass) each(ctx context.Context, list func(context.Context) iter.Seq2[pair, error], handle func(context.Context, pair) error) error {
	waiting, err := newSpool(r.opts.SpoolDir)
	if err != nil {
		return err
	}
	defer waiting.close()
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(r.workers())
	var listing error
	for p, err := range list(poolCtx) {
		work := func() error { return handle(poolCtx, p) }
		if err == nil && waiting.count >= MostWaiting {
			pool.Go(work)
		} else if err == nil && !pool.TryGo(work) {
			err = waiting.add(p)
		}
		if err != nil {
			listing = err
			break
		}
	}
	for p, err := range waiting.all() { // also after an incomplete listing: new objects are good
		if err = cmp.Or(err, poolCtx.Err()); err != nil {
			listing = cmp.Or(listing, err)
			break
		}
		pool.Go(func() error { return handle(poolCtx, p) })
	}
	if err := pool.Wait(); err != nil { // it is the cause if the listing was canceled
		return err
	}
	return listing
}

// pairs lists both sides. Objects that a listing leaves out count as failed.
func (r *Pass) pairs(ctx context.Context, below string) iter.Seq2[pair, error] {
	return func(yield func(pair, error) bool) {
		for p, err := range merge(r.listing(ctx, r.from, below, r.opts.SpoolDir, &r.source), r.targetListing(ctx, below)) {
			if u := unlisted(err); u != nil {
				r.partial = true
				if err = r.fail(ctx, u.Key, attempt{err: u}); err == nil {
					continue
				}
			}
			if !yield(p, err) || err != nil {
				return
			}
		}
	}
}

// targetListing lists the target. If a file or link has the name of its folder, a restore finds it empty.
func (r *Pass) targetListing(ctx context.Context, below string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range r.listing(ctx, r.to, below, r.opts.SpoolDir, &r.target) {
			if r.restores && errors.Is(err, store.ErrInTheWay) || !yield(o, err) {
				return
			}
		}
	}
}

// scan lists both sides. It returns the objects that must be copied or compared, and those that the source lacks.
func (r *Pass) scan(ctx context.Context) iter.Seq2[pair, error] {
	return func(yield func(pair, error) bool) {
		comparing := 0 // objects
		var twins twins
		for p, err := range r.pairs(ctx, "") {
			if err != nil {
				yield(p, err)
				return
			}
			// Even if deletes are kept, an entry of another type takes the place of a copy.
			if former, found := twins.displaced(p); found && !r.opts.Deletes && !yield(former, nil) {
				return
			}
			onBothSides := !p.extra() && !p.missing()
			if p.isFolder() && onBothSides {
				r.compareFolders(ctx, p)
				continue
			}
			if !p.extra() && !p.isFolder() {
				r.sources++
			}
			if !p.missing() && !p.isFolder() {
				r.targets++
			}
			verifies := onBothSides && r.verifies(p.key) && !r.postpone(p.key, comparing)
			if verifies {
				comparing++
			}
			switch {
			case p.extra() && !r.opts.Deletes && r.examined(p):
				continue
			case p.extra(), p.isFolder():
			case verifies || p.missing():
				r.progress.Find(p.source, true)
			case !r.alike(p) || r.recent(p) || r.rewritten(p):
				r.progress.Find(p.source, false)
			default:
				continue
			}
			if !yield(p, nil) {
				return
			}
		}
		r.startLimit()
	}
}

// handle copies a new object, or notes another change. Its error ends the run.
func (r *Pass) handle(ctx context.Context, p pair) error {
	if p.missing() {
		return r.handleMissing(ctx, p)
	}
	if p.extra() {
		return r.handleExtra(ctx, p)
	}
	d, err := r.compare(ctx, p)
	rel, foreign := unrelated, false
	mayDiffer := d != equal || r.verifies(p.key) || r.recent(p)
	if err == nil && mayDiffer {
		switch rel, foreign, err = r.classify(ctx, p); {
		case foreign, rel == newer, rel == concurrent:
			d = different
		case rel == identical && d == different:
			d = equal
		}
	}
	looksEqual := err == nil && d == equal
	p.compared = looksEqual && r.verifies(p.key) && !r.postpone(p.key, 0)
	if p.compared {
		d, err = r.compareContents(ctx, p)
	} else if looksEqual && r.rewritten(p) {
		d, err = r.compareMetadata(ctx, p)
	}
	failed := attempt{err: err, compares: true, unverified: true, again: func(ctx context.Context) error { return r.handle(ctx, p) }}
	switch {
	case errors.Is(err, errUnreadable) && !errors.Is(err, store.ErrCredentials):
		replace := r.replace(p, true)
		failed.replace = func(ctx context.Context) error { return r.try(ctx, p, replace) }
		return r.fail(ctx, p.key, failed)
	case errors.Is(err, errDamagedSource):
		failed.again = nil
		return r.fail(ctx, p.key, failed)
	case outOfDate(err):
		r.progress.DoneObjects.Add(1)
		return nil // it was equal when it was listed; the next listing has the change
	case err != nil:
		return r.fail(ctx, p.key, failed)
	}
	writtenAtTarget := foreign || rel == newer || rel == concurrent
	if !writtenAtTarget && r.closedAtTarget(p) {
		return r.handleClosed(p, d)
	}
	if d == unsettled && r.trees { // a new content must not be published before the files that it may name
		return r.try(ctx, p, r.refreshing(p))
	}
	if d == unsettled {
		return r.try(ctx, p, r.copying(p))
	}
	looksChanged := d == different && !p.compared
	if looksChanged && !writtenAtTarget && r.onlyTouched(ctx, p) {
		return r.try(ctx, p, r.refreshing(p))
	}
	if p.compared {
		r.compared.Add(1)
	}
	if d == equal && r.attributesDiffer(p) {
		return r.try(ctx, p, r.updating(p))
	}
	r.progress.DoneObjects.Add(1)
	if d == equal {
		return nil
	}
	if d == otherMetadata {
		return r.replaceMetadata(ctx, p)
	}
	if rel == newer {
		return r.takeBack(ctx, p)
	}
	p.conflict = rel == concurrent
	if foreign || r.predates(p) {
		return r.keep(p)
	}
	if p.compared {
		r.differing.Add(1)
	}
	if rel == older && r.collector.targetInUse() && !r.scanned { // it may have come with a renamed folder
		return r.collector.doubtful.add(p)
	}
	return r.noteChange(p)
}

// noteChange notes an overwrite or a delete for apply.
func (r *Pass) noteChange(p pair) error {
	switch {
	case p.isFolder():
		r.folders.allowRemoval(p.key, p.target.Entry.Empty)
	case r.listsAgain():
		r.settling.revise(p.key, &p)
	default:
		return r.changes.add(p)
	}
	return nil
}

// listsAgain reports whether the pass is past its first listing of the source.
func (r *Pass) listsAgain() bool { return r.settling != nil && r.settling.listings > 0 }

// expectChanges adds the changes that were noted to the backlog.
func (r *Pass) expectChanges() {
	r.progress.Objects.Add(int64(r.changes.count))
	r.progress.Bytes.Add(r.changes.bytes)
}

// apply overwrites, and then deletes: the new version of a file may no longer name a deleted one. The former
// objects go to the trash.
func (r *Pass) apply(ctx context.Context) error {
	err := r.applySome(ctx, func(p pair) bool { return !p.extra() })
	if err != nil || r.partial { // its deletes were dropped
		return err
	}
	if err := r.applySome(ctx, pair.extra); err != nil {
		return err
	}
	return r.removeFolders(ctx)
}

func (r *Pass) applySome(ctx context.Context, selected func(pair) bool) error {
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(r.workers())
	for p, err := range r.changes.all() {
		if err != nil {
			return errors.Join(err, pool.Wait())
		}
		if selected(p) {
			pool.Go(func() error { return r.try(poolCtx, p, r.replace(p, false)) })
		}
	}
	return pool.Wait()
}

// replace returns the function that applies a change. The trash may not get a copy that can't be read.
func (r *Pass) replace(p pair, unreadable bool) func(ctx context.Context) error {
	former := p.target
	former.Key = r.to.Prefix + p.key
	saved, publish := r.opts.Features.Versioning && !p.conflict, r.publishing(p)
	return func(ctx context.Context) error {
		if p.extra() {
			if deleted, err := r.confirmDeleted(ctx, p.key); !deleted {
				return err
			}
		}
		if !saved { // a second time it could replace the former object in the trash by its successor
			err := keepFormer(ctx, r.to.Store, former, r.formerFolder(p), p.key)
			if err != nil && !unreadable {
				return err
			}
			saved = err == nil
		}
		if !p.extra() {
			return publish(ctx)
		}
		if err := r.to.Store.Delete(ctx, former.Key, former.ETag); err != nil {
			return err
		}
		r.copied.Add(1)
		if r.to.Store.IsTree() {
			r.folders.noteDeleted(p.key)
		}
		return nil
	}
}
