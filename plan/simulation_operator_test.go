package plan

import (
	"context"
	"testing"

	"github.com/scloudstack/pharos/database"
)

// TestOperatorRepairsOnlyAfterAnArrival refuses a repeated run for another reason than that its target serves.
// A repair would hide that refusal from the judge.
func TestOperatorRepairsOnlyAfterAnArrival(t *testing.T) {
	simulate(t, schedule{engine: database.PostgreSQL}, func(*world) {}, func(ctx context.Context, w *world) {
		var run Run
		run.Kind, run.Plan, run.To = Failover, "unknown", "city-a"
		w.locked(func() { w.switchOff("city-b") })
		w.repeat(ctx, w.console(), run)
		w.locked(func() {
			if w.sites["city-b"].off.IsZero() {
				t.Error("the operator has switched city-b on")
			}
		})
	})
}
