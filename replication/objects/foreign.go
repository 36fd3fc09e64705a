package objects

import (
	"context"
	"crypto/md5"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/store"
)

// copyMark is the metadata that distinguishes a copy from an object that another program wrote. See ADR 25.
const copyMark = "X-Amz-Meta-Pharos-Copy"

// mark returns the value of copyMark. It depends on the key and the ETag, because programs that rename or edit an object
// can preserve its metadata. etag is empty if it is not known before the write.
func mark(key, etag string) string {
	return fmt.Sprintf("%x", md5.Sum([]byte(etag+" "+key)))
}

// marked reports whether an object with its header has a valid copyMark. key is relative to its place.
func marked(key string, o store.Object) bool {
	m := o.Header[copyMark]
	return o.Hashed() && (m == mark(key, o.ETag) || m == mark(key, ""))
}

// TargetHistory has the times that a run needs to classify the objects without a copyMark.
type TargetHistory struct {
	Store string `json:"store"`
	// Since is the time from which the store is a target. Later objects without a mark are kept.
	Since time.Time `json:"since"`
	// Adopted reports that all older objects were equal to the source once. They count as copies.
	Adopted bool `json:"adopted,omitempty"`
	// Checked is the time before which no other program has changed the target; zero before the first complete run.
	Checked time.Time `json:"checked,omitzero"`
}

// newHistory returns the history of the target before its first pass.
func (o Options) newHistory(start time.Time) TargetHistory {
	switch {
	case !o.Diverged.IsZero():
		return TargetHistory{Store: o.Target, Since: o.Diverged}
	case !o.Since.IsZero():
		return TargetHistory{Store: o.Target, Since: o.Since}
	}
	return TargetHistory{Store: o.Target, Since: start.Add(-clockError)}
}

// recent reports whether another program may have written a target since the last complete run, although the listings
// show no difference: they compare a file with its copy only by size and time.
func (r *Pass) recent(p pair) bool {
	checked := r.history.Checked
	if p.source.Hashed() {
		return false
	}
	writtenSinceCheck := !checked.IsZero() && !p.target.Modified.Before(checked)
	return writtenSinceCheck || r.collector.mayBeAhead(p)
}

// classify returns the relation of a pair, and whether its target is foreign.
func (r *Pass) classify(ctx context.Context, p pair) (rel relation, foreign bool, err error) {
	if rel, err = r.relate(ctx, p); err == nil && rel == unrelated {
		foreign, err = r.isForeign(ctx, p)
	}
	return rel, foreign, err
}

// isForeign reports whether the target of a pair has content that another program wrote, and that the source never had.
func (r *Pass) isForeign(ctx context.Context, p pair) (bool, error) {
	excluded := r.wasExcluded(p.key)
	if excluded && p.extra() && r.targetBeforeReversal(p) { // even a copy may be from the former source, and never have reached this one
		return true, nil
	}
	old := p.target.Modified.Before(r.history.Since)
	adopted := r.history.Adopted && !excluded
	superseded := !p.extra() && !p.target.Modified.After(p.source.Modified)
	countsAsCopy := old && (adopted || superseded)
	if countsAsCopy || p.source.ETag == p.target.ETag {
		return false, nil
	}
	if p.target.Hashed() { // otherwise it is a file that was changed after it got its attributes
		now, err := r.to.Store.Stat(ctx, r.to.Prefix+p.key)
		if err == nil && now.ETag != p.target.ETag {
			err = store.ErrChanged
		}
		if err != nil || marked(p.key, now) {
			return false, err
		}
	}
	if p.extra() || p.source.Size != p.target.Size || r.sumsDiffer(ctx, p) {
		return true, nil
	}
	return r.contentsDiffer(ctx, p)
}

// conflict returns an error if objects of the source are not at the target, because another program changed them there.
func (r *Pass) conflict() error {
	if r.conflicts == 0 {
		return nil
	}
	return &BlockedError{Reason: fmt.Sprintf("objects that are not copied, because another program changed them at the target: %d", r.conflicts)}
}
