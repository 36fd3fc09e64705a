package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/replication/meter"
	"github.com/scloudstack/pharos/safeguard/supervise"
	"github.com/scloudstack/pharos/store"
)

// Repaired is the result of a repair.
type Repaired struct {
	Store   string `json:"store"`
	Revived int    `json:"revived"` // objects whose version from Pharos is current again
	Bytes   int64  `json:"bytes"`
	Removed int    `json:"removed"` // objects that others had added
}

// Repair undoes the changes that others have made to the recovery points in a store after a time. The objects that Pharos
// has written since then stay, or return too. It destroys no version, so it can be repeated after an interruption.
// If there are earlier changes, it changes nothing and returns them as a *Hidden.
func (d Dataset) Repair(ctx context.Context, from string, asOf time.Time, p *meter.Progress) (Repaired, error) {
	target, err := d.Target(from)
	if err != nil {
		return Repaired{}, err
	}
	result := Repaired{Store: target.Name}
	i, err := d.inspection(target)
	if err == nil {
		_, err = d.AsOf(asOf).read(ctx, target)
	}
	if err != nil {
		return result, err
	}
	i.attacked = asOf
	index, data, err := i.find(ctx)
	if err != nil {
		return result, err
	}
	if all := slices.Concat(index, data); slices.ContainsFunc(all, func(t backup.Tampering) bool { return !t.First.After(asOf) }) {
		return result, i.describe(all)
	}
	// The index is last, because each run checks it.
	for _, part := range [][]backup.Tampering{data, index} {
		if err == nil {
			err = i.undo(ctx, part, &result, p)
		}
	}
	if err == nil {
		index, data, err = i.find(ctx)
	}
	if rest := i.describe(slices.Concat(index, data)); err == nil && rest != nil {
		return result, fmt.Errorf("the attack may continue: after the repair, %s", rest.reason())
	}
	if err != nil {
		return result, &IncompleteError{err}
	}
	return result, nil
}

// undo makes the good versions current, and gives added objects a delete marker.
func (i inspection) undo(ctx context.Context, all []backup.Tampering, result *Repaired, p *meter.Progress) error {
	const parallel = 16
	pool, ctx := supervise.WithContext(ctx)
	pool.SetLimit(parallel)
	p.Objects.Add(int64(len(all)))
	for _, t := range all {
		if t.Good == nil {
			result.Removed++
		} else {
			result.Revived, result.Bytes = result.Revived+1, result.Bytes+t.Good.Size
			p.Bytes.Add(t.Good.Size)
		}
	}
	for _, t := range all {
		pool.Go(func() error {
			if t.Good == nil {
				defer p.Done(1, 0)
				return remove(ctx, i.Bucket, t.First.Key)
			}
			defer p.Done(1, t.Good.Size)
			return i.Revive(ctx, *t.Good)
		})
	}
	return pool.Wait()
}

func remove(ctx context.Context, s store.Store, key string) error {
	o, err := s.Stat(ctx, key)
	if err != nil {
		return rejectIf(!errors.Is(err, store.ErrNotFound), err)
	}
	return s.Delete(ctx, key, o.ETag)
}
