package objects

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// An application writes its data first, and then the file that names it. A listing can miss the data and still see that file.
// So between trees, a pass copies changed files aside, and lists the source again until it has all files that are
// older than the newest change that it has read. Only then does it publish and delete. See ADR 68.

const (
	leastListings = 2               // further ones, however long they take
	mostListings  = 50              // further ones
	settleTime    = 5 * time.Second // after which no listing begins, except for leastListings
	mostPending   = 100_000         // entries that have changed during a run; with more, it can't settle
)

// settling is the state of a pass between trees that lists its source again.
type settling struct {
	census    *census           // of the last listing
	pending   map[string]change // since the first listing, unless they were followed
	listings  int               // after the first one
	deleted   bool              // the last listing lacked an entry that the one before it had, or the target
	settled   bool
	refreshed atomic.Int64 // copies of earlier runs that this run has written again
	cutoff    int64        // newest when it settled

	mu sync.Mutex // guards the fields below
	// newest is the time of the newest change that the target has or will get, by the clock of the source.
	newest int64
	// missed reports that an entry has vanished or changed before it could be read. It may have a successor of any age.
	missed bool
	aside  map[string]store.Upload // by key
	// revised replaces the changes of the first listing. It has nil for a key that needs no change any more.
	revised map[string]*pair
}

// change is an entry that differs between two listings.
type change struct {
	source store.Object // zero if it has vanished
	isNew  bool
}

func (c change) vanished() bool { return c.source.Key == "" }

// due reports whether a copy with changes up to a time needs the entry.
func (c change) due(cutoff int64) bool {
	if c.isNew { // it may have been renamed or changed since
		return c.source.Entry.Born <= cutoff
	}
	return !c.vanished() && c.source.Entry.Changed <= cutoff
}

// noteChange notes the time of a change that the target gets. s may be nil.
func (s *settling) noteChange(changed int64) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newest = max(s.newest, changed)
}

// noteMissed sets missed. s may be nil.
func (s *settling) noteMissed() {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missed = true
}

// takeAside removes and returns the upload with the new content of a key. s may be nil.
func (s *settling) takeAside(key string) (u store.Upload, found bool) {
	if s == nil {
		return u, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	u, found = s.aside[key]
	delete(s.aside, key)
	return u, found
}

func (s *settling) isAside(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, found := s.aside[key]
	return found
}

func (s *settling) revise(key string, p *pair) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revised[key] = p
}

func (s *settling) revision(key string) *pair {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.revised[key]
}

// unsettled reports whether the target may have a change without an older file. s may be nil.
func (s *settling) unsettled() bool {
	if s == nil {
		return false
	}
	if !s.settled {
		return true
	}
	// A file whose copy had failed is read after the last listing. It may have changed or moved by then.
	return s.newest > s.cutoff || s.missed
}

// remark returns the warning about a complete run that did not settle, or "". s may be nil.
func (s *settling) remark() string {
	if !s.unsettled() {
		return ""
	}
	return fmt.Sprintf("the source kept changing during %d listings, so the copy may lack a file that another one names", s.listings+1)
}

// beginSettling prepares a pass between trees for its first listing. It returns the function that ends it.
func (r *Pass) beginSettling() (end func(context.Context), err error) {
	if !r.trees {
		return func(context.Context) {}, nil
	}
	s := &settling{pending: map[string]change{}, aside: map[string]store.Upload{}, revised: map[string]*pair{}}
	s.census, err = newCensus(r.opts.SpoolDir)
	if err != nil {
		return nil, err
	}
	r.settling = s
	r.source.census = s.census
	return func(ctx context.Context) {
		s.census.close()
		for _, u := range s.aside {
			if ctx.Err() != nil || r.to.Store.AbortUpload(ctx, u) != nil {
				break // the next run removes them
			}
		}
	}, nil
}

// settleChanges copies the changed files aside, and follows the source until it has settled or the time is over.
func (r *Pass) settleChanges(ctx context.Context) error {
	s := r.settling
	if err := r.each(ctx, r.changes.list, r.copyAside); err != nil {
		return err
	}
	readNewer := s.newest > r.source.newest
	s.deleted = r.changes.deletes > 0
	s.missed = s.missed || r.source.vanished
	s.newest = max(s.newest, r.source.newest)
	// Without a sign of a change, each file that the run needs was there before the listing began, and has stayed.
	s.settled = !r.source.recent && !s.missed && !readNewer
	for begun, last := time.Now(), false; !s.settled && !last; {
		s.listings++
		last = s.listings == mostListings || s.listings >= leastListings && time.Since(begun) > settleTime
		err := r.followSource(ctx, last)
		if errors.Is(err, errTooManyChanges) {
			break
		}
		if err != nil {
			return err
		}
	}
	s.cutoff = s.newest
	return r.reviseChanges()
}

// copyAside sends the new content of an overwrite to the target, which does not show it yet. Its error ends the run.
func (r *Pass) copyAside(ctx context.Context, p pair) error {
	if p.extra() {
		return nil
	}
	for try := 1; try <= atOnce; try++ {
		written, err := r.copy(ctx, p.source, store.Aside, try > 1)
		u := store.Upload{Key: r.to.Prefix + p.key, ID: written.Version}
		if err == nil {
			r.settling.mu.Lock()
			defer r.settling.mu.Unlock()
			r.settling.aside[p.key] = u
			return nil
		}
		if u.ID != "" {
			_ = r.to.Store.AbortUpload(ctx, u) // or the end of the run does
		}
		switch {
		case ctx.Err() != nil, errors.Is(err, store.ErrFull), errors.Is(err, store.ErrReadOnly):
			return err
		case !outOfDate(err) && !errors.Is(err, errOutdated):
			return nil // apply copies it, and reports its errors
		}
	}
	r.settling.noteMissed()
	return nil
}

// publishing returns the function that replaces the target of a pair by the content that was copied aside, or else by its source.
func (r *Pass) publishing(p pair) func(ctx context.Context) error {
	copyObject := r.copying(p)
	return func(ctx context.Context) error {
		u, found := r.settling.takeAside(p.key)
		if !found {
			return copyObject(ctx)
		}
		_, err := r.to.Store.FinishUpload(ctx, u, nil, p.target.ETag)
		if err == nil {
			r.copied.Add(1)
		}
		return err
	}
}

var errTooManyChanges = errors.New("too many entries have changed")

// followSource lists the source again, and copies the files that the changes so far may need.
// last reports that no further listing follows.
func (r *Pass) followSource(ctx context.Context, last bool) error {
	s := r.settling
	cutoff, missed := s.newest, s.missed // no worker runs
	s.missed = false
	found, deleted, err := r.listAgain(ctx)
	if err != nil {
		return err
	}
	// Any file may be the successor of one that is gone, as a pack is of loose objects.
	all := deleted || missed || found.vanished
	for _, c := range s.pending {
		// A file that is needed brings a newer change with it, which may need others.
		bringsNewer := c.due(cutoff) && !isFolder(c.source) && c.source.Entry.Changed > cutoff
		// The former version of a file may name one that the last listing found deleted, or lack its content.
		mayReplaceDeleted := s.deleted && !c.isNew
		all = all || bringsNewer || mayReplaceDeleted
	}
	s.deleted = deleted
	pool, poolCtx := supervise.WithContext(ctx)
	pool.SetLimit(r.workers())
	for key, c := range s.pending {
		unconfirmed := last && c.vanished() // this listing may have missed its new name
		if (all || c.due(cutoff)) && !unconfirmed {
			delete(s.pending, key)
			pool.Go(func() error { return r.follow(poolCtx, key, c) })
		}
	}
	if err := pool.Wait(); err != nil {
		return err
	}
	if err := r.retry(ctx, true); err != nil {
		return err
	}
	if all {
		s.newest = max(s.newest, found.newest)
	}
	s.missed = s.missed || found.vanished
	s.settled = !deleted && !s.missed && s.newest == cutoff
	return nil
}

// listAgain adds the differences between a new listing of the source and the last one to the pending
// changes. It reports whether an entry is gone.
func (r *Pass) listAgain(ctx context.Context) (found *survey, deleted bool, err error) {
	s := r.settling
	former := s.census
	found = &survey{}
	found.census, err = newCensus(r.opts.SpoolDir)
	if err != nil {
		return nil, false, err
	}
	s.census = found.census
	defer former.close()
	if err := former.rewind(); err != nil {
		return nil, false, err
	}
	var unread []string // keys of files and folders that the listing leaves out
	// passGone notes the former entries before a key, or all if it is empty.
	passGone := func(key string) (err error) {
		for err == nil && !former.ended {
			if key != "" && former.key >= key {
				break
			}
			if len(s.pending) > mostPending {
				return errTooManyChanges
			}
			if !slices.ContainsFunc(unread, func(key string) bool { return strings.HasPrefix(former.key, key) }) {
				s.pending[former.key], deleted = change{}, true
			}
			err = former.advance()
		}
		return err
	}
	for o, err := range r.listing(ctx, r.from, "", r.opts.SpoolDir, found) {
		if u := unlisted(err); u != nil {
			unread = append(unread, u.Key)
			if r.partial { // the run fails anyway
				continue
			}
			r.partial = true
			if err := r.fail(ctx, u.Key, attempt{err: u}); err != nil {
				return nil, false, err
			}
			continue
		}
		if err == nil {
			err = passGone(o.Key)
		}
		switch {
		case err != nil:
		case len(s.pending) > mostPending:
			err = errTooManyChanges
		case former.ended || former.key != o.Key:
			s.pending[o.Key] = change{o, true}
		case former.state != stateOf(o):
			s.pending[o.Key] = change{o, s.pending[o.Key].isNew}
			fallthrough
		default:
			err = former.advance()
		}
		if err != nil {
			return nil, false, err
		}
	}
	if found.files == 0 && r.sources > 0 {
		return nil, false, errBecameEmpty
	}
	r.source.volumes = found.volumes // one may have been unmounted since the last listing
	err = passGone("")
	return found, deleted, err
}

// follow handles an entry that has changed since an earlier listing. Its error ends the run.
func (r *Pass) follow(ctx context.Context, key string, c change) error {
	s := r.settling
	if isFolder(c.source) {
		r.addFolder(ctx, c.source)
		return nil
	}
	target, err := r.to.Store.Stat(ctx, r.to.Prefix+key)
	switch {
	case err == nil:
		target.Key = key
	case !errors.Is(err, store.ErrNotFound):
		return r.fail(ctx, key, attempt{err: err, compares: true, again: func(ctx context.Context) error { return r.follow(ctx, key, c) }})
	}
	p := newPair(c.source, target)
	if p.key == "" { // neither side has it
		return nil
	}
	own := r.isOwnCopy(p)
	large := !p.extra() && p.source.Size > largestSmall
	if large && (own || s.isAside(key)) {
		return nil // a large file that never rests is sent once in each run
	}
	if own && !p.extra() && target.Header[sourceETag] == p.source.ETag {
		return nil // it was read after this change
	}

	if u, found := s.takeAside(key); found {
		_ = r.to.Store.AbortUpload(ctx, u) // or the end of the run does
	}
	s.revise(key, nil)
	switch {
	case own && p.extra() && !r.opts.Deletes:
	case own:
		err = r.noteChange(p)
	case p.extra():
		err = r.handle(ctx, p)
	default:
		r.progress.Find(p.source, p.missing())
		err = r.handle(ctx, p)
	}
	if revised := s.revision(key); revised != nil && err == nil {
		return r.copyAside(ctx, *revised)
	}
	return err
}

// isOwnCopy reports whether this run has written the target of a pair.
func (r *Pass) isOwnCopy(p pair) bool {
	return !p.missing() && p.target.Hashed() && !p.target.Modified.Before(r.progress.Started)
}

// reviseChanges replaces the changes that later listings have revised.
func (r *Pass) reviseChanges() error {
	s := r.settling
	if len(s.revised) == 0 {
		return nil
	}
	file, err := newSpool(r.opts.SpoolDir)
	if err != nil {
		return err
	}
	former := r.changes
	defer former.close()
	r.changes = &changes{spool: file}
	for p, err := range former.all() {
		switch later, revised := s.revised[p.key]; {
		case err != nil:
		case !revised, later == nil && p.conflict:
			err = r.changes.add(p)
		case p.conflict: // the next run could no longer tell that
			later.conflict = true
		}
		if err != nil {
			return err
		}
	}
	own := int64(0)
	for _, p := range s.revised {
		if p == nil {
			continue
		}
		if r.isOwnCopy(*p) {
			own++
		}
		if err := r.changes.add(*p); err != nil {
			return err
		}
	}
	// The target had nothing to lose with a file that this run has created, but with one that it has refreshed.
	r.discarded.Add(max(0, own-s.refreshed.Load()))
	return nil
}
