package plan

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestMarkRun(t *testing.T) {
	now := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	promoted := func(state State, ago time.Duration) Run {
		return Run{State: state, Step: StepProtect, Steps: []StepRecord{{Step: StepPromote, Result: "ok", Ended: now.Add(-ago)}}}
	}
	failover := func(from policy.SiteID) Run {
		return Run{Kind: Failover, From: []policy.SiteID{from}, To: "a", State: Running, Step: StepSync}
	}
	for name, tc := range map[string]struct {
		run                    Run
		blocks, fenced, moving bool
	}{
		"fenced":              {Run{State: Running, Step: StepSync}, true, true, true},
		"paused in its fence": {Run{State: Paused, Step: StepSync}, true, true, false},
		"a failover":          {failover("b"), true, true, false},
		"a restore in place":  {failover("a"), true, true, true},
		"just promoted":       {promoted(Running, time.Second), true, false, true},
		"restores replicas":   {promoted(Running, time.Minute), false, false, true},
		"waits for replicas":  {promoted(Running, time.Hour), false, false, false},
	} {
		r, d := tc.run, policy.DatabaseStatus{Database: "orders"}
		r.ID, r.Databases, r.Sequence, r.Started, r.Blocked = "r1", []string{"orders"}, moveSequence, now, now
		MarkRun(&d, []Run{r}, now)
		if d.Run != "" != tc.blocks || d.Fenced != tc.fenced || d.Moving.IsZero() == tc.moving {
			t.Errorf("%s: found %+v", name, d)
		}
	}
}
