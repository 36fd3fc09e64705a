package replication

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
)

// TestPrintedTimesOfDatabase has two base backups in one second, and a part of the log that is shorter than a second.
func TestPrintedTimesOfDatabase(t *testing.T) {
	at := func(ms int) time.Time { return time.Date(2026, 12, 17, 3, 0, 0, ms*1e6, time.UTC) }
	points := []backup.Point{{Time: at(50_000), End: at(60_700)}, {Time: at(30_000), End: at(60_200)}, {Time: at(0), End: at(10_300)}}
	backup.DateByEnd(points)
	all := []Range{{at(10_300), at(10_900)}, {at(60_200), at(90_500)}}
	choose := func(r RestoreRequest) int {
		t.Helper()
		r.At = intoRange(all, r.At)
		i, err := databaseMethod{}.chooseBase(r, points, all, nil)
		if err != nil {
			t.Errorf("%+v: %v", r, err)
		}
		return i
	}
	for i, p := range points {
		for _, printed := range []time.Time{p.ShownTime(), p.Time} {
			if got, base := choose(RestoreRequest{At: printed}), choose(RestoreRequest{Base: printed}); got != i || base != i {
				t.Errorf("%v selects the base backups %d and %d, want %d", printed, got, base, i)
			}
		}
	}
	for text, want := range map[string]int{all[0].first(): 2, all[0].last(): 2, all[1].first(): 0, all[1].last(): 0, "2026-12-17 03:01:00": 1} {
		printed, _ := time.Parse(time.DateTime, text)
		if got := choose(RestoreRequest{At: printed}); got != want {
			t.Errorf("%s selects the base backup %d, want %d", text, got, want)
		}
	}
	if got := all[0].String(); got != "2026-12-17 03:00:10.3 to 2026-12-17 03:00:10.9" {
		t.Errorf("a range within a second is %s", got)
	}
	all = append(all, Range{at(100_000), at(110_000)})
	for _, gap := range []time.Time{at(12_000), at(60_100), at(59_000), at(91_000)} {
		if checkRange(all, intoRange(all, gap)) == nil {
			t.Errorf("%v is in the gap, but was not refused", gap)
		}
	}
}
