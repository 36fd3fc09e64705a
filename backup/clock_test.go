package backup

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestWrongClockDeletesNoPoint(t *testing.T) {
	b := newBench(t)
	b.put("a", []byte("content"))
	noon := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	ahead, later := noon.AddDate(2, 0, 0), noon.Add(2*time.Hour)
	now, trusted := noon, true
	b.options.Clock = func() (time.Time, bool) { return now, trusted }
	r := b.open()
	backupAndExpire := func(want ...time.Time) {
		t.Helper()
		b.backup(r, false)
		if err := r.Expire(t.Context(), Retention{Hourly: 1}); err != nil {
			t.Fatal(err)
		}
		points, err := r.Points(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var got []time.Time
		for _, p := range points {
			got = append(got, p.Time)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("recovery points at %v (-want +got):\n%s", now, diff)
		}
	}
	b.backup(r, false)
	now, trusted = ahead, false
	backupAndExpire(ahead, noon)
	now, trusted = later, true
	backupAndExpire(ahead, later) // the point from the future does not displace the latest point
}
