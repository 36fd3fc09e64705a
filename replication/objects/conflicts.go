package objects

import (
	"context"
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
func (r *Pass) eachConflict(ctx context.Context, use func(at Ledger, o store.Object) error) error {
	if r.opts.Since.IsZero() {
		return nil
	}
	for _, at := range []Ledger{r.collector.source.Ledger, r.collector.target.Ledger} {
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
			found.First = append(found.First, "* "+at.Name+"/"+o.Key)
		}
		return nil
	})
	if found.Count == 0 {
		return nil, err
	}
	return &found, err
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
