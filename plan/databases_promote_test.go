package plan

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
)

// TestCascade switches over to the end of a cascade, whose primary writes a checkpoint at the worst moment.
func TestCascade(t *testing.T) {
	var texts []string
	w := simulate(t, schedule{engine: database.PostgreSQL}, func(w *world) {
		w.sites["remote"].Source, w.sites["city-a"].Checkpoints = "city-b", true
	}, func(ctx context.Context, w *world) { texts = recordTexts(w.execute(ctx, Request{Kind: Switchover})) })
	w.expect(t, texts, "promote ok: orders accepts writes at remote", "protect ok")
}

// TestQueryDoesNotDelayAFailover has a target whose replay waits for a long query.
func TestQueryDoesNotDelayAFailover(t *testing.T) {
	w := simulate(t, schedule{engine: database.MariaDB, kind: Failover, lost: allSites[:2]}, func(w *world) { w.sites["remote"].Blocked = true }, func(ctx context.Context, w *world) {
		w.locked(func() { w.switchOff("city-a"); w.switchOff("city-b") })
		time.Sleep(voteExpiry + tick)
		if step := new(w.execute(ctx, Request{Kind: Failover})).record(StepSync); step == nil || step.Ended.Sub(step.Started) > 2*time.Second {
			t.Errorf("found the step %+v, expected that it ends the query", step)
		}
	})
	w.expect(t, nil)
}
