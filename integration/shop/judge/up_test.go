package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/alert"
	"github.com/scloudstack/pharos/policy"
)

// All orders fail from second 30 to second 90, and the status says so.
func TestWebhookMustKnowOfOutage(t *testing.T) {
	at := func(second int) time.Time { return time.Date(2026, 12, 17, 23, 0, second, 0, time.UTC) }
	var r Record
	for second := range 100 {
		order, view := Order{ID: second, Began: at(second), Ended: at(second)}, View{Asked: at(second), At: at(second)}
		view.Summary.Verdict.Up = second < 30 || second >= 90
		if !view.Summary.Verdict.Up {
			order.Error = "the disk is full"
			view.Summary.Verdict.Level, view.Summary.Verdict.Cause = policy.Critical, "down"
		} else {
			r.Morning.Rows = append(r.Morning.Rows, order.ID)
		}
		r.Orders, r.Views = append(r.Orders, order), append(r.Views, view)
	}
	r.Morning.Files = r.Morning.Rows
	raised := func(second int) alert.Event { return alert.Event{State: alert.Raised, Cause: "down", At: at(second)} }
	cleared := func(second int) alert.Event { return alert.Event{State: alert.Cleared, Cause: "down", At: at(second)} }
	for _, tt := range []struct {
		name     string
		received []alert.Event
		violated bool
	}{
		{"in time", []alert.Event{raised(35), cleared(95)}, false},
		{"early, and still raised", []alert.Event{raised(20), cleared(95)}, false},
		{"again after an earlier outage", []alert.Event{raised(5), cleared(10), raised(35)}, false},
		{"nothing", nil, true},
		{"only of an earlier outage", []alert.Event{raised(5), cleared(10)}, true},
		{"early, but ended when the outage began", []alert.Event{raised(20), cleared(31)}, true},
		{"another alarm", []alert.Event{{State: alert.Raised, Cause: "lag", At: at(35)}}, true},
	} {
		r.Notifications = tt.received
		violations := r.Violations()
		if slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == UpInOutage }) != tt.violated {
			t.Errorf("%s: found %v, expected a violation: %t", tt.name, violations, tt.violated)
		}
	}
}

// Orders fail from second 10 on, while the status says that the shop is up.
func TestBackoffOfResolver(t *testing.T) {
	for _, tt := range []struct {
		name                string
		nodeReturns, orders int // seconds
		unresolved          bool
		violated            bool
	}{
		{"the resolver waits after all nodes were down", 70, 95, true, false},
		{"it fails for longer than they were down", 30, 95, true, true},
		{"it fails although a node always answered", 10, 35, true, true},
		{"the shop fails after all nodes were down", 70, 95, false, true},
	} {
		var r Record
		for second := range 100 {
			at := secondOfNight(second)
			order, view := Order{ID: second, Began: at, Ended: at}, View{Asked: at, At: at, Answer: remote}
			view.Summary.Verdict.Up = true
			if second >= 10 && second < tt.orders {
				order.Error, order.Unresolved = "no answer", tt.unresolved
			}
			r.Orders, r.Morning.Rows = append(r.Orders, order), append(r.Morning.Rows, order.ID)
			if second < 10 || second >= tt.nodeReturns {
				r.Views = append(r.Views, view)
			}
		}
		r.Morning.Files = r.Morning.Rows
		violations := r.Violations()
		if slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == UpInOutage }) != tt.violated {
			t.Errorf("%s: found %v, expected a violation: %t", tt.name, violations, tt.violated)
		}
	}
}
