package objects

import (
	"cmp"
	"context"
	"errors"

	"github.com/scloudstack/pharos/store"
)

// copying returns the function that copies the source of a pair over its target. If a file changes meanwhile, it is
// copied again at once.
func (r *Pass) copying(p pair) func(ctx context.Context) error {
	condition := store.Absent
	if !p.missing() {
		condition = p.target.ETag
	}
	return func(ctx context.Context) error {
		for try := 1; ; try++ {
			written, err := r.copy(ctx, p.source, condition, try > 1)
			condition = cmp.Or(written.ETag, condition)
			changes := written.ETag != "" || !p.source.Hashed() && errors.Is(err, store.ErrChanged)
			if err == nil || try == atOnce || !changes {
				return err
			}
		}
	}
}

// onlyTouched reports whether a source that looks changed still has the content of its target, as
// after chown or touch. A pair that can't be read counts as changed.
func (r *Pass) onlyTouched(ctx context.Context, p pair) bool {
	if p.source.Size != p.target.Size || !p.sameType() || r.sumsDiffer(ctx, p) {
		return false
	}
	differ, err := r.contentsDiffer(ctx, p)
	return err == nil && !differ
}

// sumsDiffer reports whether the ETags of a pair prove that its contents differ. That saves two
// requests for each changed object.
func (r *Pass) sumsDiffer(ctx context.Context, p pair) bool {
	haveSums := r.plain && p.source.MD5() != nil && p.target.MD5() != nil
	if !haveSums || p.source.ETag == p.target.ETag {
		return false
	}
	if !r.plainSource.Load() && p.source.Size <= largestPut {
		if o, err := r.from.Store.Stat(ctx, r.from.Prefix+p.key); err == nil && o.MD5() != nil {
			sum, _ := r.hasSum(ctx, o) // after an error the contents decide
			r.plainSource.Store(sum)
		}
	}
	return r.plainSource.Load()
}

// refreshing returns the function that copies a source over a target with the same content, so that
// later listings show no difference. It leaves a new content to the next listing, which uses the trash.
func (r *Pass) refreshing(p pair) func(ctx context.Context) error {
	return func(ctx context.Context) error {
		now, err := r.from.Store.Stat(ctx, r.from.Prefix+p.key)
		if err != nil || now.ETag != p.source.ETag {
			return err
		}
		if r.settling != nil {
			r.settling.refreshed.Add(1)
		}
		if _, err = r.copy(ctx, p.source, p.target.ETag, false); errors.Is(err, store.ErrChanged) {
			return nil
		}
		return err
	}
}
