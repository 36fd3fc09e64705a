package judge

import (
	"slices"
	"testing"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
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
