package replication

import (
	"cmp"
	"fmt"
	"time"

	"github.com/robfig/cron/v3"
)

// Schedule determines when a dataset is copied.
type Schedule interface {
	// Next returns the first time after t.
	Next(t time.Time) time.Time
}

// Every is a schedule with a constant interval from the start of one run to the start of the next.
type Every time.Duration

// Next returns t plus the interval.
func (e Every) Next(t time.Time) time.Time { return t.Add(time.Duration(e)) }

// ParseCron reads hourly, daily, weekly, or a cron expression of five fields, in the node's time zone.
func ParseCron(text string) (Schedule, error) {
	switch text {
	case "hourly", "daily", "weekly":
		text = "@" + text
	}
	s, err := cron.NewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor).Parse(text)
	if err != nil || s.Next(time.Now()).IsZero() { // such as February 30
		return nil, fmt.Errorf(`found %q, expected a duration such as 15m, hourly, daily, weekly, or a cron expression such as "0 2 * * sun"`, text)
	}
	if spec, is := s.(*cron.SpecSchedule); is {
		return calendar{*spec}, nil
	}
	return s, nil
}

// calendar is a cron expression that follows cron(8) when daylight saving time begins or ends. A run in the skipped hour
// starts after the change, and a run in the repeated hour starts once. Runs of every hour keep their interval.
type calendar struct{ spec cron.SpecSchedule }

func (c calendar) Next(t time.Time) time.Time {
	const everyHour = 1<<24 - 1
	zone := c.spec.Location
	if t = t.In(zone); c.spec.Hour&everyHour == everyHour { // a stored time has the zone of its author
		return c.spec.Next(t)
	}
	c.spec.Location = time.UTC // which has each reading of a clock once
	_, offset := t.Zone()
	for reading := t.Add(time.Duration(offset) * time.Second); ; {
		if reading = c.spec.Next(reading); reading.IsZero() {
			return reading
		}
		if at := firstTimeAt(reading, zone); at.After(t) {
			return at
		}
	}
}

// firstTimeAt returns the first time at which the clocks in a zone show a reading, which is given as UTC, or a later reading.
func firstTimeAt(reading time.Time, zone *time.Location) time.Time {
	for from := reading.Add(-24 * time.Hour).In(zone); ; {
		_, offset := from.Zone()
		_, end := from.ZoneBounds()
		at := reading.Add(-time.Duration(offset) * time.Second).In(zone)
		if !end.After(from) || at.Before(end) {
			return latest(at, from)
		}
		from = end
	}
}

// next returns the time of the run after a run that started at start and ended at end, and the number of runs that were
// due in between. They are skipped.
func next(s Schedule, start, end time.Time) (at time.Time, skipped int) {
	for at = s.Next(start); !at.After(end) && !at.IsZero(); at = s.Next(at) {
		skipped++
	}
	return at, skipped
}

// due returns the time of the next run, and whether it is a full run. A run that was missed is due at once.
func (d Dataset) due(s State, failures int) (at time.Time, full bool) {
	if s.Condition == Waiting || s.Condition == Copying { // the last run did not finish
		return time.Time{}, false
	}
	at = cmp.Or(d.Incremental, d.Full).Next(s.Started)
	if failures > 0 || s.Condition == Failing { // for this owner, or for the last owner
		if retry := s.retryAt(failures); retry.Before(at) {
			at = retry
		}
	}
	var next time.Time // full run
	switch {
	case s.Remainder != nil && s.Condition == InSync:
		next = s.Remainder.Retry
	case s.Remainder != nil:
		return at, true
	case d.Full != nil:
		next = d.Full.Next(cmp.Or(s.Full, s.Started))
	default:
		return at, false
	}
	if next.After(at) {
		return at, false
	}
	return next, true
}

// retryAt returns the time of the next run after some failures in a row.
func (s State) retryAt(failures int) time.Time {
	return s.Started.Add(min(firstRetry<<min(max(failures, 1)-1, 10), longestRetry))
}
