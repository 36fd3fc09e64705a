package backup

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestShownTimeSelectsItsPoint has several recovery points in a second, also at its very beginning.
func TestShownTimeSelectsItsPoint(t *testing.T) {
	tier.Soak(t, 10*time.Second, tier.AlsoTest, tier.Seeded)
	noon := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	rapid.Check(t, func(t *rapid.T) {
		var points []Point
		for _, n := range slices.Backward(slices.Sorted(slices.Values(rapid.SliceOfDistinct(rapid.IntRange(0, 20), rapid.ID).Draw(t, "quarters")))) {
			at := noon.Add(time.Duration(n) * time.Second / 4)
			points = append(points, Point{Time: at, End: at.Add(time.Minute)})
		}
		distinguish(points)
		for i, p := range points {
			printed, err := time.Parse(time.DateTime, FormatTime(p.ShownTime()))
			if err != nil || Select(points, printed) != i || Select(points, p.Time) != i {
				t.Fatalf("%v or %v selects another point than %d: %v", printed, p.Time, i, err)
			}
			if before := p.Time.Add(-time.Millisecond); Select(points, before) == i {
				t.Fatalf("%v selects a later point", before)
			}
		}
	})
}
