package words

import (
	"testing"
	"time"
)

func TestTimesOfOtherDaysHaveADate(t *testing.T) {
	now := time.Date(2026, 12, 17, 0, 10, 0, 0, time.UTC)
	for want, at := range map[string]time.Time{
		"":                        {},
		"00:09:00 UTC":            now.Add(-time.Minute).In(time.FixedZone("", -3600)),
		"2026-12-16 23:50:00 UTC": now.Add(-20 * time.Minute),
		"2026-12-18 00:10:00 UTC": now.Add(24 * time.Hour),
	} {
		if got := Clock(at, now); got != want {
			t.Errorf("found %q, expected %q", got, want)
		}
		if back, err := ParseTime(want, now); want != "" && (err != nil || !back.Equal(at)) {
			t.Errorf("%q is read as %v (%v)", want, back, err)
		}
	}
}
