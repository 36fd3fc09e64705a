package backup

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"
)

// Clock returns the time with which data is dated, and whether data may be deleted by that time. nil is the system's clock,
// which is always trusted.
type Clock func() (now time.Time, trusted bool)

// Now reads the clock.
func (c Clock) Now() (now time.Time, trusted bool) {
	if c == nil {
		return time.Now(), true
	}
	return c()
}

// Retention is the number of recovery points to keep: the last point of each of the latest hours, days and so on that have
// any. Calendar days and weeks are those of UTC.
type Retention struct {
	Last                                   int // recovery points, whatever their times are
	Hourly, Daily, Weekly, Monthly, Yearly int
	// Log is the time for which the whole log of a database is kept; 0 keeps it from the oldest base backup on.
	Log time.Duration
}

// logFrom returns the end of the first base backup after which the whole log is kept, or zero if none was deleted.
func logFrom(points []Point) (from time.Time) {
	for _, p := range points {
		if p.LogFrom.After(from) {
			from = p.LogFrom
		}
	}
	return from
}

// Trimmed reports whether a base backup among all keeps only its own log. One without CompleteAt keeps all later log.
func (p Point) Trimmed(all []Point) bool { return p.CompleteAt != "" && p.End.Before(logFrom(all)) }

// NextLogFrom returns the Point.LogFrom of a new base backup: the end of the last good one that is older than
// Retention.Log, and does not expire with the new one. It keeps the log of held base backups.
// It must follow all restores, because the log after a restore continues that of any earlier base backup.
func (r *Repository) NextLogFrom(ctx context.Context, keep Retention, restores []time.Time) (time.Time, error) {
	points, err := r.markedPoints(ctx)
	now, trusted := r.options.Clock.Now()
	if err != nil || keep.Log == 0 || !trusted {
		return logFrom(points), err
	}
	return keep.nextLogFrom(points, r.options.Held, restores, now), nil
}

// nextLogFrom is Repository.NextLogFrom. held may be nil.
func (r Retention) nextLogFrom(points []Point, held func(Point) bool, restores []time.Time, now time.Time) time.Time {
	from, limit := logFrom(points), now.Add(-r.Log)
	for _, p := range points {
		if held != nil && held(p) && p.End.Before(limit) {
			limit = p.End
		}
	}
	expired := r.expired(append(slices.Clone(points), Point{Time: now, End: now, Serial: math.MaxUint64}), nil, now)
	for _, p := range onlyGood(points) {
		stays := !slices.ContainsFunc(expired, func(e Point) bool { return e.End.Equal(p.End) })
		advances := p.End.After(from)
		oldEnough := !p.End.After(limit)
		if !stays || !advances || !oldEnough {
			continue
		}
		restoredSince := slices.ContainsFunc(restores, p.Start().Before)
		if !restoredSince {
			from = p.End
		}
	}
	return from
}

// expired returns the recovery points to delete. Good points compete only with each other, so that no number of suspect
// or damaged points displaces one. The points are sorted, the latest first.
func (r Retention) expired(points []Point, gaps []time.Time, now time.Time) []Point {
	points = slices.Clone(points)
	slices.SortStableFunc(points, func(a, b Point) int { return cmp.Compare(b.Serial, a.Serial) })
	others := slices.DeleteFunc(r.surplus(points, gaps, now), Point.good)
	return append(r.surplus(onlyGood(points), gaps, now), others...)
}

// expiredDespite is expired, but no point after a restore displaces a point before it.
func (r Retention) expiredDespite(points []Point, gaps, restores []time.Time, now time.Time) []Point {
	expired := r.expired(points, gaps, now)
	for _, at := range restores {
		earlier := r.expired(slices.DeleteFunc(slices.Clone(points), func(p Point) bool { return p.Time.After(at) }), gaps, now)
		expired = slices.DeleteFunc(expired, func(p Point) bool {
			return !p.Time.After(at) && !slices.ContainsFunc(earlier, func(e Point) bool { return e.Time.Equal(p.Time) })
		})
	}
	return expired
}

// neededByLog reports for each base backup whether a time within Log can only be restored from it, now or later.
func (r Retention) neededByLog(points []Point, gaps []time.Time, now time.Time) []bool {
	needed := make([]bool, len(points))
	if r.Log == 0 {
		return needed
	}
	for i, p := range points {
		if i == len(points)-1 || !p.End.After(now.Add(-r.Log)) { // the oldest second begins with it
			needed[i] = true
			break
		}
		before := points[i+1]
		// A base backup that has overlapped with a gap may be of no use.
		followsGap := slices.ContainsFunc(gaps, func(g time.Time) bool { return g.After(before.Start()) && !g.After(p.End) })
		// Without such successors, the oldest base backup and all log after it would stay forever.
		beginsPeriod := !p.End.Truncate(r.Log).Equal(before.End.Truncate(r.Log))
		needed[i] = followsGap || beginsPeriod
	}
	return needed
}

// Missing returns a recovery point for each of some times that none of the points has, although the rules would keep it.
func (r Retention) Missing(points []Point, times []time.Time, now time.Time) []Point {
	var missing []Point
	for _, t := range times {
		if !slices.ContainsFunc(points, func(p Point) bool { return p.Time.Equal(t) }) {
			missing = append(missing, Point{Time: t, End: t})
		}
	}
	all := append(onlyGood(points), missing...)
	slices.SortFunc(all, func(a, b Point) int { return b.Time.Compare(a.Time) })
	expired := r.surplus(all, nil, now)
	return slices.DeleteFunc(missing, func(m Point) bool {
		return slices.ContainsFunc(expired, func(p Point) bool { return p.Time.Equal(m.Time) })
	})
}

// After returns the rules for a source that has been gone for some time. The periods without recovery points count too,
// so that only the last point stays in the end.
func (r Retention) After(gone time.Duration) Retention {
	const day, month = 24 * time.Hour, 31 * 24 * time.Hour
	left := func(count int, period time.Duration) int { return max(0, count-int(gone/period)) }
	r.Hourly, r.Daily, r.Weekly = left(r.Hourly, time.Hour), left(r.Daily, day), left(r.Weekly, 7*day)
	r.Monthly, r.Yearly = left(r.Monthly, month), left(r.Yearly, 366*day)
	if gone > month {
		r.Last = 1
	}
	return r
}

// surplus returns the points that the numbers do not keep. The latest point and the latest consistent point always stay,
// and so does the last point of a period before a gap in the log of a database.
func (r Retention) surplus(points []Point, gaps []time.Time, now time.Time) []Point {
	keep := r.neededByLog(points, gaps, now)
	for _, period := range []struct {
		count int
		start func(t time.Time) time.Time
	}{
		{r.Hourly, func(t time.Time) time.Time { return t.Truncate(time.Hour) }},
		{r.Daily, func(t time.Time) time.Time { return t.Truncate(24 * time.Hour) }},
		{r.Weekly, func(t time.Time) time.Time { return t.Truncate(7 * 24 * time.Hour) }}, // from Monday
		{r.Monthly, func(t time.Time) time.Time { return time.Date(t.Year(), t.Month(), 1, 0, 0, 0, 0, time.UTC) }},
		{r.Yearly, func(t time.Time) time.Time { return time.Date(t.Year(), 1, 1, 0, 0, 0, 0, time.UTC) }},
	} {
		var last time.Time
		for i, p := range points {
			start := period.start(p.Time.UTC())
			if i == 0 || !start.Equal(last) {
				if period.count == 0 {
					break
				}
				keep[i], last = true, start
				period.count--
			} else if slices.ContainsFunc(gaps, func(g time.Time) bool { return g.After(p.End) && g.Before(points[i-1].End) }) {
				keep[i] = true
			}
		}
	}
	var expired []Point
	consistent := false
	for i, p := range points {
		expendable := consistent || !p.Consistent()
		if !keep[i] && i >= max(r.Last, 1) && expendable {
			expired = append(expired, p)
		}
		consistent = consistent || p.Consistent()
	}
	return expired
}
