package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication/objects"
)

func TestMissedRuns(t *testing.T) {
	now := time.Date(2026, 12, 17, 14, 0, 0, 0, time.UTC)
	ago := func(minutes int) time.Time { return now.Add(-time.Duration(minutes) * time.Minute) }
	hourly := Dataset{Incremental: Every(time.Hour)}
	withRPO := Dataset{Incremental: Every(time.Minute), RPO: 10 * time.Minute}
	for name, c := range map[string]struct {
		dataset Dataset
		state   State
		want    policy.AlarmCode
	}{
		"one run missed":         {hourly, State{Condition: Copying, CompleteTo: ago(119), Started: ago(59)}, ""},
		"a run hangs":            {hourly, State{Condition: Copying, CompleteTo: ago(122), Started: ago(62)}, policy.AlarmCopyLate},
		"runs are always slow":   {hourly, State{Condition: Copying, CompleteTo: ago(139), Started: ago(69), Took: 70 * time.Minute}, ""},
		"each run is cut short":  {hourly, State{Condition: Copying, CompleteTo: ago(122), Started: ago(1)}, policy.AlarmCopyLate},
		"the owner is dead":      {hourly, State{Condition: InSync, CompleteTo: ago(122), Started: ago(122)}, policy.AlarmCopyLate},
		"the first run hangs":    {hourly, State{Condition: Copying, Started: ago(122)}, policy.AlarmCopyLate},
		"a base backup hangs":    {hourly, State{Condition: Copying, CompleteTo: now, Started: ago(122)}, policy.AlarmCopyLate},
		"beside unverified data": {hourly, State{Condition: InSync, CompleteTo: ago(122), Unverified: &objects.Failed{Count: 1}}, policy.AlarmCopyLate},
		"failing":                {hourly, State{Condition: Failing, CompleteTo: ago(122)}, policy.AlarmCopyFailing},
		"paused":                 {hourly, State{Condition: Paused, CompleteTo: ago(122)}, ""},
		"not started":            {hourly, State{Condition: Waiting}, ""},
		"a first run in time":    {withRPO, State{Condition: Copying, Begun: ago(9), Started: ago(9)}, ""},
		"it hangs, with an RPO":  {withRPO, State{Condition: Copying, Begun: ago(11), Started: ago(11)}, policy.AlarmCopyLate},
		"it begins again":        {withRPO, State{Condition: Copying, Begun: ago(11), Started: ago(1)}, policy.AlarmCopyLate},
		"it never begins":        {withRPO, State{Condition: Waiting, Begun: ago(11)}, policy.AlarmCopyLate},
		"it is paused":           {withRPO, State{Condition: Paused, Begun: ago(11)}, ""},
		"only full runs":         {Dataset{Full: Every(time.Hour)}, State{Condition: InSync, CompleteTo: ago(122)}, policy.AlarmCopyLate},
		"the RPO decides":        {Dataset{Incremental: Every(time.Hour), RPO: 24 * time.Hour}, State{Condition: InSync, CompleteTo: ago(122)}, ""},
	} {
		c.dataset.Name = "photos"
		all := []Status{{Dataset: "photos", Target: "remote", Goal: c.dataset.RPO, State: c.state}}
		var got policy.AlarmCode
		for _, a := range Alarms(Config{Datasets: []Dataset{c.dataset}}, all, nil, now) {
			got += a.Code
		}
		if got != c.want {
			t.Errorf("%s: found %q, expected %q", name, got, c.want)
		}
	}
}

// TestRunThatDoesNotEnd lets a run of a dataset without an RPO crawl, so that no request fails.
func TestRunThatDoesNotEnd(t *testing.T) {
	b := newBench(t)
	b.cfg.Datasets[0].Incremental, b.cfg.Datasets[0].RPO = Every(20*time.Second), 0
	synctest.Test(t, func(t *testing.T) {
		b.put(t, 0, 3, "one")
		r, stop := b.node(t, "a")
		defer stop()
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			got := ""
			for _, a := range Alarms(b.cfg, r.Status(), nil, time.Now()) {
				got += a.Title
			}
			if got != want {
				t.Errorf("found %q, expected %q", got, want)
			}
		}
		for range 20 {
			expect(7*time.Second, "")
		}
		r.mu.Lock()
		limiter := r.jobs["photos/there"].limiter
		r.mu.Unlock()
		limiter.SetRate(1)
		b.put(t, 3, 13, "a text that takes minutes")
		expect(101*time.Second, "replication of photos to there has missed two runs")
		limiter.SetRate(0)
		expect(time.Minute, "")
	})
}
