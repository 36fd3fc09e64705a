package main

import (
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/policy/words"
)

// localTime formats a time in the local zone, with its offset unless that is zero. So a time without an offset is in UTC
// wherever it is printed, and parseTime reads it back.
func localTime(t time.Time, layout string) string {
	return strings.TrimSuffix(t.Local().Format(layout+"Z07:00"), "Z")
}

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

// parseTime reads the time of a flag: see words.ParseTime. It is zero if the flag is empty.
func parseTime(flag, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	t, err := words.ParseTime(text, now)
	if err != nil {
		return t, usagef("--%s: %v", flag, err)
	}
	return t, nil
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
