package database

import (
	"context"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// Each voter checks each member of a pair five times a second. Reading all of its state costs the server
// several milliseconds, so a check first asks whether anything has changed.

// reviewInterval is the longest time between two complete checks of a member.
const reviewInterval = 5 * time.Second

// pulse is the part of a server's state that is cheap to read, and changes with all that a failover depends on.
type pulse struct {
	activity string // the role, the positions and the connections of replication
	settings string // changes with most causes of obstacles
}

// lastCheck is the last result of Control.Check.
type lastCheck struct {
	pulse     pulse
	pair      PairState // without the obstacles of the review
	condition Condition
	reviewed  time.Time
	obstacles []words.Obstacle // of that review
}

// rests reports whether only a change of the pulse can change the state. A server that waits for anything does not rest.
func (c lastCheck) rests() bool {
	if c.condition.Role != Primary {
		return c.condition.Role == Replica && c.condition.Stopped == ""
	}
	linked := c.condition.Waiting || len(c.condition.Standbys) > 0
	waits := c.pair.Waiting > 0 || c.pair.Waits && !linked
	return c.condition.Open && !waits
}

func (c lastCheck) result() (PairState, Condition, error) {
	c.pair.Obstacles = slices.Concat(c.obstacles, c.pair.Obstacles)
	return c.pair, c.condition, nil
}

// Check returns the results of Pair and InspectRole, for a caller that asks several times a second. Obstacles and
// Clients can be 5 s old. After an error, the PairState is set if that part was read.
func (c *Control) Check(ctx context.Context) (PairState, Condition, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last
	c.last = lastCheck{} // after an error, nothing is known
	now, err := c.server.pulse(ctx, last.condition.Role)
	if err != nil {
		return PairState{}, Condition{}, err
	}
	reviewDue := time.Since(last.reviewed) >= reviewInterval || now.settings != last.pulse.settings
	if !reviewDue && now == last.pulse && last.rests() {
		c.last = last
		return last.result()
	}

	next := lastCheck{pulse: now, reviewed: last.reviewed, obstacles: last.obstacles}
	next.pair, err = c.server.pair(ctx)
	if err != nil {
		return PairState{}, Condition{}, err
	}
	next.condition, err = c.server.inspectRole(ctx)
	if err == nil && (reviewDue || next.condition.Role != last.condition.Role) {
		next.reviewed = time.Now()
		next.obstacles, err = c.server.reviewPair(ctx, next.condition.Role == Replica)
	}
	if err != nil {
		return next.pair, Condition{}, err
	}
	c.last = next
	return next.result()
}
