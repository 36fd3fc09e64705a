package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
)

// failover returns a night with one order in each second from 23:59:50 on. The failover to remote loses the
// rows of the last five, from 00:00:05 to 00:00:09, and states a loss.
func failover(statement string) *Record {
	start := time.Date(2026, 12, 17, 23, 59, 50, 0, time.UTC)
	at := func(second int) time.Time { return start.Add(time.Duration(second) * time.Second) }
	r := &Record{Rows: map[string]*History{"remote": {FirstSeen: map[int]time.Time{}}}, Files: map[string]*History{"remote": {}}}
	for id := range 20 {
		r.Orders = append(r.Orders, Order{ID: id, Began: at(id), Ended: at(id).Add(time.Millisecond), Row: "city-a", File: "city-a"})
		r.Morning.Files = append(r.Morning.Files, id)
	}
	r.Morning.Rows = r.Morning.Files[:15]
	r.Rows["remote"].Add(Inspection{Began: at(40)}, r.Morning.Rows)
	r.Runs = []plan.Run{{
		Request: plan.Request{Kind: plan.Failover}, To: "remote", Started: at(30), Promoting: at(31), Moved: at(32),
		Confirmed: []plan.Confirmation{{Question: plan.Question{Losses: []string{"orders: " + statement}}}},
	}}
	return r
}

func TestLossOfRun(t *testing.T) {
	for statement, violated := range map[string]bool{
		"at most 5s, the changes since 00:00:05 (RPO goal 5s: met)":    false,
		"at most 20s, the changes since 23:59:55":                      false,
		"unknown: the changes since 00:00:04":                          false,
		"all changes made at city-a since 2026-12-17 23:00:00 UTC":     false,
		"unknown: its lag was never measured":                          false,
		"at most 1.1s, the changes since 00:00:05":                     true,
		"at most 5s, the changes since 00:00:06":                       true,
		"unknown: the changes since 00:00:06":                          true,
		"none: it is the primary":                                      true,
		"a sentence that the judge has not seen, and can't understand": true,
	} {
		violations := failover(statement).Violations()
		if slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == LossRun }) != violated {
			t.Errorf("%q: found %v, expected a violation: %t", statement, violations, violated)
		}
	}
}

func TestPlannedRunLosesNothing(t *testing.T) {
	r := failover("")
	r.Runs[0].Kind, r.Runs[0].Confirmed = plan.Switchover, nil
	if violations := r.Violations(); !slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == LossRun }) {
		t.Errorf("found %v, expected %s", violations, LossRun)
	}
}
