package api

import (
	"context"
	"testing"
	"time"

	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/plan"
)

func (b *recorded) StartDrill(_ context.Context, r drill.Request) (plan.Run, error) {
	return plan.Run{ID: r.Plan + "-1", Drill: &plan.DrillRecord{Keep: r.Keep}}, b.note("drill of %s by %s", r.Plan, r.Author)
}

func TestStartDrill(t *testing.T) {
	c := NewSocketClient(serve(t, Config{}, &recorded{}).cfg.Socket)
	defer c.Close()
	if r, err := c.StartDrill(deadline(t), drill.Request{Plan: "p", Keep: drill.MaxKeep}); err != nil || r.ID != "p-1" || r.Drill.Keep != drill.MaxKeep {
		t.Errorf("found %+v, %v", r, err)
	}
	if _, err := c.StartDrill(deadline(t), drill.Request{Plan: "p", Keep: drill.MaxKeep + time.Second}); err == nil {
		t.Error("a drill can be kept for longer than the limit")
	}
}
