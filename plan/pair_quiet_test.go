package plan

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
)

// TestQuietPeriod fails over without a majority. The 60 s begin when the primary stops, because the
// replica is in sync until then.
func TestQuietPeriod(t *testing.T) {
	const stillConnected = "It is still connected to orders at city-a: run "
	for _, tt := range []struct {
		name     string
		full     bool // the primary has rejected new sessions for two minutes
		late     bool // the majority is lost after the fence
		expected string
	}{
		{"the primary is fenced", false, false, stillConnected},
		{"the majority is lost before the claim", false, true, stillConnected},
		{"the primary rejects sessions", true, false, stillConnected},
		{"the primary has just stopped", true, false, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var faults []fault
			if tt.late {
				faults = []fault{{call: "store primary", number: 1, effect: "freeze", length: 5 * time.Second}}
			}
			pairNight(t, database.PostgreSQL, faults, func(ctx context.Context, w *world) []string {
				var stopped time.Time
				stop := func() { stopped = time.Now(); w.stopServer("city-a", time.Hour) }
				if tt.full {
					w.locked(func() {
						w.sites["city-a"].Refusal, w.sites["city-a"].Unmeasured = serverFull, time.Now().Add(-2*time.Minute)
					})
				}
				if !tt.late {
					w.leaveOnly("edge-b")
				}
				if tt.expected == "" {
					stop()
				}
				run := w.confirmed(ctx, within(Failover, "city-b"))
				if tt.late {
					time.Sleep(2 * time.Second)
					w.leaveOnly("edge-b")
				}
				if tt.expected != "" {
					time.Sleep(database.QuietTime + 10*time.Second)
					run = w.await(ctx, run.ID, func(r Run) bool { return r.ID != "" })
					stop()
				}
				moved := w.await(ctx, run.ID, func(r Run) bool { return r.promoted() || r.Question != nil })
				if moved.Question != nil { // about the server that has stopped
					_ = w.console().Command(ctx, Command{Run: run.ID, Action: "confirm", Question: moved.Question})
					w.await(ctx, run.ID, func(r Run) bool { return r.promoted() })
				}
				if took := time.Since(stopped); took < database.QuietTime-tick || took > database.QuietTime+10*time.Second {
					t.Errorf("promoted %s after the primary stopped", took)
				}
				return []string{run.Problem}
			}, tt.expected)
		})
	}
}

// leaveOnly stops all other nodes, and waits until that is noticed.
func (w *world) leaveOnly(name string) {
	w.locked(func() {
		for _, n := range w.nodes {
			if string(n.Name) != name {
				n.downUntil = time.Now().Add(time.Hour)
				n.crash()
			}
		}
	})
	time.Sleep(voteExpiry + tick)
}
