package backup

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// backupHistory has the base backups of a database, and the gaps in its log.
type backupHistory struct {
	keep       Retention
	now        time.Time
	made, kept []Point // the latest first
	gaps       []time.Time
	serial     uint64
}

// findDamage marks a base backup. From then on, only the states that the others can restore are promised.
func (h *backupHistory) findDamage(i int) {
	h.kept[i].Damage = "it is lost"
	h.made = onlyGood(h.kept)
	for j, p := range h.made {
		if p.Trimmed(h.kept) {
			h.made[j].CompleteAt = onlyOwnLog
		}
	}
}

const onlyOwnLog = "trimmed"

// backUp makes a base backup, and deletes the expired ones.
func (h *backupHistory) backUp(takes time.Duration) {
	p := Point{Time: h.now, End: h.now.Add(takes)}
	h.now = p.End
	h.serial++
	p.Serial, p.CompleteAt = h.serial, "its own log"
	if h.keep.Log > 0 {
		p.LogFrom = h.keep.nextLogFrom(h.kept, nil, nil, h.now)
	}
	h.made, h.kept = slices.Insert(h.made, 0, p), slices.Insert(h.kept, 0, p)
	expired := h.keep.expiredDespite(h.kept, h.gaps, nil, h.now)
	h.kept = slices.DeleteFunc(h.kept, func(p Point) bool { return hasPoint(expired, p) })
}

func hasPoint(all []Point, p Point) bool {
	return slices.ContainsFunc(all, func(o Point) bool { return o.Serial == p.Serial })
}

// leadsTo reports whether the log has no gap between a base backup and a time.
func (h *backupHistory) leadsTo(p Point, at time.Time) bool {
	return !p.End.After(at) && !slices.ContainsFunc(h.gaps, func(g time.Time) bool { return g.After(p.End) && g.Before(at) })
}

// checkLog compares the times that can be restored with those of a store that deletes nothing. Only the oldest second,
// and the times at which a period begins or ends, can differ.
func (h *backupHistory) checkLog(t *rapid.T) {
	oldest := h.now.Add(-h.keep.Log)
	times := append([]time.Time{oldest, h.now}, h.gaps...)
	for _, p := range h.made {
		times = append(times, p.End)
	}
	for _, at := range times {
		promised := slices.ContainsFunc(h.made, func(p Point) bool { return h.leadsTo(p, at) && p.CompleteAt != onlyOwnLog })
		restorable := slices.ContainsFunc(onlyGood(h.kept), func(p Point) bool { return h.leadsTo(p, at) && !p.Trimmed(h.kept) })
		if promised && !restorable && !at.Before(oldest) {
			t.Fatalf("at %s, the state of %s is lost", h.now, at)
		}
	}
}

// checkNumbers expects the last base backups, and the last one of each of the latest periods.
func (h *backupHistory) checkNumbers(t *rapid.T) {
	for format, count := range map[string]int{time.RFC3339Nano: h.keep.Last, "2006-01-02 15": h.keep.Hourly, time.DateOnly: h.keep.Daily, "2006-01": h.keep.Monthly, "2006": h.keep.Yearly} {
		periods := map[string]bool{}
		for _, p := range h.made {
			period := p.Time.Format(format)
			if periods[period] || len(periods) == count {
				continue
			}
			periods[period] = true
			if !hasPoint(h.kept, p) {
				t.Fatalf("at %s, the last base backup of %s is lost", h.now, period)
			}
		}
	}
}

func TestRetentionKeepsItsPromises(t *testing.T) {
	pause := rapid.SampledFrom([]time.Duration{time.Second, time.Minute, 50 * time.Minute, 7 * time.Hour, 24 * time.Hour, 100 * time.Hour, 900 * time.Hour})
	rapid.Check(t, func(t *rapid.T) {
		count := func(name string) int { return rapid.IntRange(0, 4).Draw(t, name) }
		h := &backupHistory{now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), keep: Retention{
			Last: count("last"), Hourly: count("hourly"), Daily: count("daily"), Monthly: count("monthly"), Yearly: count("yearly"),
			Log: rapid.SampledFrom([]time.Duration{time.Minute, time.Hour, 36 * time.Hour, 14 * 24 * time.Hour}).Draw(t, "log"),
		}}
		t.Repeat(map[string]func(*rapid.T){
			"backup": func(*rapid.T) { h.backUp(time.Minute) },
			"verify": func(t *rapid.T) {
				if len(h.kept) > 0 && rapid.Bool().Draw(t, "finds damage") {
					h.findDamage(rapid.IntRange(0, len(h.kept)-1).Draw(t, "damaged"))
				}
				h.backUp(2 * time.Hour) // it makes a base backup too
			},
			"pause": func(t *rapid.T) { h.now = h.now.Add(pause.Draw(t, "pause")) },
			"gap": func(*rapid.T) {
				h.gaps = append(h.gaps, h.now.Add(time.Second))
				h.now = h.now.Add(2 * time.Second)
			},
			"": func(t *rapid.T) {
				h.checkLog(t)
				h.checkNumbers(t)
			},
		})
	})
}

func TestPointsOfAGoneSourceExpire(t *testing.T) {
	h := &backupHistory{now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), keep: Retention{Last: 3, Daily: 14, Monthly: 12}}
	for range 20 {
		h.now = h.now.Add(24 * time.Hour)
		h.backUp(0)
	}
	for gone, want := range map[time.Duration]int{0: 14, 10 * 24 * time.Hour: 4, 400 * 24 * time.Hour: 1} {
		expired := h.keep.After(gone).expired(h.kept, nil, h.now.Add(gone))
		if left := len(h.kept) - len(expired); left != want || hasPoint(expired, h.made[0]) {
			t.Errorf("after %s, found %d recovery points, expected the last %d", gone, left, want)
		}
	}
}
