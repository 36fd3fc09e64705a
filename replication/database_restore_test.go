package replication

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/recovery"
)

func TestRanges(t *testing.T) {
	day := time.Date(2026, 12, 17, 0, 0, 0, 0, time.UTC)
	hour := func(h float64) time.Time { return day.Add(time.Duration(h * float64(time.Hour))) }
	points := []recovery.Point{{End: hour(21)}, {End: hour(12)}, {End: hour(6)}, {End: hour(3)}} // the latest first
	state := State{LogState: LogState{LogEnds: []time.Time{hour(8), hour(10)}}, CompleteTo: hour(20)}
	all := ranges(points, state)
	want := []Range{{hour(3), hour(8)}, {hour(12), hour(20)}}
	if diff := cmp.Diff(want, all); diff != "" {
		t.Fatal(diff)
	}
	for at, want := range map[float64]string{
		1:  "the first base backup ended at 2026-12-17 03:00:00: restore to that time or a later one",
		3:  "",
		8:  "",
		9:  "the log has a gap: restore to 2026-12-17 08:00:00 or earlier, or to 2026-12-17 12:00:00 or later",
		15: "",
		22: "",
	} {
		got := ""
		if err := checkRange(all, hour(at)); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%v h: found %q, want %q", at, got, want)
		}
	}
	state = State{CompleteTo: hour(8), LogState: LogState{LogEnds: []time.Time{hour(8)}, Base: hour(12.5)}} // just after a base backup
	if diff := cmp.Diff([]Range{{hour(3), hour(8)}, {hour(12), hour(12.5)}}, ranges(points[1:], state)); diff != "" {
		t.Error(diff)
	}
	if all := ranges(points, State{}); all != nil {
		t.Errorf("found %v without a state", all)
	}
}

// TestGapIsRemembered makes base backups with and without a gap in the log before them.
func TestGapIsRemembered(t *testing.T) {
	start := time.Now()
	s := State{}
	s.loseLog() // nothing was stored yet
	s.CompleteTo = start.Add(time.Hour)
	s.finishBase(start)
	if len(s.LogEnds) > 0 {
		t.Errorf("found gaps at %v, want none", s.LogEnds)
	}
	s.loseLog()
	s.loseLog()
	if want := start.Add(time.Hour); !s.LostLog().Equal(want) || len(s.LogEnds) != 1 {
		t.Errorf("found gaps at %v, want %v", s.LogEnds, want)
	}
	s.CompleteTo = start.Add(3 * time.Hour)
	s.finishBase(start)
	if !s.LostLog().IsZero() || len(s.LogEnds) != 1 {
		t.Errorf("found gaps at %v, want one that has ended", s.LogEnds)
	}
	s.CompleteTo = start.Add(4 * time.Hour)
	s.finishBase(start.Add(2 * time.Hour))
	if len(s.LogEnds) > 0 {
		t.Errorf("found gaps at %v, want none before the oldest base backup", s.LogEnds)
	}
}
