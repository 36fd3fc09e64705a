package objects

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// clockError is the possible error of Object.Modified.
const clockError = 2 * time.Second

// Kept are objects at the target that runs neither overwrite nor delete.
type Kept struct {
	Count int      `json:"count"`
	First []string `json:"first"` // "- KEY" is missing at the source, "* KEY" differs there
}

// Begin reads and updates the findings, to determine the objects that the pass must keep at the target.
// After the direction was changed, these include the changes that were never copied from the former source.
// first reports that no pass in this direction was complete, and troubled that the last pass was not.
func (r *Pass) Begin(s *Findings, first, troubled bool) {
	start := r.progress.Started
	if s.History.Store != r.opts.Target {
		s.History = r.opts.newHistory(start)
	}
	r.history, r.volumes = s.History, s.Volumes
	r.exclusions.lists = r.formerExclusions(s)
	s.Excluded = r.excludedAfter(false) // a pass that is interrupted after it has written the ledgers gets no Finish
	if r.opts.Since.IsZero() {
		return
	}
	r.reversed = true
	if r.collector != nil { // it knows the changes of the former source
		r.collector.first, r.collector.resumed = first, first || troubled
		return
	}
	r.first = first && s.KeepBefore.IsZero()
	if r.first {
		s.KeepBefore = start.Add(clockError)
		r.expectWritesAtTarget()
	}
	r.keepBefore = s.KeepBefore
}

// awaitDirection returns when a new object can no longer look older than the change of the direction. Otherwise, an object
// that is written after the first listing could count as a copy.
func (r *Pass) awaitDirection(ctx context.Context) error {
	if wait := time.Until(r.opts.Since.Add(clockError)); r.first && wait > 0 {
		supervise.Sleep(ctx, min(wait, clockError))
		return ctx.Err()
	}
	return nil
}

// predates reports whether the target of a pair is from before the change of the direction, and the new source lacks it.
func (r *Pass) predates(p pair) bool {
	if !r.first && !p.target.Modified.Before(r.keepBefore) {
		return false
	}
	return p.extra() || p.target.Modified.After(p.source.Modified)
}

// examined reports whether an earlier run has found that the target of a pair is a copy.
func (r *Pass) examined(p pair) bool {
	if !r.history.Adopted || r.predates(p) {
		return false
	}
	// The target may have writes from its time as the source, which no run has seen yet.
	if r.collector.mayBeAhead(p) || r.collector.targetInUse() {
		return false
	}
	return p.target.Modified.Before(r.history.Checked)
}

// keep notes for the operator that the target of a pair is neither overwritten nor deleted. If the operator has ordered
// that, it notes the change instead.
func (r *Pass) keep(p pair) error {
	if r.opts.Discard {
		if p.extra() && !r.opts.Deletes && !p.displaced {
			return nil
		}
		if !p.isFolder() {
			r.discarded.Add(1)
		}
		return r.noteChange(p)
	}
	if p.displaced { // the file that can't be copied names it
		return nil
	}
	if p.isFolder() { // it has no data, and its files are named
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	old := p.target.Modified.Before(latest(r.history.Since, r.opts.Since))
	r.keptOld = r.keptOld || old
	r.exclusions.kept = r.exclusions.kept || r.wasExcluded(p.key)
	fromFormerSource := r.predates(p) || p.target.Modified.Before(r.keepBefore)
	if fromFormerSource || old && p.extra() {
		r.kept = r.kept.add(p)
		if !p.extra() && !r.predates(p) {
			r.conflicts++ // the copy lacks a newer version
		}
		return nil
	}
	r.foreign = r.foreign.add(p)
	if !p.extra() {
		r.conflicts++
	}
	return nil
}

// add returns the list with one more object. k may be nil.
func (k *Kept) add(p pair) *Kept {
	if k == nil {
		k = &Kept{}
	}
	sign := "* "
	if p.extra() {
		sign = "- "
	}
	k.Count++
	k.First = append(k.First, sign+p.key)
	sortChanges(k.First) // workers finish in any order
	k.First = k.First[:min(sampled, len(k.First))]
	return k
}

// handleExtra notes the delete of an object that only the target has, or keeps it. Its error ends the run.
func (r *Pass) handleExtra(ctx context.Context, p pair) error {
	if r.predates(p) {
		return r.keep(p)
	}
	rel, foreign, err := r.classify(ctx, p)
	switch {
	case outOfDate(err):
		return nil // the next run lists the change
	case err != nil:
		return r.fail(ctx, p.key, attempt{err: err, compares: true, again: func(ctx context.Context) error { return r.handleExtra(ctx, p) }})
	case rel == newer && p.displaced: // the pair is also handled without that mark
	case rel == newer:
		return r.takeBack(ctx, p)
	case foreign:
		return r.keep(p)
	case r.opts.Deletes && r.collector.targetInUse() && !r.listsAgain():
		return r.collector.doubtful.add(p)
	case r.opts.Deletes, p.displaced:
		return r.noteChange(p)
	}
	return nil
}

// handleMissing copies an object that only the source has, unless it was deleted at a former source. Its error ends the run.
func (r *Pass) handleMissing(ctx context.Context, p pair) error {
	switch rel, err := r.relate(ctx, p); {
	case err != nil && !outOfDate(err):
		return r.fail(ctx, p.key, attempt{err: err, compares: true, again: func(ctx context.Context) error { return r.handleMissing(ctx, p) }})
	case rel == newer:
		return r.takeBack(ctx, p)
	case p.isFolder():
		r.addFolder(ctx, p.source)
		return nil
	}
	return r.try(ctx, p, r.copying(p))
}

// warning returns the remarks about a complete run, or "".
func (r *Pass) warning() string {
	remarks := []string{r.keptRemark(), r.undoneRemark(), r.settling.remark(), r.source.omission()}
	return strings.Join(slices.DeleteFunc(remarks, func(text string) bool { return text == "" }), "; ")
}

// keptRemark returns the remark about the objects that a complete run has not changed, or "".
func (r *Pass) keptRemark() string {
	switch {
	case r.foreign != nil:
		return fmt.Sprintf("kept objects that another program wrote to the target: %d", r.foreign.Count)
	case r.kept != nil && r.reversed:
		return fmt.Sprintf("kept changes of the former source: %d", r.kept.Count)
	case r.kept != nil:
		return fmt.Sprintf("kept objects that the target had before the first run: %d", r.kept.Count)
	case r.lost != nil:
		return fmt.Sprintf("kept versions that lost a conflict: %d", r.lost.Count)
	case r.closed != nil:
		return fmt.Sprintf("files and folders that are closed at the target, but still open at the source: %d", r.closed.Count)
	case r.sources == 0:
		return "source is empty" // perhaps its folder is misspelled
	}
	return ""
}

// Finish adds the objects that the pass has kept to the findings. err is the error of Run.
func (r *Pass) Finish(s *Findings, err error) {
	// A pass that failed early must not clear the foreign objects that an earlier pass has found.
	allExamined := err == nil || r.scanned && !r.opts.Discard
	if r.foreign != nil || allExamined {
		s.Foreign = r.foreign
	}
	if r.closed != nil || allExamined {
		s.Closed = r.closed
	}
	if r.kept != nil || err == nil {
		s.Kept = r.kept
	}
	if r.collector != nil {
		s.Arrived = s.Arrived.plus(r.collector.arrived)
	}
	if r.collector != nil && (r.scanned || len(r.collector.missing) > 0) {
		s.Missing = r.collector.stillMissing()
	}
	if r.scanned {
		s.Special, s.Volumes = r.source.special, r.volumesAfter(err == nil)
	}
	s.Excluded = r.excludedAfter(err == nil)
	if err != nil {
		return
	}
	if r.collector != nil {
		s.Conflicts, s.Collected = r.lost, r.collector.known()
	}
	if r.kept == nil {
		s.KeepBefore = time.Time{}
	}
	if r.foreign == nil {
		s.History.Checked = r.progress.Started.Add(-clockError)
	}
	if !r.keptOld && !s.History.Adopted {
		s.History.Since, s.History.Adopted = latest(s.History.Since, r.opts.Since), true
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
