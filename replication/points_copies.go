package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
	"github.com/scloudstack/pharos/store/exclude"
)

// A copy is usable only between its runs. So the backup of a path holds the copies that write to
// it, whichever node runs them: see objects.MarkerKey.

// heldCopy is a copy that writes to the path of a backup.
type heldCopy struct {
	dataset string
	exclude exclude.Patterns // of that dataset
	dir     string
	store   store.Store
	source  string       // the name of the store that the dataset is copied from
	before  objects.Mark // when the backup began
	release func()       // nil if it is not held
}

type heldCopies []*heldCopy

// holdCopies holds the copies that write to a path, and waits for their runs. They must be released, also after an error.
func (r *pointRun) holdCopies(ctx context.Context, path string) (held heldCopies, err error) {
	defer r.job.awaits("")
	for _, d := range r.job.cfg.Datasets {
		for _, dir := range d.directoriesAt(path) {
			c := &heldCopy{dataset: d.Name, exclude: d.Exclude, dir: dir}
			now, err := r.job.dataset.trust.direction(ctx, d)
			if err == nil {
				c.source = cmp.Or(now.Source, d.Source.Name)
				c.store, err = store.OpenDir(dir)
			}
			if err == nil {
				held = append(held, c)
				err = r.awaitCopy(ctx, c)
			}
			if err != nil {
				return held, err
			}
		}
	}
	return held, nil
}

// directoriesAt returns the directories of a copy whose folders overlap with a path on this host. Their nodes
// do not count: several nodes can share a host. A snapshot or another mount of a store is known by its marker.
func (d Dataset) directoriesAt(path string) (dirs []string) {
	path, err := filepath.EvalSymlinks(path) // only markers are read through it
	if err != nil || !d.traits().sourceIsStore {
		return nil
	}
	var marked []string
	for dir := path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Lstat(filepath.Join(dir, objects.MarkerKey(d.Name))); err == nil {
			marked = append(marked, dir)
		}
	}
	for _, l := range d.Stores() {
		if l.Dir == "" {
			continue
		}
		configured, _ := filepath.EvalSymlinks(l.Dir) // "" on another host
		for _, dir := range append(slices.Clip(marked), configured) {
			top := filepath.Join(dir, l.Prefix)
			overlaps := isInside(path, top) || isInside(top, path) || isInside(dir, path) // the first run makes the top folder
			if dir != "" && overlaps && !slices.Contains(dirs, dir) {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

// isInside reports whether a path on this host is a folder, or is below it.
func isInside(path, folder string) bool {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil || !filepath.IsAbs(resolved) {
		return false
	}
	_, inside := folderIn(folder, resolved)
	return inside
}

// awaitCopy holds a copy, and returns when no run changes it, or when a plan waits for the backup.
func (r *pointRun) awaitCopy(ctx context.Context, c *heldCopy) error {
	const poll = 250 * time.Millisecond
	const longestBeginning = 5 * time.Second // any user can lock the folder of the marker
	for begun := time.Now(); ; {
		var err error
		if c.release == nil {
			// After other errors, it has no marker yet, or this node may not read it. The marker is still compared.
			c.release, err = store.Hold(c.dir, objects.MarkerKey(c.dataset))
		}
		beginning := errors.Is(err, store.ErrChanged) && time.Since(begun) < longestBeginning
		c.before = c.mark(ctx)
		if !beginning && !c.before.Active() || r.job.planWaits(r.request) {
			return nil
		}
		r.job.awaits("the copy of " + c.dataset)
		if !supervise.Sleep(ctx, poll) {
			return ctx.Err()
		}
	}
}

// unreadMarker is the phase of a copy whose marker can't be read.
const unreadMarker objects.Phase = "unread"

// mark returns the marker of the copy. It is zero if no run writes to this directory.
func (c *heldCopy) mark(ctx context.Context) objects.Mark {
	m, err := objects.ReadMark(ctx, c.store, c.dataset)
	switch {
	case err != nil:
		return objects.Mark{Phase: unreadMarker}
	case m.Target == c.source: // it is from before a failover, and the application writes there now
		return objects.Mark{}
	}
	return m
}

// inconsistency returns the reason why the files that were read are not those between two runs, or "".
func (held heldCopies) inconsistency(ctx context.Context) string {
	for _, c := range held {
		switch after := c.mark(ctx); {
		case c.before.Phase == unreadMarker || after.Phase == unreadMarker:
			return fmt.Sprintf("this node can't read %s, so a run of the copy of %s may have overlapped", filepath.Join(c.dir, objects.MarkerKey(c.dataset)), c.dataset)
		case after.ID != c.before.ID || c.before.Active():
			return fmt.Sprintf("a run of the copy of %s changed the folder during the backup", c.dataset)
		case c.before.Phase == objects.Writing || c.before.Phase == objects.Incomplete:
			return fmt.Sprintf("the last run of the copy of %s was not complete, or has not settled", c.dataset)
		}
	}
	return ""
}

// excluded returns the patterns of the files that a backup of a dataset lacks. It is never nil.
func (held heldCopies) excluded(d Dataset) []string {
	// The path is not known as a folder of its copy, such as a snapshot without the marker.
	if files := d.PlacesCopy(); files != nil && !slices.ContainsFunc(held, func(c *heldCopy) bool { return c.dataset == files.Name }) {
		d.Exclude = slices.Concat(d.Exclude, files.Exclude)
	}
	all := words.Each(d.Exclude, exclude.Pattern.String)
	for _, c := range held {
		patterns, known := c.before.Excluded()
		if !known && c.before.Phase != "" { // without a phase, no run writes there, so the folder lacks nothing
			patterns = words.Each(c.exclude, exclude.Pattern.String)
		}
		all = append(all, patterns...)
	}
	return append([]string{}, words.Unique(all)...)
}

// copiedTo returns the earliest time to which one of the copies is complete. It is zero if none is known to be before began.
// unknown reports that the control record of one of them could not be read.
func (r *pointRun) copiedTo(ctx context.Context, held heldCopies, began time.Time) (earliest time.Time, unknown bool) {
	for _, c := range held {
		t, err := r.completeTo(ctx, c)
		if err != nil {
			r.job.log.Warn("the lag of a copy is unknown", "copy", c.dataset, "error", err)
			unknown = true
		} else if !t.IsZero() && t.Before(cmp.Or(earliest, began)) {
			earliest = t.UTC()
		}
	}
	return earliest, unknown
}

// completeTo returns the time to which a copy is complete. It is zero if it never was, or if no run writes there.
func (r *pointRun) completeTo(ctx context.Context, c *heldCopy) (time.Time, error) {
	if c.before.Target == "" {
		return time.Time{}, nil
	}
	d, err := r.job.cfg.Find(c.dataset)
	if err == nil {
		d, err = d.From(c.source)
	}
	target, unknown := d.Target(c.before.Target)
	if err != nil || unknown != nil {
		return time.Time{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, chooseGrace) // the record may be at a lost site, which must not delay a backup
	defer cancel()
	d.trust = r.job.dataset.trust
	j := newJob(Config{}, d, target, slog.New(slog.DiscardHandler))
	err = j.readLease(ctx)
	return j.status().LastComplete(), err
}

func (held heldCopies) release() {
	for _, c := range held {
		if c.release != nil {
			c.release()
		}
	}
}

// planWaits reports whether a plan or a handover has ordered a run, or the one after it.
func (j *job) planWaits(r request) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	announced := j.orders.Next > j.orders.Run // see Replicator.RunNow
	return announced && (j.orders.Run > r.order || r.order > j.state.Ended)
}

// mayWaitForBackup reports whether a run of a copy can wait longer, without delaying a plan or missing its goal.
func (j *job) mayWaitForBackup(r request) bool {
	s := j.status()
	// This run is complete only up to its start, so the next one must end in time too.
	margin := max(3*s.Took, s.Goal/4)
	late := s.Goal > 0 && time.Since(cmp.Or(s.CompleteTo, s.Begun)) > s.Goal-margin
	const longestWait = 24 * time.Hour // the backup may hang, and any user can lock the folder of the marker
	return !late && !j.planWaits(r) && time.Since(s.Started) < longestWait
}
