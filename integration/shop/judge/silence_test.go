package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// No stall of the machine excuses lost data.
func TestLossHasNoDelay(t *testing.T) {
	for _, v := range nightWithFailover(policy.Loss{Object: "shopdb", Known: true}).Violations() {
		if v.Delay != (Delay{}) {
			t.Errorf("%s: found the delay %+v, expected none", v, v.Delay)
		}
	}
}

func TestWriters(t *testing.T) {
	at := secondOfNight
	order := func(site string, began, ended int) Order {
		return Order{ID: began, Began: at(began), Ended: at(ended), Row: site}
	}
	promotion := failover.Report{To: "city-b", Claimed: at(10), Opened: at(11)}
	delayed := order("city-b", 3, 14) // its request arrives after the promotion
	for _, tt := range []struct {
		name     string
		orders   []Order // after one at city-a
		violated bool
	}{
		{"the replica acknowledges after its promotion", []Order{order("city-b", 12, 13)}, false},
		{"an answer of the primary is delayed", []Order{order("city-a", 8, 15), order("city-b", 12, 13)}, false},
		{"an order overtakes a delayed one", []Order{delayed, order("city-a", 8, 9), order("city-b", 12, 13)}, false},
		{"the replica acknowledges before its promotion", []Order{order("city-b", 3, 9), order("city-b", 12, 13)}, true},
		{"a third server acknowledges meanwhile", []Order{delayed, order("remote", 8, 9), order("city-b", 12, 13)}, true},
		{"the former primary acknowledges after a delayed order", []Order{delayed, order("city-a", 15, 16)}, true},
		{"both servers acknowledge at the same time", []Order{delayed, order("city-a", 12, 13), order("city-b", 15, 16)}, true},
		{"an answer is delayed beyond the next promotion", []Order{order("city-b", 9, 23), order("remote", 21, 22)}, false},
	} {
		r := &Record{
			Orders: append([]Order{order("city-a", 1, 2)}, tt.orders...),
			Rows:   map[string]*History{"city-b": {}},
			Runs:   []plan.Run{{To: "remote", Promoting: at(20)}},
			Views:  []View{{Failovers: []failover.Overview{{Reports: []failover.Report{promotion}}}}},
		}
		for _, o := range r.Orders {
			r.Morning.Rows = append(r.Morning.Rows, o.ID)
		}
		r.Morning.Files = r.Morning.Rows
		violations := r.Violations()
		if slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == SilentWriters }) != tt.violated {
			t.Errorf("%s: found %v, expected a violation: %t", tt.name, violations, tt.violated)
		}
	}
}

// All parts work from second 20 on. A backup has failed.
func TestAlarmOfFailedCopy(t *testing.T) {
	at := secondOfNight
	for _, tt := range []struct {
		name                 string
		cause                string
		started, next, shown int
		violated             bool
	}{
		{"the retry is under way", "replication/shopdb/vault", 10, 70, 80, false},
		{"the retry had its time", "replication/shopdb/vault", 10, 70, 116, true},
		{"the backup failed after the repair", "replication/shopdb/vault", 21, 81, 80, true},
		{"the next run is no retry", "replication/shopdb/vault", 10, 3600, 80, true},
		{"the alarm is about another copy", "replication/uploads/files-r", 10, 70, 80, true},
	} {
		failed := replication.Status{Dataset: "shopdb", Target: "vault", Condition: replication.Failing, Started: at(tt.started), Next: at(tt.next)}
		alarm := summary.Summary{Problems: []summary.Problem{{Code: policy.AlarmCopyFailing, Cause: tt.cause}}}
		r := Record{Views: []View{
			{Asked: at(30), At: at(30), Datasets: []replication.Status{failed}},
			{Asked: at(tt.shown), At: at(tt.shown), Summary: alarm},
		}}
		v := verdict{Record: &r, reported: map[[2]string]int{}, applied: Counts{}}
		v.judgeAlarms(Healthy{From: at(20), To: at(200), Repaired: true})
		if len(v.violations) > 0 != tt.violated {
			t.Errorf("%s: found %v, expected a violation: %t", tt.name, v.violations, tt.violated)
		}
	}
}

// All parts work from second 20 on. The replica at remote has missed an order.
func TestAlarmOfAReplicaThatReconnects(t *testing.T) {
	at := secondOfNight
	for _, tt := range []struct {
		name           string
		site           string
		code           policy.AlarmCode
		arrived, shown int
		violated       bool
	}{
		{"it has caught up a minute ago", "remote", policy.AlarmRPOMissed, 40, 100, false},
		{"the alarm has had its time", "remote", policy.AlarmRPOMissed, 40, 116, true},
		{"it was never behind", "remote", policy.AlarmRPOMissed, 11, 100, true},
		{"it needs longer than a reconnection", "remote", policy.AlarmRPOMissed, 140, 156, true},
		{"the alarm is about another replica", "city-b", policy.AlarmRPOMissed, 40, 100, true},
		{"the alarm has another code", "remote", policy.AlarmLagUnknown, 40, 100, true},
	} {
		alarm := summary.Summary{Problems: []summary.Problem{{Code: tt.code, Cause: "database/shopdb/" + tt.site}}}
		r := Record{
			Orders: []Order{{ID: 1, Began: at(10), Ended: at(11), Row: "city-a"}},
			Rows:   map[string]*History{"remote": {FirstSeen: map[int]time.Time{1: at(tt.arrived)}}},
			Views:  []View{{Asked: at(tt.shown), At: at(tt.shown), Summary: alarm}},
		}
		v := verdict{Record: &r, reported: map[[2]string]int{}, applied: Counts{}}
		v.judgeAlarms(Healthy{From: at(20), To: at(200), Repaired: true})
		if len(v.violations) > 0 != tt.violated {
			t.Errorf("%s: found %v, expected a violation: %t", tt.name, v.violations, tt.violated)
		}
	}
}
