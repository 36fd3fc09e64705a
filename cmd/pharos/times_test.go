package main

import (
	"testing"
	"time"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2026, 12, 18, 0, 10, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"2026-12-17":                      "2026-12-17T00:00:00Z",
		"2026-12-17 16:01:59":             "2026-12-17T16:01:59Z",
		"2026-12-17 16:01:59.25":          "2026-12-17T16:01:59.25Z",
		"2026-12-17 16:01:59 UTC":         "2026-12-17T16:01:59Z",
		"2026-12-17 16:01 UTC":            "2026-12-17T16:01:00Z",
		"2026-12-17 21:31:59+05:30":       "2026-12-17T16:01:59Z",
		"2026-12-17T08:01:59.5-08:00":     "2026-12-17T16:01:59.5Z",
		"2026-12-17T16:01:59.000000001Z":  "2026-12-17T16:01:59.000000001Z",
		"2026-12-17 17:01:59.017082+01":   "2026-12-17T16:01:59.017082Z", // PostgreSQL
		"2026-12-17 17:01:59 +0100":       "2026-12-17T16:01:59Z",        // ls --full-time
		"2026-12-17 16:01:59.5 +0000 UTC": "2026-12-17T16:01:59.5Z",
		"00:05:07":                        "2026-12-18T00:05:07Z",
		"00:10:02":                        "2026-12-18T00:10:02Z", // of a clock that is ahead
		"23:58 UTC":                       "2026-12-17T23:58:00Z",
		"16:05:07-08:00":                  "2026-12-18T00:05:07Z",
		"08:59:00+09:00":                  "2026-12-17T23:59:00Z",
		"2026-12-17 17:01:59 CET":         "", // abbreviations are ambiguous
		"yesterday":                       "",
	} {
		at, err := parseTime("at", text, now)
		if got := at.UTC().Format(time.RFC3339Nano); (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q: found %s, %v, want %q", text, got, err, want)
		}
	}
}

func TestWallClockOfAnotherZoneIsRefused(t *testing.T) {
	now := time.Date(2026, 12, 17, 13, 10, 0, 0, time.UTC)
	for text, refused := range map[string]bool{"14:05": true, "14:05+01:00": false, "13:05": false, "02:00": false, "2026-12-16 14:05": false, "23 hours ago": false} {
		at, _ := parseTime("at", text, now)
		if err := checkSameDay(text, at, now); (err != nil) != refused {
			t.Errorf("%s: found %v", text, err)
		}
	}
}

func TestRelativeTimes(t *testing.T) {
	now := time.Date(2026, 12, 17, 16, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"2 hours ago": now.Add(-2 * time.Hour), "90m ago": now.Add(-90 * time.Minute), "1 week ago": now.AddDate(0, 0, -7),
	} {
		if at, err := parseTime("at", text, now); err != nil || !at.Equal(want) {
			t.Errorf("%s: found %v, %v, expected %v", text, at, err, want)
		}
	}
	if at, err := parseTime("as-of", "latest", now); err == nil {
		t.Errorf("found %v for latest, expected an error: only a flag that selects a backup has that value", at)
	}
	if at, err := parseTime("at", "2 months ago", now); err == nil {
		t.Errorf("found %v for months, expected an error", at)
	}
}
