package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/format"
	"github.com/kopia/kopia/repo/maintenance"
	"github.com/kopia/kopia/snapshot/snapshotmaintenance"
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

// Expires reports whether a lifecycle rule of the bucket will delete the repository. It asks for the format, which
// every recovery point needs, and which is as old as the first one.
func (r *Repository) Expires(ctx context.Context) (bool, error) {
	if !r.options.Store.IsBucket() {
		return false, nil
	}
	o, err := r.options.Store.Stat(ctx, r.options.Prefix+format.KopiaRepositoryBlobID)
	return o.Expires, err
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

// resumeMaintenance makes kopia's maintenance due if a wrong clock has postponed it, or if its schedule is damaged. No space
// would be freed until then.
func resumeMaintenance(ctx context.Context, w repo.DirectRepositoryWriter, p *maintenance.Params) error {
	s, err := maintenance.GetSchedule(ctx, w)
	if errors.Is(damaged(err), ErrDamaged) {
		return maintenance.SetSchedule(ctx, w, &maintenance.Schedule{})
	}
	if err != nil {
		return err
	}
	limit := w.Time().Add(p.FullCycle.Interval + time.Hour)
	if s.NextFullMaintenanceTime.Before(limit) && s.NextQuickMaintenanceTime.Before(limit) {
		return nil
	}
	return maintenance.SetSchedule(ctx, w, &maintenance.Schedule{}) // the times of its former runs are wrong too
}

// sweep keeps the errors of a store from kopia while that deletes unused packs. After a failed listing or read, kopia would leave its
// goroutines behind, and with them the index in memory. After 16 failed deletes, it would wait forever.
type sweep struct{ first atomic.Pointer[error] }

type sweepKey struct{}

// sweepOf returns the sweep of a request for a pack, a session or their prefix. It is nil for other requests.
func sweepOf(ctx context.Context, id blob.ID) *sweep {
	s, _ := ctx.Value(sweepKey{}).(*sweep)
	if strings.IndexAny(string(id), "pqs") != 0 {
		return nil
	}
	return s
}

// note keeps the first error, and returns nil. Without a sweep, it returns the error.
func (s *sweep) note(err error) error {
	if s == nil || err == nil {
		return err
	}
	s.first.CompareAndSwap(nil, &err)
	return nil
}

func (s *sweep) failure() error {
	if s == nil || s.first.Load() == nil {
		return nil
	}
	return *s.first.Load()
}

// noteFailedSweep corrects kopia's record of its last sweep, so that the warning lasts until the next one. failure may be nil.
func noteFailedSweep(ctx context.Context, w repo.DirectRepositoryWriter, failure error) error {
	if failure == nil {
		return nil
	}
	s, err := maintenance.GetSchedule(ctx, w)
	if err != nil {
		return err
	}
	s.ReportRun(maintenance.TaskDeleteOrphanedBlobsFull, maintenance.RunInfo{Start: w.Time(), End: w.Time(), Error: failure.Error()})
	return maintenance.SetSchedule(ctx, w, s)
}

// liveRewrites keeps kopia from copying deleted blocks when it merges small packs. Each copy would make them new again, so
// that they never reached the age at which they are dropped: expired data would stay in the store.
type liveRewrites struct{ repo.DirectRepositoryWriter }

func (w liveRewrites) ContentReader() content.Reader {
	return liveContents{w.DirectRepositoryWriter.ContentReader()}
}

type liveContents struct{ content.Reader }

// IteratePacks leaves out the deleted blocks. Their packs stay until they are dropped: kopia looks for unused packs elsewhere.
func (r liveContents) IteratePacks(ctx context.Context, o content.IteratePackOptions, found content.IteratePacksCallback) error {
	o.IncludePacksWithOnlyDeletedContent = o.IncludePacksWithOnlyDeletedContent && !o.IncludeContentInfos
	return r.Reader.IteratePacks(ctx, o, found)
}

// freeSpace runs kopia's maintenance if that is due. It returns the error of the last attempt, because the next one may be a
// day away.
func (r *Repository) freeSpace(ctx context.Context, w repo.DirectRepositoryWriter) error {
	if _, trusted := r.options.Clock.Now(); !trusted { // kopia reads the clock again
		return nil
	}
	_ = os.Setenv("KOPIA_IGNORE_MAINTENANCE_REWRITE_ERROR", "true") // or a damaged block that nothing needs would stop it for good
	var packs sweep
	err := snapshotmaintenance.Run(context.WithValue(ctx, sweepKey{}, &packs), liveRewrites{sharedSegments{w, new(sync.Map)}}, maintenance.ModeAuto, false, safety)
	if err = cmp.Or(err, packs.failure()); err != nil {
		return errors.Join(err, noteFailedSweep(ctx, w, packs.failure()))
	}
	s, err := maintenance.GetSchedule(ctx, w)
	if err != nil {
		return err
	}
	for _, task := range []maintenance.TaskType{
		maintenance.TaskSnapshotGarbageCollection, maintenance.TaskRewriteContentsFull, maintenance.TaskDeleteOrphanedBlobsFull,
	} {
		if runs := s.Runs[task]; len(runs) > 0 && !runs[0].Success {
			return errors.New(runs[0].Error)
		}
	}
	return nil
}
