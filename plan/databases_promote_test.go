package plan

import (
	"context"
	"testing"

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
