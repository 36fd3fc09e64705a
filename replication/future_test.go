package replication

import (
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/backup/dblog"
	"github.com/scloudstack/pharos/replication/objects"
	"github.com/scloudstack/pharos/store"
)

// TestClockIsSetBack runs a node in two bubbles, whose clocks start at the same time.
func TestClockIsSetBack(t *testing.T) {
	for _, ahead := range []time.Duration{365 * 24 * time.Hour, 30 * time.Minute} {
		b := newBench(t)
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(ahead)
			b.put(t, 0, 3, "one")
			_, stop := b.node(t, "a")
			defer stop()
			time.Sleep(time.Second)
		})
		synctest.Test(t, func(t *testing.T) {
			if s := ReadStatus(t.Context(), b.cfg)[0]; s.Condition != InSync || !s.CompleteTo.IsZero() {
				t.Errorf("%v ahead: found %+v, expected an unknown RPO", ahead, s)
			}
			b.put(t, 0, 4, "two")
			r, stop := b.node(t, "a")
			defer stop()
			time.Sleep(time.Second)
			b.expect(t, true)
			if rpo, known := only(t, r).RPO(time.Now()); !known || rpo != time.Second {
				t.Errorf("%v ahead: found %+v, expected a run at once", ahead, only(t, r))
			}
		})
	}
}

func TestStateWithoutFuture(t *testing.T) {
	now, past := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC), time.Unix(0, 0)
	state := func(due, begun, retry time.Time) State {
		return State{
			Started: due, Full: due, Troubled: begun, Remainder: &objects.Remainder{Started: begun, Retry: retry}, Base: begun, LogKnown: begun,
			KeepBefore: begun, History: objects.TargetHistory{Since: begun, Checked: due},
		}
	}
	ahead, near := now.AddDate(1, 0, 0), now.Add(store.ClockTolerance)
	for _, tc := range [][2]State{
		{state(ahead, ahead, ahead), state(past, now, time.Time{})},
		{state(near, near, now.Add(longestVerifyRetry)), state(near, near, now.Add(longestVerifyRetry))},
		{{Base: ahead, LogEnds: []dblog.Mark{{Time: ahead}}}, {LogKnown: now}},
	} {
		if diff := cmp.Diff(tc[1], tc[0].withoutFuture(now)); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}

func TestReportFromTheFutureHidesNothing(t *testing.T) {
	at := func(t time.Time) []Status { return []Status{{Read: t, Condition: InSync, CompleteTo: t}} }
	now, ahead := time.Now(), time.Now().AddDate(1, 0, 0)
	if s := Newest([]Status{{}}, at(ahead), at(now), at(ahead))[0]; !s.CompleteTo.Equal(now) {
		t.Errorf("found %+v, expected the report of now", s)
	}
	if s := Newest([]Status{{}}, at(ahead))[0]; s.Condition != InSync || !s.CompleteTo.IsZero() {
		t.Errorf("found %+v, expected an unknown RPO", s)
	}
}

func TestDaylightSavingTime(t *testing.T) {
	for _, tc := range []struct {
		zone, cron string
		runs       []string // in UTC
	}{
		{"Europe/Berlin", "0 2 * * *", []string{"03-28 01:00", "03-29 01:00", "03-30 00:00"}},
		{"Europe/Berlin", "15,45 2 * * sun", []string{"03-22 01:45", "03-29 01:00", "04-05 00:15"}},
		{"Europe/Berlin", "30 2 * * *", []string{"10-24 00:30", "10-25 00:30", "10-26 01:30"}},
		{"Europe/Berlin", "30 2 * * *", []string{"10-25 01:10", "10-26 01:30"}},
		{"Europe/Berlin", "0 * * * *", []string{"10-24 23:00", "10-25 00:00", "10-25 01:00", "10-25 02:00"}},
		{"America/New_York", "30 2 * * *", []string{"03-07 07:30", "03-08 07:00", "03-09 06:30"}},
		{"America/Santiago", "0 0 * * *", []string{"09-05 04:00", "09-06 04:00", "09-07 03:00"}}, // midnight is skipped
	} {
		s, err := ParseCron("CRON_TZ=" + tc.zone + " " + tc.cron)
		if err != nil {
			t.Fatal(err)
		}
		at, _ := time.Parse("2006-01-02 15:04", "2026-"+tc.runs[0])
		for _, want := range tc.runs[1:] {
			if at = s.Next(at).UTC(); at.Format("01-02 15:04") != want {
				t.Errorf("%q in %s: found a run at %v, expected %s", tc.cron, tc.zone, at, want)
			}
		}
	}
}

// TestReportBetweenRenewals expects that reading the lease does not take the RPO back to the time of its renewal.
func TestReportBetweenRenewals(t *testing.T) {
	renewed := time.Now().Add(-4 * time.Second)
	lease, report := []Status{{Read: renewed}}, []Status{{Read: renewed, CompleteTo: time.Now()}}
	for _, s := range []Status{Newest(lease, report, lease)[0], Newest(report, lease)[0]} {
		if !s.CompleteTo.Equal(report[0].CompleteTo) {
			t.Errorf("found %s, expected the time of the report", s.CompleteTo)
		}
	}
}
