package main

import (
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// localTime formats a time in the local zone, with its offset unless that is zero. So a time without an offset is in UTC
// wherever it is printed, and parseTime reads it back.
func localTime(t time.Time, layout string) string {
	return strings.TrimSuffix(t.Local().Format(layout+"Z07:00"), "Z")
}

var relativeTime = regexp.MustCompile(`^(\d{1,4}) ?([smhdw]|(?:second|minute|hour|day|week)s?) ago$`)

const atUsage = "the state at this `time`: latest, \"2 hours ago\", or 14:05 in UTC unless it has an offset"

// parseState reads the flag --at of a command for which it selects a backup. It is zero for the latest backup.
func parseState(cmd *cobra.Command, text string) (time.Time, error) {
	switch {
	case text == "latest":
		return time.Time{}, nil
	case text == "" && cmd.Flags().Changed("at"): // an unset variable must not mean the latest state
		return time.Time{}, usagef(`--at needs a time, such as "2026-12-17 09:55", or latest`)
	}
	return parseTime("at", text, time.Now())
}

// parseTime reads the time of a flag in any form that Pharos prints. It is zero if the flag is empty.
// A time of day without a date is its last occurrence. "2 hours ago" and "90m ago" count from now.
func parseTime(flag, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if m := relativeTime.FindStringSubmatch(text); m != nil {
		count, _ := strconv.Atoi(m[1]) // up to four digits
		unit := map[byte]time.Duration{'s': time.Second, 'm': time.Minute, 'h': time.Hour, 'd': 24 * time.Hour, 'w': 7 * 24 * time.Hour}[m[2][0]]
		return now.Add(-time.Duration(count) * unit).Truncate(time.Second), nil
	}
	bare := strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(text), "UTC"))
	if t, err := time.Parse(time.DateOnly, bare); err == nil {
		return t, nil
	}
	for _, date := range []string{"2006-01-02 ", "2006-01-02T", ""} {
		for _, clock := range []string{"15:04:05", "15:04"} {
			for _, zone := range []string{"", "Z07:00", " Z07:00", "Z0700", " Z0700", "Z07", " Z07"} {
				t, err := time.ParseInLocation(date+clock+zone, bare, time.UTC)
				if err != nil {
					continue
				}
				if date == "" {
					t = lastOccurrence(t, now.Add(time.Minute)) // clocks differ
				}
				return t, nil
			}
		}
	}
	return time.Time{}, usagef("--%s: found %q, expected a time in UTC such as \"2026-12-17 16:01:59\", or with an offset such as 2026-12-17T17:01:59+01:00, or \"2 hours ago\"", flag, text)
}

// checkSameDay returns an error if a time of day has become yesterday's, although it may be today's in a zone east of UTC.
// It is for commands that ask no question.
func checkSameDay(text string, at, now time.Time) error {
	const largestOffset = 14 * time.Hour
	today := at.AddDate(0, 0, 1)
	if !timeOfDay.MatchString(text) || at.Day() == now.In(at.Location()).Day() || today.Sub(now) > largestOffset {
		return nil
	}
	return usagef("--at: found %s, which is in the future: it is %s UTC now, and this host has the zone %s. Add your offset, or write %q for yesterday",
		text, now.UTC().Format(time.DateTime), now.Format("MST"), at.UTC().Format(time.DateTime))
}

var timeOfDay = regexp.MustCompile(`^\s*\d+:`)

// lastOccurrence returns the last time until a limit that has the time of day of clock, in its zone.
func lastOccurrence(clock, limit time.Time) time.Time {
	year, month, day := limit.In(clock.Location()).Date()
	t := time.Date(year, month, day, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), clock.Location())
	if t.After(limit) {
		return t.AddDate(0, 0, -1)
	}
	return t
}
