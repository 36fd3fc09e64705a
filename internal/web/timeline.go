package web

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// point is the part of a recovery point that the pages show. The whole point has its manifest, which is too large for a cache.
type point struct {
	time, shown time.Time
	serial      uint64
	size, sent  int64
	state       string
	level       policy.Severity // Critical: suspect
}

func newListing(found replication.Restorable, read time.Time) listing {
	l := listing{read: read, ranges: slices.DeleteFunc(found.Ranges, func(r replication.Range) bool { return r.To.Sub(r.From) <= time.Nanosecond })}
	for _, p := range found.Points {
		state, level := pointState(p, read)
		l.points = append(l.points, point{p.Time, p.ShownTime(), p.Serial, p.Size, p.Sent, state, level})
	}
	if i := slices.IndexFunc(found.Points, func(p backup.Point) bool { return p.Trimmed(found.Points) }); i >= 0 {
		l.logFrom = found.Points[max(0, i-1)].Time
	}
	return l
}

// pointState returns the most important statement about a recovery point.
func pointState(p backup.Point, now time.Time) (string, policy.Severity) {
	switch {
	case p.Damage != "":
		return "damaged: " + p.Damage, policy.Critical
	case p.Suspect != nil:
		return "suspect: " + replication.ChangeText(p.Suspect), policy.Critical
	case p.Time.After(now.Add(time.Minute)):
		return "dated in the future", policy.Warning
	case p.Inexact != "":
		return "inexact: " + p.Inexact, policy.Warning
	case !p.Consistent():
		return "inconsistent: " + p.Inconsistency("meanwhile"), policy.Warning
	case len(p.Dependencies) > 0:
		return p.DependencyText(), policy.Warning
	case len(p.EmptySubvolumes) > 0:
		return p.SubvolumeText(), policy.Warning
	case p.Machine != nil && p.Machine.Consistency == backup.CrashConsistent:
		return replication.ConsistencyText(p.Machine.MachineState), policy.Warning
	case p.Verified:
		return "verified", policy.OK
	}
	return "not verified", ""
}

// gaps returns the periods without backups of a listing with recovery points, the earliest first. Periods that retention
// has thinned out are no gaps. goal is the RPO, 0 if there is none.
func (l listing) gaps(database bool, goal time.Duration) (gaps []replication.Range) {
	end, tolerated := l.points[0].time, max(goal, time.Minute)
	if database {
		end = slices.MaxFunc([]time.Time{l.points[len(l.points)-1].time, l.logFrom}, time.Time.Compare)
		for _, r := range l.ranges {
			if r.From.After(end) {
				gaps = append(gaps, replication.Range{From: end, To: r.From})
			}
			end = slices.MaxFunc([]time.Time{end, r.To}, time.Time.Compare)
		}
	} else if goal > 0 {
		for i, b := range slices.Backward(l.points[:len(l.points)-1]) {
			if a := l.points[i+1]; b.serial == a.serial+1 && b.time.Sub(a.time) > tolerated { // none between them has expired
				gaps = append(gaps, replication.Range{From: a.time, To: b.time})
			}
		}
	}
	if (database || goal > 0) && l.read.Sub(end) > tolerated {
		gaps = append(gaps, replication.Range{From: end, To: l.read})
	}
	return gaps
}

// columns is the resolution of a timeline. It limits the size of a page, whatever the number of recovery points.
const columns = 200

// timelineData shows a listing from a time until its read. Positions are in percent.
type timelineData struct {
	From, To       int64 // Unix time in milliseconds
	Axis           []string
	Bars, Marks    []shapeData
	Sizes, Largest string // the path of the chart of sizes, and its top; "" without recovery points in the period
}

type shapeData struct {
	Class, Title string
	X, Width     float64
	From, To     int64  // of a bar, like those of the timeline
	At           string // of a mark: the time that restores its recovery point
}

// timeline returns the timeline of a listing with recovery points. It covers a period until the read, or all points if that is 0.
func (l listing) timeline(gaps []replication.Range, period time.Duration) *timelineData {
	if period <= 0 {
		period = max(l.read.Sub(l.points[len(l.points)-1].time), time.Minute)
	}
	from := l.read.Add(-period)
	label := func(t time.Time) string { return t.UTC().Format(time.DateTime) }
	column := func(t time.Time) int { return int(min(max(columns*float64(t.Sub(from))/float64(period), 0), columns)) }
	percent := func(column int) float64 { return float64(100*column) / columns }
	t := &timelineData{From: from.UnixMilli(), To: l.read.UnixMilli(), Axis: []string{label(from), label(from.Add(period / 2)), label(l.read) + " UTC"}}
	bars := func(class, title string, all ...replication.Range) {
		for _, r := range all {
			x := min(column(r.From), columns-1) // even the shortest gap is visible
			bar := shapeData{
				Class: class, Title: title + " from " + rangeText(r),
				X: percent(x), Width: percent(max(1, column(r.To)-x)), From: r.From.UnixMilli(), To: r.To.UnixMilli(),
			}
			if last := len(t.Bars) - 1; r.To.After(from) && (last < 0 || t.Bars[last].Class != class || t.Bars[last].X+t.Bars[last].Width < bar.X+bar.Width) {
				t.Bars = append(t.Bars, bar)
			}
		}
	}
	bars("range", "Restorable to any time", l.ranges...)
	bars("gap", "Gap", gaps...)
	rank := map[policy.Severity]int{policy.Warning: 1, policy.Critical: 2}
	worst, sizes, largest := map[int]point{}, map[int]int64{}, int64(0)
	for _, p := range l.points {
		if p.time.Before(from) {
			continue
		}
		x := column(p.time)
		if other, taken := worst[x]; !taken || rank[p.level] > rank[other.level] {
			worst[x] = p
		}
		sizes[x], largest = max(sizes[x], p.size), max(largest, p.size)
	}
	pen := "M"
	for _, x := range slices.Sorted(maps.Keys(worst)) {
		p := worst[x]
		at := backup.FormatTime(p.shown)
		t.Marks = append(t.Marks, shapeData{Class: string(p.level), Title: at + " UTC, " + p.state, X: percent(x), At: at})
		t.Sizes += fmt.Sprintf("%s%g %.1fh0", pen, percent(x), chartHeight*(1-float64(sizes[x])/float64(max(1, largest))))
		t.Largest, pen = words.Bytes(float64(largest)), "L"
	}
	return t
}

// rangeText returns the first and the last whole second of a range.
func rangeText(r replication.Range) string {
	first := slices.MinFunc([]time.Time{r.From.Add(time.Second - 1), r.To}, time.Time.Compare)
	return first.UTC().Format(time.DateTime) + " to " + r.To.UTC().Format(time.DateTime) + " UTC"
}
