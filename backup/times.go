package backup

import (
	"slices"
	"time"
)

// FormatTime returns a time in UTC, with its fraction of a second if it has any.
func FormatTime(t time.Time) string { return t.UTC().Format(time.DateTime + ".999999999") }

// ShownTime returns the time to print for a recovery point. Select returns this point for it.
func (p Point) ShownTime() time.Time {
	if p.shown.IsZero() {
		return p.Time.Truncate(time.Second)
	}
	return p.shown
}

// distinguish shows the fractions of recovery points that began in the same second. The points are sorted.
func distinguish(points []Point) {
	for i := 1; i < len(points); i++ {
		if a, b := &points[i-1], &points[i]; a.Time.Unix() == b.Time.Unix() {
			a.shown, b.shown = a.Time, b.Time
		}
	}
}

// Select returns the index of the last recovery point until a time, or -1. The points begin with the latest.
// Times are printed without their fraction, so a time without one includes all of its second.
func Select(points []Point, at time.Time) int {
	if at.Nanosecond() == 0 && !slices.ContainsFunc(points, func(p Point) bool { return p.Time.Equal(at) }) {
		at = at.Add(time.Second - 1)
	}
	return slices.IndexFunc(points, func(p Point) bool { return !p.Time.After(at) })
}

// Start returns the time at which the backup began, also after DateByEnd.
func (p Point) Start() time.Time {
	if p.manifest == nil {
		return p.Time
	}
	return p.manifest.StartTime.ToTime()
}

// DateByEnd dates the base backups of a database by their end, because no earlier state can be restored from them.
// The shown time is the next whole second, unless that selects a later base backup.
func DateByEnd(points []Point) {
	slices.SortStableFunc(points, func(a, b Point) int { return b.End.Compare(a.End) })
	for i := range points {
		p := &points[i]
		p.Time, p.shown = p.End, p.End.Add(time.Second-1).Truncate(time.Second)
		if i > 0 && !points[i-1].End.After(p.shown) {
			p.shown = p.End
		}
	}
}
