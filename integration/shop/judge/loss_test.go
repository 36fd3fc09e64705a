package judge

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

func secondOfNight(second int) time.Time {
	return time.Date(2026, 12, 17, 23, 59, 50+second, 0, time.UTC)
}

// nightWithFailover returns a night with one order in each second from 23:59:50 on. The failover to remote loses the
// rows of the last five, from 00:00:05 to 00:00:09, and states a loss.
func nightWithFailover(stated policy.Loss) *Record {
	at := secondOfNight
	r := &Record{Rows: map[string]*History{"remote": {FirstSeen: map[int]time.Time{}}}, Files: map[string]*History{"remote": {}}}
	for id := range 20 {
		r.Orders = append(r.Orders, Order{ID: id, Began: at(id), Ended: at(id).Add(time.Millisecond), Row: "city-a", File: "city-a"})
		r.Morning.Files = append(r.Morning.Files, id)
	}
	r.Morning.Rows = r.Morning.Files[:15]
	r.Rows["remote"].Add(Inspection{Began: at(40)}, r.Morning.Rows)
	r.Runs = []plan.Run{{
		Kind: plan.Failover, To: "remote", Started: at(30), Promoting: at(31), Moved: at(32),
		Confirmed: []plan.Confirmation{{Losses: []policy.Loss{stated}}},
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

// emptyPlace returns the history of a place that has no order at the end of the night.
func emptyPlace() *History {
	return &History{Inspections: []Inspection{{Began: secondOfNight(55)}, {Began: secondOfNight(59)}}}
}

func newVerdict(r *Record) *verdict {
	return &verdict{Record: r, reported: map[[2]string]int{}, applied: Counts{}}
}

// A mistake excuses the statements about a replica only for the time in which inspections may see its effect.
func TestLagBesideMistake(t *testing.T) {
	for second, violated := range map[int]bool{23: true, 25: false, 49: false, 51: true} {
		r := nightWithFailover(policy.Loss{})
		r.Runs, r.Rows["remote"] = nil, emptyPlace()
		r.Mistakes = []Mistake{{Period{secondOfNight(30), secondOfNight(40)}, secondOfNight(29)}}
		v := newVerdict(r)
		v.judgeLag(View{Asked: secondOfNight(second), At: secondOfNight(second)}, lag.Member{Site: "remote", Role: database.Replica, CompleteTo: secondOfNight(10)})
		if len(v.violations) > 0 != violated {
			t.Errorf("second %d: found %v, expected a violation: %t", second, v.violations, violated)
		}
	}
}

func TestOnlyTheRunOfADatabaseMovesNoFiles(t *testing.T) {
	for name, violated := range map[string]bool{"": true, "shopdb": false} {
		r := nightWithFailover(policy.Loss{Object: "shopdb"})
		r.Files["remote"], r.Runs[0].Database = emptyPlace(), name
		violations := r.Violations()
		if slices.ContainsFunc(violations, func(v Violation) bool { return strings.Contains(v.Text, "loss of uploads") }) != violated {
			t.Errorf("the database %q: found %v, expected a violation: %t", name, violations, violated)
		}
	}
}

// The step protect always states that the other sites have the rows, and the files unless it restores a dataset.
func TestCopiesAfterProtect(t *testing.T) {
	for _, c := range []struct {
		dataset, lacking string
		violated         bool
	}{
		{"", "nothing", false},
		{"", "files", true},
		{"", "rows", true},
		{"shopdb", "files", false},
		{"shopdb", "rows", true},
	} {
		r := nightWithFailover(policy.Loss{})
		r.Runs, r.Orders = nil, r.Orders[:len(r.Morning.Rows)]
		for name, places := range map[string]map[string]*History{"rows": r.Rows, "files": r.Files} {
			places["remote"] = emptyPlace()
			if name != c.lacking {
				places["remote"] = &History{FirstSeen: map[int]time.Time{}}
				places["remote"].Add(Inspection{Began: secondOfNight(55)}, r.Morning.Rows)
			}
		}
		v := newVerdict(r)
		run := plan.Run{Dataset: c.dataset, To: "city-a", Started: secondOfNight(30)}
		v.judgeProtection(run, plan.StepRecord{Ended: secondOfNight(35)})
		if len(v.violations) > 0 != c.violated {
			t.Errorf("%+v: found %v", c, v.violations)
		}
	}
}

// The cities return after a failover to the remote site. city-b has all that city-a has, but lacks an order at remote.
func TestLossAfterFailoverElsewhere(t *testing.T) {
	at := secondOfNight
	for _, tt := range []struct {
		name     string
		alter    func(r *Record, earlier, now *View)
		violated bool
	}{
		{"the node is cut off from the run", func(*Record, *View, *View) {}, false},
		{"it has shown the run", func(r *Record, earlier, _ *View) { earlier.Runs = r.Runs }, true},
		{"it has shown the new primary", func(_ *Record, earlier, _ *View) {
			earlier.Databases = []lag.Status{{Members: []lag.Member{{Site: "remote", Role: database.Primary}}}}
		}, true},
		{"it has answered with the new site", func(_ *Record, earlier, _ *View) { earlier.Answer = "remote" }, true},
		{"it reaches the new primary", func(_ *Record, _, now *View) { now.Databases[0].Members[2].Error = "" }, true},
		{"it shows no primary", func(_ *Record, _, now *View) { now.Databases[0].Members[0].Role = database.Unknown }, true},
		{"the run was planned", func(r *Record, _, _ *View) { r.Runs[0].Kind = plan.Switchover }, true},
		{"the run promoted nothing", func(r *Record, _, _ *View) { r.Runs[0].Promoting = time.Time{} }, true},
		{"the order is older than the run", func(r *Record, _, _ *View) { r.Runs[0].Promoting = at(55) }, true},
		{"a failback has promoted city-a", func(r *Record, _, _ *View) {
			r.Runs = append(r.Runs, plan.Run{Kind: plan.Switchover, To: "city-a", Promoting: at(44)})
		}, true},
		{"the order is from city-a", func(r *Record, _, _ *View) { r.Orders[0].Row, r.Orders[0].File = "city-a", "city-a" }, true},
	} {
		empty := &History{Inspections: []Inspection{{Began: at(60)}, {Began: at(70)}}}
		complete := &History{Inspections: empty.Inspections, FirstSeen: map[int]time.Time{1: at(42)}}
		places := map[string]*History{"city-a": complete, "city-b": empty, "remote": complete}
		r := &Record{
			Orders: []Order{{ID: 1, Began: at(41), Ended: at(42), Row: "remote", File: "remote"}},
			Runs:   []plan.Run{{ID: "to-remote-1", Kind: plan.Failover, To: "remote", Promoting: at(31)}},
			Rows:   places, Files: places, StoreSites: map[string]string{"files-b": "city-b"},
		}
		earlier := View{Node: "edge-b1", Asked: at(45), At: at(45)}
		now := View{
			Node: "edge-b1", Asked: at(50), At: at(50),
			Datasets: []replication.Status{{Dataset: "uploads", SourceSite: "city-a", Target: "files-b", CompleteTo: at(49)}},
			Databases: []lag.Status{{Members: []lag.Member{
				{Site: "city-a", Role: database.Primary},
				{Site: "city-b", Role: database.Replica, CompleteTo: at(49)},
				{Site: "remote", Role: database.Unknown, Error: "unreachable"},
			}}},
		}
		tt.alter(r, &earlier, &now)
		r.Views = []View{earlier, now}
		violations := r.Violations()
		for _, rule := range []Rule{LossLag, LossCopy} {
			if slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == rule }) != tt.violated {
				t.Errorf("%s: found %v, expected a violation of %s: %t", tt.name, violations, rule, tt.violated)
			}
		}
	}
}
