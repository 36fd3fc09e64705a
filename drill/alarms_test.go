package drill

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

const day = 24 * time.Hour

var daily = Plan{Name: "p", Node: "n", Dir: "/srv/drills", Schedule: replication.Every(day), RTO: time.Hour}

func ended(result plan.State, started time.Time, took time.Duration) plan.Run {
	r := newRecord(&daily, Request{}, started)
	r.State, r.Drill.Result, r.Drill.Decided, r.Drill.Recovery = result, result, started.Add(took), took
	return r
}

func TestScheduleAndAlarms(t *testing.T) {
	now := time.Date(2026, 12, 20, 3, 0, 0, 0, time.UTC)
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	stuck := ended(plan.Done, ago(time.Hour), time.Minute)
	stuck.State, stuck.Steps = plan.Running, []plan.StepRecord{{Step: plan.StepClean, Started: ago(time.Hour / 2)}}
	with := func(r plan.Run, change func(*plan.Run)) plan.Run { change(&r); return r }
	failed, passed := ended(plan.DrillFailed, ago(time.Hour), 0), func() plan.Run { return ended(plan.Done, now, 0) }
	earlier := with(passed(), func(r *plan.Run) { r.Drill.Time = ago(day) })
	foreign := with(passed(), func(r *plan.Run) { r.Drill.Foreign = true })
	stopped := with(ended(plan.DrillCanceled, ago(time.Minute), 0), func(r *plan.Run) { r.Author, r.Drill.Interrupted = scheduler, true })
	orphan := with(stuck, func(r *plan.Run) {
		r.Plan, r.Owner, r.Steps = "removed", "gone", []plan.StepRecord{{Step: plan.StepSync}}
	})
	gone := func(node policy.NodeID) (time.Time, bool) { return ago(time.Hour), node == "gone" }
	for name, tt := range map[string]struct {
		uptime, next time.Duration
		drills       []plan.Run
		want         []policy.AlarmCode
	}{
		"new":                    {uptime: time.Hour, next: 23 * time.Hour},
		"never begun":            {uptime: 2 * day, next: -day, want: []policy.AlarmCode{policy.AlarmDrillOverdue}},
		"just due":               {0, -time.Hour, []plan.Run{ended(plan.Done, ago(day+time.Hour), time.Minute)}, nil},
		"missed, and restarted":  {0, -day, []plan.Run{ended(plan.Done, ago(2*day), time.Minute)}, []policy.AlarmCode{policy.AlarmDrillOverdue}},
		"slow":                   {0, day / 2, []plan.Run{ended(plan.Done, ago(day/2), 2*time.Hour)}, []policy.AlarmCode{policy.AlarmDrillSlow}},
		"repaired":               {0, day, []plan.Run{ended(plan.DrillFailed, ago(time.Hour), 0), ended(plan.Done, now, 0)}, nil},
		"failed, then canceled":  {0, day, []plan.Run{ended(plan.DrillFailed, ago(time.Hour), 0), ended(plan.DrillCanceled, now, 0)}, []policy.AlarmCode{policy.AlarmDrillFailed}},
		"always canceled":        {0, day, []plan.Run{ended(plan.DrillCanceled, ago(2*day), 0), ended(plan.DrillCanceled, now, 0)}, []policy.AlarmCode{policy.AlarmDrillOverdue}},
		"failed, then --at":      {0, 23 * time.Hour, []plan.Run{failed, earlier}, []policy.AlarmCode{policy.AlarmDrillFailed}},
		"passed on another node": {0, 23 * time.Hour, []plan.Run{failed, foreign}, []policy.AlarmCode{policy.AlarmDrillFailed}},
		"the node was stopped":   {0, -time.Minute, []plan.Run{stopped}, nil},
		"the node is gone":       {0, day, []plan.Run{orphan}, []policy.AlarmCode{policy.AlarmDrillLeft}},
		"not removed":            {0, 23 * time.Hour, []plan.Run{stuck}, []policy.AlarmCode{policy.AlarmDrillLeft}},
	} {
		m := &Manager{cfg: Config{Plans: []Plan{daily}}, since: map[string]time.Time{"p": ago(tt.uptime)}}
		status := m.Status(tt.drills, now)
		got := words.Each(alarms(status, tt.drills, gone, now), func(a policy.AlarmStatus) policy.AlarmCode { return a.Code })
		if next := status[0].Next.Sub(now); next != tt.next || len(got)+len(tt.want) > 0 && !cmp.Equal(got, tt.want) {
			t.Errorf("%s: found %v and the next drill in %v, expected %v and %v", name, got, next, tt.want, tt.next)
		}
	}
}

func TestRealRunsEndDrills(t *testing.T) {
	began := time.Now().Add(-time.Hour)
	before, after := began.Add(-time.Minute), began.Add(time.Minute)
	cfg := Config{Plans: []Plan{{Name: "p", Places: map[string]policy.SiteID{"uploads": "here"}}}}
	other, restores := plan.Request{Plan: "other"}, []plan.Restore{{Dataset: "uploads"}}
	for name, tt := range map[string]struct {
		run  plan.Run
		ends bool
	}{
		"earlier":                   {plan.Run{State: plan.Done, Started: before}, false},
		"paused":                    {plan.Run{State: plan.Paused, Started: before}, true},
		"waits for a lost site":     {plan.Run{State: plan.Running, Started: before, Moved: before}, false},
		"ended between readings":    {plan.Run{State: plan.Done, Started: after, Moved: after}, true},
		"another plan":              {plan.Run{Request: other, State: plan.Running, Restores: restores, To: "there"}, false},
		"another plan on this node": {plan.Run{Request: other, State: plan.Running, Restores: restores, To: "here"}, true},
	} {
		if tt.run.Plan == "" {
			tt.run.Plan = "p"
		}
		if err := cfg.endReason(newRecord(&daily, Request{}, began), policy.Entry{}, []plan.Run{tt.run}); (err != nil) != tt.ends {
			t.Errorf("%s: found %v, expected an end: %t", name, err, tt.ends)
		}
	}
}

// The step clean deletes the folder that a record names.
func TestForgedRecordsAreIgnored(t *testing.T) {
	for name, change := range map[string]func(*plan.Run){
		"":                           func(*plan.Run) {},
		"a path":                     func(r *plan.Run) { r.ID = "x/../../data" },
		"no directory":               func(r *plan.Run) { r.Drill.Dir = "" },
		"no drill":                   func(r *plan.Run) { r.Drill = nil },
		"a command":                  func(r *plan.Run) { r.Plan = "p; reboot" },
		"an open state":              func(r *plan.Run) { r.Drill.Result = plan.Running },
		"the result of another node": func(r *plan.Run) { r.Drill.Result = plan.Done },
		"the step of another node":   func(r *plan.Run) { r.Steps = []plan.StepRecord{{Step: plan.StepSync}} },
		"a rank of another node":     func(r *plan.Run) { r.Version = 1 },
	} {
		r := newRecord(&daily, Request{}, time.Now())
		change(&r)
		value, _ := json.Marshal(r)
		if _, valid := decode(policy.Entry{Key: r.ID, Rank: uint64(r.Version), Value: value}); valid != (name == "") {
			t.Errorf("%q: valid is %t", name, valid)
		}
	}
}
