package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// nightWithFailover returns a night with one order in each second from 23:59:50 on. The failover to remote loses the
// rows of the last five, from 00:00:05 to 00:00:09, and states a loss.
func nightWithFailover(stated policy.Loss) *Record {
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
		Confirmed: []plan.Confirmation{{Question: plan.Question{Losses: []policy.Loss{stated}}}},
	}}
	return r
}

func TestLossOfRun(t *testing.T) {
	midnight := time.Date(2026, 12, 18, 0, 0, 0, 0, time.UTC)
	const s = time.Second
	for _, tt := range []struct {
		stated   policy.Loss
		violated bool
	}{
		{policy.Loss{Known: true, AtMost: 5 * s, Since: midnight.Add(5 * s)}, false},
		{policy.Loss{Known: true, AtMost: 20 * s, Since: midnight.Add(-5 * s)}, false},
		{policy.Loss{Condition: policy.LossNoPrimary, Since: midnight.Add(4 * s)}, false},
		{policy.Loss{Condition: policy.LossMoved, Since: midnight.Add(-time.Hour)}, false},
		{policy.Loss{Condition: policy.LossNeverMeasured}, false},
		{policy.Loss{Known: true, AtMost: 1100 * time.Millisecond, Since: midnight.Add(5 * s)}, true},
		{policy.Loss{Known: true, AtMost: 5 * s, Since: midnight.Add(6 * s)}, true},
		{policy.Loss{Condition: policy.LossNoPrimary, Since: midnight.Add(6 * s)}, true},
		{policy.Loss{Condition: policy.LossIsPrimary, Known: true}, true},
		{policy.LossBetween("", midnight.Add(5*s), midnight.Add(6*s), 0), false}, // the source was only cut off
		{policy.LossBetween("", midnight.Add(6*s), midnight.Add(7*s), 0), true},
		{policy.Loss{Condition: policy.LossSourceFailed, AtMost: s, Since: midnight, Failed: midnight.Add(10 * s)}, true},
	} {
		tt.stated.Object = "shopdb"
		violations := nightWithFailover(tt.stated).Violations()
		if slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == LossRun }) != tt.violated {
			t.Errorf("%+v: found %v, expected a violation: %t", tt.stated, violations, tt.violated)
		}
	}
}

func TestPlannedRunLosesNothing(t *testing.T) {
	r := nightWithFailover(policy.Loss{})
	r.Runs[0].Kind, r.Runs[0].Confirmed = plan.Switchover, nil
	if violations := r.Violations(); !slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == LossRun }) {
		t.Errorf("found %v, expected %s", violations, LossRun)
	}
}
