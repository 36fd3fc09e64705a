package api

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/plan"
)

func TestTimeLeftGrowsWithTheData(t *testing.T) {
	now := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	restore := func(id string, size int64) plan.Run {
		return plan.Run{
			ID: id, Kind: plan.Failover, Dataset: "uploads", State: plan.Running, Step: plan.StepSync,
			Sequence: []plan.Step{plan.StepSync, plan.StepPromote}, Restores: []plan.Restore{{Size: size}},
		}
	}
	earlier := restore("uploads-1", 1e9)
	earlier.State, earlier.Moved = plan.Done, now
	earlier.Steps = []plan.StepRecord{
		{Step: plan.StepSync, Started: now, Ended: now.Add(time.Minute)},
		{Step: plan.StepPromote, Started: now, Ended: now.Add(time.Second)},
	}
	if got, want := ActiveRuns([]plan.Run{earlier, restore("uploads-2", 10e9)}, now)[0].Left, 10*time.Minute+time.Second; got != want {
		t.Errorf("found %v for ten times the data, expected %v", got, want)
	}
}
