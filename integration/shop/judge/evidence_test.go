package judge

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
)

// A customer orders every two seconds. The orders from second 10 to second 50 fail.
func TestOutageOfAReport(t *testing.T) {
	at := func(second int) time.Time { return time.Date(2026, 12, 17, 23, 0, second, 0, time.UTC) }
	const usual, cold = 490 * time.Millisecond, 1510 * time.Millisecond
	cut := func(second int, sites ...string) Step { return Step{At: at(second), CutOff: sites} }
	for _, tt := range []struct {
		name     string
		from, to int           // seconds of the reported outage
		first    time.Duration // of the first order after the outage
		steps    []Step
		violated bool
	}{
		{"it ends with the last order that failed", 11, 50, cold, nil, false},
		{"it ends too early", 11, 45, usual, nil, true},
		{"it begins too late", 15, 50, usual, nil, true},
		{"all orders hang after it", 11, 50, 5 * time.Second, nil, true},
		{"it is too long", 0, 55, usual, nil, true},
		{"it begins when the target was cut off", -30, 52, usual, []Step{cut(-30, "remote"), cut(-5, "remote")}, false},
		{"a link has just returned", -30, 52, usual, []Step{cut(-30, "remote"), cut(9)}, false},
		{"a link has returned long before", -30, 52, usual, []Step{cut(-30, "remote"), cut(-20)}, true},
		{"it begins before the target was cut off", -30, 52, usual, []Step{cut(-15, "remote")}, true},
		{"another site was cut off", -30, 52, usual, []Step{cut(-30, "city-b")}, true},
		{"it begins too late after a cut", 15, 50, usual, []Step{cut(-30, "remote")}, true},
	} {
		r := Record{Steps: tt.steps}
		for second := 0; second < 100; second += 2 {
			o := Order{ID: second, Began: at(second), Ended: at(second).Add(usual)}
			if second >= 10 && second <= 50 {
				o.Error = "timeout"
			}
			if hangsUntil := at(52).Add(tt.first); second > 50 && o.Ended.Before(hangsUntil) {
				o.Ended = hangsUntil
			}
			r.Orders = append(r.Orders, o)
		}
		run := plan.Run{Kind: plan.Failover, To: "remote", Started: at(20), Moved: at(tt.to), Outage: plan.Outage{Failed: at(tt.from)}}
		v := verdict{Record: &r, reported: map[[2]string]int{}, applied: Counts{}}
		v.judgeOutage(run)
		if v.applied[EvidenceOutage] != 1 || len(v.violations) > 0 != tt.violated {
			t.Errorf("%s: found %v, expected a violation: %t", tt.name, v.violations, tt.violated)
		}
		if tt.from < 0 { // a planned run knows the time of its fence
			run.Kind, run.Blocked, v.violations = plan.Switchover, at(tt.from), nil
			clear(v.reported)
			if v.judgeOutage(run); len(v.violations) == 0 {
				t.Errorf("%s: found no violation for a switchover", tt.name)
			}
		}
	}
}

// A run moves to city-a. After its step protect, one place lacks an order from before the run.
func TestProtection(t *testing.T) {
	at := secondOfNight
	for _, tt := range []struct {
		database string // of a run within the pair; "" for that of a plan
		lacks    string
		violated bool
	}{
		{"", "rows at city-b", true},
		{"", "rows at remote", true},
		{"", "files at city-b", true},
		{"shopdb", "rows at city-b", true},
		{"shopdb", "rows at remote", false},
		{"shopdb", "files at city-b", false},
	} {
		place := func(name string) *History {
			h := &History{Inspections: []Inspection{{Began: at(60)}}, FirstSeen: map[int]time.Time{}}
			if name != tt.lacks {
				h.FirstSeen[1] = at(3)
			}
			return h
		}
		r := Record{
			Orders: []Order{{ID: 1, Began: at(1), Ended: at(2)}},
			Rows:   map[string]*History{"city-b": place("rows at city-b"), "remote": place("rows at remote")},
			Files:  map[string]*History{"city-b": place("files at city-b"), "remote": place("files at remote")},
		}
		run := plan.Run{Kind: plan.Failover, Database: tt.database, To: "city-a", Started: at(10)}
		v := verdict{Record: &r, reported: map[[2]string]int{}, applied: Counts{}}
		v.judgeProtection(run, plan.StepRecord{Step: plan.StepProtect, Ended: at(20)})
		if len(v.violations) > 0 != tt.violated {
			t.Errorf("database %q, no %s: found %v, expected a violation: %t", tt.database, tt.lacks, v.violations, tt.violated)
		}
	}
}
