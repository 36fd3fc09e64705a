package objects

import (
	"context"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// conflictPrefix is the folder for the versions that lost against the serving site. Unlike the trash, it never expires.
func conflictPrefix(dataset string) string { return store.Folder + "conflicts/" + dataset + "/" }

// formerFolder returns the folder that gets the target of a pair before it is overwritten or deleted.
func (r *Pass) formerFolder(p pair) string {
	if p.conflict {
		return r.conflictFolder()
	}
	return r.trash
}

// conflictFolder returns the folder for the conflicts of this pass.
func (r *Pass) conflictFolder() string {
	return conflictPrefix(r.opts.Dataset) + strings.TrimPrefix(r.trash, trashPrefix(r.opts.Dataset))
}

// eachConflict calls use for the conflicts in both stores. A store keeps its conflicts when it becomes the source.
// Those of the target come first, so that the first keys of Findings.Conflicts tell whether it has any.
func (r *Pass) eachConflict(ctx context.Context, use func(at Ledger, o store.Object) error) error {
	if r.opts.Since.IsZero() {
		return nil
	}
	for _, at := range []Ledger{r.collector.target.Ledger, r.collector.source.Ledger} {
		for o, err := range at.Store.List(ctx, conflictPrefix(r.opts.Dataset), "") {
			if err == nil {
				err = use(at, o)
			}
			if err != nil && unlisted(err) == nil {
				return err
			}
		}
	}
	return nil
}

// listConflicts returns Findings.Conflicts.
func (r *Pass) listConflicts(ctx context.Context) (*Kept, error) {
	var found Kept
	err := r.eachConflict(ctx, func(at Ledger, o store.Object) error {
		found.Count++
		if len(found.First) < sampled {
			found.First = append(found.First, conflictLabel(at.Name)+o.Key)
		}
		return nil
	})
	if found.Count == 0 {
		return nil, err
	}
	return &found, err
}

// conflictLabel precedes the keys of a store in Findings.Conflicts.
func conflictLabel(name string) string { return "* " + name + "/" }

// HasConflictsIn reports whether the target, which has this name, keeps versions that lost against the serving site.
func (f Findings) HasConflictsIn(target string) bool {
	inTarget := func(key string) bool { return strings.HasPrefix(key, conflictLabel(target)) }
	return f.Conflicts != nil && slices.ContainsFunc(f.Conflicts.First, inTarget)
}

// discardConflicts moves the conflicts to the trash.
func (r *Pass) discardConflicts(ctx context.Context) error {
	trash := r.trashFolder()
	return r.eachConflict(ctx, func(at Ledger, o store.Object) error {
		err := keepFormer(ctx, at.Store, o, trash, strings.TrimPrefix(o.Key, store.Folder))
		if err == nil {
			err = at.Store.Delete(ctx, o.Key, o.ETag)
		}
		if outOfDate(err) { // the job of another target was faster
			return nil
		}
		return err
	})
}
