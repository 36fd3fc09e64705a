package dblog

import (
	"math"
	"testing"
	"time"
)

func TestStandingOfServer(t *testing.T) {
	const system, fork = "6800000000000000", "1\t0/3000000\tbefore\n"
	restore := func(generation uint64) string { return restoreComment(generationName(system, generation)) }
	line := func(timeline int32, text string) history { return history{timeline: timeline, text: []byte(text)} }
	first, promoted := line(1, ""), line(2, fork)
	restored, twin := line(2, restore(0)+fork), line(2, restore(0)+fork)
	const again = "\n2\t0/4000000\tpromoted\n"
	for name, c := range map[string]struct {
		server history
		stored [][]history
		want   standing
	}{
		"new":                         {first, [][]history{nil}, storedServer},
		"failover":                    {promoted, [][]history{nil}, promotedServer},
		"after the failover":          {promoted, [][]history{{promoted}}, storedServer},
		"replaced":                    {first, [][]history{{promoted}}, formerServer},
		"restore":                     {restored, [][]history{nil}, restoredServer},
		"second restore":              {line(3, restore(0)+fork), [][]history{{restored}}, restoredServer},
		"twin":                        {twin, [][]history{{restored}}, unrelatedServer},
		"replica of the twin":         {line(3, string(twin.text)+again), [][]history{{restored}}, unrelatedServer},
		"replica of the restored":     {line(3, string(restored.text)+again), [][]history{{restored}}, promotedServer},
		"replica of the abandoned":    {promoted, [][]history{{restored}}, formerServer},
		"replaced by its twin":        {restored, [][]history{{restored}, {twin}}, formerServer},
		"opened again":                {first, [][]history{{promoted}, nil}, storedServer},
		"replaced by its predecessor": {promoted, [][]history{{promoted}, nil}, formerServer},
		"from a former generation":    {line(3, restore(0)+fork), [][]history{{promoted}, nil}, unrelatedServer},
		"from the last generation":    {line(2, restore(1)+fork), [][]history{{promoted}, nil}, restoredServer},
	} {
		if got := standingOf(system, c.server, c.stored); got != c.want {
			t.Errorf("%s: found %d, want %d", name, got, c.want)
		}
	}
}

func TestAncestor(t *testing.T) {
	const system = "6800000000000000"
	hour := func(h int) time.Time { return time.Date(2026, 12, 17, h, 0, 0, 0, time.UTC) }
	base := func(start, end uint64) Base {
		return Base{position(walStream(system, 1), start*Segment), position(walStream(system, 1), end*Segment)}
	}
	lines := Timelines{system: {
		{[]branch{{1, 11 * Segment}, {3, math.MaxUint64}}, hour(12), Mark{}},
		{[]branch{{1, 5*Segment + 100}, {2, math.MaxUint64}}, hour(10), Mark{}}, // during the second base backup
	}}
	bases := []Base{base(9, 10), base(4, 7), base(1, 2)}
	for at, want := range map[time.Time]int{hour(9): 0, hour(11): 2, hour(13): 0, {}: 0} {
		if got := lines.Ancestor(bases, at); got != want {
			t.Errorf("at %v: found base backup %d, want %d", at, got, want)
		}
	}
	if got := lines.Ancestor(bases[:2], hour(11)); got != -1 {
		t.Errorf("found the abandoned base backup %d", got)
	}
}

// A timeline whose date is lost must not count for earlier times: the former server had commits until then.
func TestTimelineWithoutDateHasNotBegun(t *testing.T) {
	const system = "00000000000000000001"
	l, _, _ := newLog(t)
	undated := history{timeline: 2, text: []byte("1\t0/3000000\tno recovery target specified\n")}
	line := must(parseHistory(undated.text, undated.timeline))
	if begun, err := l.begun(t.Context(), system, undated, line, time.Now()); begun || err != nil {
		t.Errorf("found %t, %v for a timeline without a date and without commits", begun, err)
	}
	if begun, err := l.begun(t.Context(), system, undated, line, time.Time{}); !begun || err != nil {
		t.Errorf("found %t, %v for the latest state", begun, err)
	}
}
