package recovery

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
		points = append(points, Point{Time: minute(float64(n)), note: note{Serial: n}})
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
		for _, p := range (Retention{Last: 2}).expiredDespite(points, nil, c.restores) {
			got = append(got, p.Serial)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("restores at %v: %s", c.restores, diff)
		}
	}
}
