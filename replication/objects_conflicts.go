package replication

import (
	"context"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// conflictPrefix is the folder for the versions that lost against the serving site. Unlike the trash, it never expires.
func conflictPrefix(dataset string) string { return store.Folder + "conflicts/" + dataset + "/" }

// formerKey returns the key that the target of a pair gets before it is overwritten or deleted.
func (r *objectRun) formerKey(p pair) string {
	if p.conflict {
		return conflictPrefix(r.dataset.Name) + strings.TrimPrefix(r.trash, trashPrefix(r.dataset.Name)) + p.key
	}
	return r.trash + p.key
}

// eachConflict calls use for the conflicts in both stores. A store keeps its conflicts when it becomes the source.
func (r *objectRun) eachConflict(ctx context.Context, use func(at record, o store.Object) error) error {
	if r.direction.Since.IsZero() {
		return nil
	}
	for _, at := range []record{r.collector.source.record, r.collector.target.record} {
		for o, err := range at.file.Store.List(ctx, conflictPrefix(r.dataset.Name), "") {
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

// listConflicts returns State.Conflicts.
func (r *objectRun) listConflicts(ctx context.Context) (*Kept, error) {
	var found Kept
	err := r.eachConflict(ctx, func(at record, o store.Object) error {
		if found.Count++; len(found.First) < sampled {
			found.First = append(found.First, "* "+at.name+"/"+o.Key)
		}
		return nil
	})
	if found.Count == 0 {
		return nil, err
	}
	return &found, err
}

// discardConflicts moves the conflicts to the trash.
func (r *objectRun) discardConflicts(ctx context.Context) error {
	trash := r.trashFolder()
	return r.eachConflict(ctx, func(at record, o store.Object) error {
		err := at.file.Store.Copy(ctx, o, trash+strings.TrimPrefix(o.Key, store.Folder))
		if err == nil {
			err = at.file.Store.Delete(ctx, o.Key, o.ETag)
		}
		if outOfDate(err) { // the job of another target was faster
			return nil
		}
		return err
	})
}
