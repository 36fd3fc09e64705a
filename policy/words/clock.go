package words

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Clock returns a time in UTC with seconds, and with its date unless that is the date of now.
// It is "" for the zero time.
func Clock(t, now time.Time) string { return clock(t, now, time.TimeOnly) }

// Minute is like Clock, but without seconds.
func Minute(t, now time.Time) string { return clock(t, now, "15:04") }

func clock(t, now time.Time, layout string) string {
	if t.IsZero() {
		return ""
	}
	if t.UTC().Format(time.DateOnly) != now.UTC().Format(time.DateOnly) {
		layout = time.DateOnly + " " + layout
	}
	return t.UTC().Format(layout + " UTC")
}

var relativeTime = regexp.MustCompile(`^(\d{1,4}) ?([smhdw]|(?:second|minute|hour|day|week)s?) ago$`)

// ParseTime reads a time in any form that Pharos prints, in UTC unless it has an offset. A time of
// day without a date is its last occurrence. "2 hours ago" and "90m ago" count from now.
func ParseTime(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	if m := relativeTime.FindStringSubmatch(text); m != nil {
		count, _ := strconv.Atoi(m[1]) // up to four digits
		unit := map[byte]time.Duration{'s': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour}[m[2][0]]
		return now.Add(-time.Duration(count) * unit).Truncate(time.Second), nil
	}
	bare := strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(text), "UTC"))
	if t, err := time.Parse(time.DateOnly, bare); err == nil && !t.IsZero() { // callers take the zero time for the latest state
		return t, nil
	}
	for _, date := range []string{"2006-01-02 ", "2006-01-02T", ""} {
		for _, clock := range []string{"15:04:05", "15:04"} {
			for _, zone := range []string{"", "Z07:00", " Z07:00", "Z0700", " Z0700", "Z07", " Z07"} {
				t, err := time.ParseInLocation(date+clock+zone, bare, time.UTC)
				if err != nil || t.IsZero() {
					continue
				}
				if date == "" {
					t = lastOccurrence(t, now.Add(time.Minute)) // clocks differ
				}
				return t, nil
			}
		}
	}
	return time.Time{}, fmt.Errorf(`found %q, expected a time in UTC such as "2026-12-17 16:01:59", `+
		`or with an offset such as 2026-12-17T17:01:59+01:00, or "2 hours ago"`, text)
}

// lastOccurrence returns the last time until a limit that has the time of day of clock, in its
// zone.
func lastOccurrence(clock, limit time.Time) time.Time {
	year, month, day := limit.In(clock.Location()).Date()
	t := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), clock.Location())
	if t.After(limit) {
		return t.AddDate(0, 0, -1)
	}
	return t
}
