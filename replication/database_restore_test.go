package replication

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/backup/dblog"
)

func TestRanges(t *testing.T) {
	day := time.Date(2026, 12, 17, 0, 0, 0, 0, time.UTC)
	hour := func(h float64) time.Time { return day.Add(time.Duration(h * float64(time.Hour))) }
	points := []backup.Point{{End: hour(21)}, {End: hour(12)}, {End: hour(6)}, {End: hour(3)}} // the latest first
	state := State{LogEnds: []dblog.Mark{{Time: hour(8)}, {Time: hour(10)}}, CompleteTo: hour(20)}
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
	state = State{CompleteTo: hour(8), LogEnds: []dblog.Mark{{Time: hour(8)}}, Base: hour(12.5)} // just after a base backup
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

func TestRestoreComparesLogWithState(t *testing.T) {
	hour := func(h int) time.Time { return time.Date(2026, 12, 17, h, 0, 0, 0, time.UTC) }
	s := State{CompleteTo: hour(8), Base: hour(1), LogPosition: "s/3"}
	s.loseLog()
	s.Base, s.CompleteTo, s.LogPosition = hour(12), hour(20), "s/7"
	for name, c := range map[string]struct {
		at, logEnd time.Time
		end        string
		reached    bool
		state      State
		want       LogCheck
	}{
		"all":                     {end: "s/7", state: s, want: LogComplete, logEnd: hour(20)},
		"without the tail":        {end: "s/6", state: s, want: LogPartial},
		"before the time":         {at: hour(15), end: "s/6", state: s, want: LogPartial},
		"beyond the time":         {at: hour(15), end: "s/6", reached: true, state: s, want: LogComplete},
		"up to a known gap":       {at: hour(7), end: "s/3", state: s, want: LogComplete},
		"not up to a known gap":   {at: hour(7), end: "s/2", state: s, want: LogPartial},
		"without a trusted state": {end: "s/7", want: LogUnverified},
	} {
		var got RestoredDatabase
		got.check(dblog.Replayed{End: dblog.Mark{Position: c.end}, Reached: c.reached}, c.at, c.state)
		if got.Log != c.want || !got.LogEnd.Equal(c.logEnd) {
			t.Errorf("%s: found %+v, want %s", name, got, c.want)
		}
	}
}

func TestLostStateClaimsNoEarlierRange(t *testing.T) {
	hour := func(h int) time.Time { return time.Now().Truncate(time.Hour).Add(time.Duration(h) * time.Hour) }
	points := []backup.Point{{End: hour(-3)}, {End: hour(-9)}}
	s := State{Started: hour(-5)}
	s.finishBase(points[1].End)
	s.Started, s.CompleteTo = hour(2), hour(3)
	s.finishBase(points[1].End)
	if diff := cmp.Diff([]Range{{points[0].End, s.CompleteTo}}, ranges(points, s)); diff != "" {
		t.Error(diff)
	}
	if at := hour(-7); checkRange(ranges(points, stateFor(at, points, s)), at) != nil {
		t.Error("a restore from the earlier base backup is refused")
	}
	if stateFor(time.Time{}, points, s).CompleteTo.IsZero() {
		t.Error("a restore from the new base backup has no state")
	}
}

// TestInexactLogIsNeverClaimed has a base backup that runs while the log becomes exact again.
func TestInexactLogIsNeverClaimed(t *testing.T) {
	hour := func(h int) time.Time { return time.Now().Truncate(time.Hour).Add(time.Duration(h) * time.Hour) }
	points := []backup.Point{{Time: hour(-3), End: hour(-2)}, {Time: hour(-6), End: hour(-4)}, {Time: hour(-10), End: hour(-9)}}
	s := State{CompleteTo: hour(-8), Started: hour(-6), Base: hour(-9)}
	for _, reason := range []string{"MIXED", "", "MIXED"} {
		s.setInexact(reason, hour(-7))
	}
	if s.inexactBetween(hour(-3), hour(0)) == "" {
		t.Error("the log is exact while the cause continues")
	}
	s.setInexact("", hour(-5))
	s.finishBase(hour(-10))
	if !s.Base.IsZero() || len(s.InexactLogs) != 1 {
		t.Errorf("found %+v, want one period and a base backup that is due", s.LogState)
	}
	s.Started, s.CompleteTo = hour(-3), hour(2)
	s.finishBase(hour(-10))
	if diff := cmp.Diff([]Range{{points[2].End, hour(-8)}, {points[0].End, s.CompleteTo}}, ranges(points, s)); diff != "" {
		t.Error(diff)
	}
	for replay, want := range map[[2]int]string{{-10, -8}: "", {-10, -7}: "MIXED", {-10, 1}: "MIXED", {-6, 1}: "MIXED", {-3, 1}: ""} {
		if got := s.inexactBetween(hour(replay[0]), hour(replay[1])); got != want {
			t.Errorf("%v h: found %q, want %q", replay, got, want)
		}
	}
	s.finishBase(hour(-3))
	if len(s.InexactLogs) > 0 {
		t.Errorf("found %v before the oldest base backup", s.InexactLogs)
	}
}
