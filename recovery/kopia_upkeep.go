package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/maintenance"
)

// Exists reports whether the store has a repository with an index. It asks the store, because the cache of an open
// repository hides a loss for some time.
func Exists(ctx context.Context, o Options) (bool, error) {
	s := &storage{store: o.Store, prefix: o.Prefix}
	found := errors.New("found")
	for _, prefix := range []blob.ID{"kopia.repository", "x"} { // the format or its copy, and the index
		if err := s.ListBlobs(ctx, prefix, func(blob.Metadata) error { return found }); !errors.Is(err, found) {
			return false, err
		}
	}
	return true, nil
}

// DropCache deletes the cache of a repository that is not open. After a loss at the target, kopia would not store the
// blocks again that the cache lists.
func DropCache(o Options) error {
	if o.Folder == "" {
		return nil
	}
	if err := os.RemoveAll(filepath.Join(o.Folder, "cache")); err != nil {
		return fmt.Errorf("cache of recovery points: %w", err)
	}
	return nil
}

// resumeMaintenance makes kopia's maintenance due if a wrong clock has postponed it. No space would be freed until then.
func resumeMaintenance(ctx context.Context, w repo.DirectRepositoryWriter, p *maintenance.Params) error {
	s, err := maintenance.GetSchedule(ctx, w)
	if err != nil {
		return err
	}
	limit := w.Time().Add(p.FullCycle.Interval + time.Hour)
	if s.NextFullMaintenanceTime.Before(limit) && s.NextQuickMaintenanceTime.Before(limit) {
		return nil
	}
	return maintenance.SetSchedule(ctx, w, &maintenance.Schedule{}) // the times of its former runs are wrong too
}
