package backup

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestRestoresDisplaceNoEarlierPoints has five recovery points, of which the retention keeps two.
func TestRestoresDisplaceNoEarlierPoints(t *testing.T) {
	minute := func(m float64) time.Time { return time.Unix(int64(m*60), 0) }
	var points []Point
	for n := uint64(5); n > 0; n-- {
		points = append(points, Point{Time: minute(float64(n)), Serial: n})
	}
	for _, c := range []struct {
		restores []time.Time
		want     []uint64
	}{
		{nil, []uint64{3, 2, 1}},
		{[]time.Time{minute(3.5)}, []uint64{1}},
		{[]time.Time{minute(1.5), minute(4.5)}, []uint64{2}},
	} {
		var got []uint64
		for _, p := range (Retention{Last: 2}).expiredDespite(points, nil, c.restores, minute(6)) {
			got = append(got, p.Serial)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("restores at %v: %s", c.restores, diff)
		}
	}
}

func TestNextLogFrom(t *testing.T) {
	const day = 24 * time.Hour
	b := newBench(t)
	b.put("a", []byte("a"))
	now := time.Now().Truncate(day).Add(-30 * day)
	b.options.Clock = func() (time.Time, bool) { return now, true }
	r := b.open()
	var ends []time.Time
	for range 5 {
		ends, now = append(ends, b.backup(r, false).End), now.Add(day)
	}
	for name, c := range map[string]struct {
		keep     Retention
		restores []time.Time
		want     time.Time
	}{
		"without the key":             {keep: Retention{Daily: 9}},
		"the last that is old enough": {keep: Retention{Daily: 9, Log: 60 * time.Hour}, want: ends[2]},
		"one that only log keeps":     {keep: Retention{Daily: 3, Log: 60 * time.Hour}, want: ends[2]},
		"not one before a restore":    {keep: Retention{Daily: 9, Log: 60 * time.Hour}, restores: []time.Time{ends[2].Add(time.Hour)}},
	} {
		if from, err := r.NextLogFrom(t.Context(), c.keep, c.restores); err != nil || !from.Equal(c.want) {
			t.Errorf("%s: found %v, %v, expected %v", name, from, err, c.want)
		}
	}
}
