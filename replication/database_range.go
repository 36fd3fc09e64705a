package replication

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/scloudstack/pharos/recovery"
	"github.com/scloudstack/pharos/store"
)

// Range is a period to any time of which a database can be restored.
type Range struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Ranges returns the ranges of a database, the first one first. They are nil if the state of the dataset is lost.
func (d Dataset) Ranges(ctx context.Context, target Location, points []recovery.Point) ([]Range, error) {
	at, err := target.Open()
	if err != nil {
		return nil, err
	}
	record, _, err := store.ReadLease(ctx, at.Store, leaseKey(d.Name))
	if err != nil {
		return nil, err
	}
	j := newJob(Config{}, d, target, slog.New(slog.DiscardHandler))
	j.seen(record, nil)
	return ranges(points, j.state), nil
}

// ranges joins the base backups that the same part of the log continues. The latest point is the first one.
func ranges(points []recovery.Point, s State) []Range {
	complete := s.CompleteTo
	if s.Base.After(complete) { // the log after the gap is stored at least so far
		complete = s.Base
	}
	if complete.IsZero() {
		return nil
	}
	var all []Range
	ends := append(slices.Clone(s.LogEnds), complete)
	for _, p := range slices.Backward(points) {
		i := slices.IndexFunc(ends, p.End.Before)
		if i < 0 { // its log is not stored yet
			continue
		}
		if len(all) == 0 || all[len(all)-1].To != ends[i] {
			all = append(all, Range{p.End, ends[i]})
		}
	}
	return all
}

// CheckRange returns an error that names the nearest times if a time is before the ranges or between them. The log may be
// longer than the last one, whose end is published every few seconds.
func CheckRange(all []Range, at time.Time) error {
	after := slices.IndexFunc(all, func(r Range) bool { return !at.After(r.To) })
	switch {
	case after < 0:
		return nil
	case !at.Before(all[after].From):
		return nil
	case after == 0:
		return fmt.Errorf("the first base backup ended at %s: restore to that time or a later one", all[0].first())
	default:
		return fmt.Errorf("the log has a gap: restore to %s or earlier, or to %s or later", all[after-1].last(), all[after].first())
	}
}

func (r Range) String() string { return r.first() + " to " + r.last() }

// first and last return whole seconds in UTC inside of the range.
func (r Range) first() string { return r.From.Add(time.Second - 1).UTC().Format(time.DateTime) }
func (r Range) last() string  { return r.To.UTC().Format(time.DateTime) }
