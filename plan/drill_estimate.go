package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// Estimate is the time that the restores of a run took in a drill.
type Estimate struct {
	Drill   string        `json:"drill"`
	Restore time.Duration `json:"restore_ns"`
}

func (e Estimate) String() string {
	return fmt.Sprintf("Expected time for the restores: %s, as in drill %s.", words.Lag(e.Restore), e.Drill)
}

// lastDrill returns the last drill of the plan that has passed, or nil.
func (x *execution) lastDrill(ctx context.Context) *Run {
	return LastPassed(x.cluster.drills(ctx), x.plan.Name)
}

func (c Cluster) drills(ctx context.Context) (drills []Run) {
	if c.Drills != nil {
		drills, _ = c.Drills(ctx) // fails only while the node stops
	}
	return drills
}

// estimate returns nil unless a drill has restored all datasets that the run restores. As in the drill,
// each takes the first of replication.MaxRestores turns that is free.
func (r *Run) estimate(drill *Run) *Estimate {
	if drill == nil || len(r.Restores) == 0 {
		return nil
	}
	e, turns := &Estimate{Drill: drill.ID}, make([]time.Duration, replication.MaxRestores)
	for _, s := range r.Restores {
		i := slices.IndexFunc(drill.Drill.Data, func(d DrillData) bool { return d.Dataset == s.Dataset })
		if i < 0 {
			return nil
		}
		turns[slices.Index(turns, slices.Min(turns))] += drill.Drill.Data[i].Took
		e.Restore = slices.Max(turns)
	}
	return e
}

// drillObstacles returns the obstacle of a planned run with restores that would block writes and then be rolled back.
func (r *Run) drillObstacles(drill *Run, rollbackAfter time.Duration) []words.Obstacle {
	if drill == nil || !r.Planned() || drill.Drill.Recovery <= rollbackAfter {
		return nil
	}
	cause := fmt.Sprintf("drill %s took %s, but rollback_after is %s", drill.ID, words.Lag(drill.Drill.Recovery), words.Exact(rollbackAfter))
	return []words.Obstacle{words.NewObstacle(cause, "raise plans."+r.Plan+".rollback_after, if writes may be blocked for so long")}
}
