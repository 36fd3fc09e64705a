package objects

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// pending describes the changes that were noted.
func (r *Pass) pending() *BlockedError {
	b := &BlockedError{Overwrites: r.changes.overwrites, Deletes: r.changes.deletes, Sample: r.changes.sample}
	sortChanges(b.Sample)
	return b
}

// sortChanges sorts lines such as "* KEY" and "- KEY" by their keys.
func sortChanges(lines []string) {
	slices.SortFunc(lines, func(a, b string) int { return strings.Compare(a[2:], b[2:]) })
}

// duringRestore returns a reason not to apply the changes if a restore to the source has not finished. Otherwise the
// run would delete objects from the copy that are not restored yet.
func (r *Pass) duringRestore(ctx context.Context) (*BlockedError, error) {
	b := r.pending()
	if b.Overwrites+b.Deletes+len(r.folders.removable) == 0 {
		return nil, nil
	}
	for o, err := range r.from.Store.List(ctx, restoring, "") {
		if errors.Is(err, store.ErrCredentials) {
			break // permission for the folder of the dataset is enough
		}
		if err != nil {
			return nil, err
		}
		folder := o.Key[len(restoring) : strings.LastIndexByte(o.Key, '/')+1]
		if strings.HasPrefix(folder, r.from.Prefix) || strings.HasPrefix(r.from.Prefix, folder) {
			b.Reason = fmt.Sprintf("a restore to the source has not finished; if it was given up, delete %s/%s", r.from.Store, o.Key)
			return b, nil
		}
	}
	return nil, nil
}

// olderSource returns a reason not to apply the changes if the source has gone back in time, however few they are.
func (r *Pass) olderSource(ctx context.Context) (*BlockedError, error) {
	b := r.pending()
	changes := b.Overwrites + b.Deletes + len(r.folders.removable)
	// An empty source has a reason of its own.
	if r.opts.SourceIsOlder == nil || changes == 0 || r.sources == 0 {
		return nil, nil
	}
	older, err := r.opts.SourceIsOlder(ctx)
	if err != nil || !older {
		return nil, err
	}
	b.Reason = "the source is older than its copy, or was replaced: mount the right disk, or restore the newer files from the copy"
	return b, nil
}

// tooMany reports whether some changes among all objects exceed max_change.
func (r *Pass) tooMany(some, all int64) bool {
	return all >= countedFrom && float64(some) > r.opts.MaxChange*float64(all)
}

// blockReason returns the reason not to apply the changes, or nil.
func (r *Pass) blockReason() *BlockedError {
	b := r.pending()
	count, found := int64(b.Overwrites+b.Deletes)-r.discarded.Load(), r.found()
	if r.opts.Remainder.Accepted {
		count, found.Differing = count-r.differing.Load(), 0
	}
	switch {
	case r.sources == 0 && r.targets > 0:
		b.Reason = "source is empty, nothing deleted"
	case r.tooMany(count, int64(r.targets)):
		b.Reason = fmt.Sprintf("%d of %d objects would be overwritten or deleted, more than max_change %.0f%%", count, r.targets, 100*r.opts.MaxChange)
	case r.tooMany(found.Differing, found.Compared): // a part of a full run finds only some of the damage
		b.Reason = fmt.Sprintf("the contents of %d of %d compared objects differ, more than max_change %.0f%%", found.Differing, found.Compared, 100*r.opts.MaxChange)
	default:
		return nil
	}
	return b
}
