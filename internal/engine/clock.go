package engine

import (
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
)

// CheckClock passes the verdict on now to the decision. All events do so too; callers need it
// before they read State by that time.
func (e *Engine) CheckClock(now time.Time) Ready {
	e.checkClock(now)
	return e.take(now)
}

func (e *Engine) checkClock(now time.Time) {
	if v := e.Clock.Check(now); v != e.verdict {
		e.verdict = v
		e.carryOut(decide.Step(e.State, decide.ClockChecked(v), now), now)
	}
}

// peersOf returns the other nodes whose clocks count: those that are not exposed.
func peersOf(cfg cluster.Config) []policy.NodeID {
	return slices.DeleteFunc(slices.Collect(maps.Keys(cfg.Members)), func(n policy.NodeID) bool { return n == cfg.Self || cfg.Members[n].Roles.Exposed })
}
