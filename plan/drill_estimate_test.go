package plan

import (
	"testing"
	"time"
)

func TestDrillsPredictRuns(t *testing.T) {
	drill := &Run{ID: "p-1", Drill: &DrillRecord{Result: Done, Recovery: 9 * time.Minute, Data: []DrillData{{Dataset: "a", Took: time.Minute}, {Dataset: "b", Took: time.Hour}}}}
	restoring := func(kind Kind, dataset string) *Run {
		return &Run{Kind: kind, Restores: []Restore{{Dataset: dataset}}}
	}
	if e := restoring(Failover, "a").estimate(drill); e == nil || e.Restore != time.Minute {
		t.Errorf("found %v, expected the time of that dataset alone", e)
	}
	if e := restoring(Failover, "new").estimate(drill); e != nil {
		t.Errorf("found %v for a dataset that no drill has restored", e)
	}
	for _, tt := range []struct {
		kind      Kind
		limit     time.Duration
		obstacles int
	}{{Switchover, 5 * time.Minute, 1}, {Switchover, time.Hour, 0}, {Failover, 5 * time.Minute, 0}} {
		if got := restoring(tt.kind, "a").drillObstacles(drill, tt.limit); len(got) != tt.obstacles {
			t.Errorf("%+v: found %v", tt, got)
		}
	}
}
