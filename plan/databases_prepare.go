package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
)

// backlog is the part of the databases in the step prepare.
type backlog struct {
	*databases
	goals map[string]database.Position // by database: the end of the source's log at the start of the round
}

// mark begins a round.
func (b backlog) mark(ctx context.Context) error {
	if err := b.members.inspect(ctx); err != nil {
		return err
	}
	for _, s := range b.sets {
		source, err := s.source()
		if err != nil {
			return errors.New(s.noSource(err).String())
		}
		b.goals[s.Name] = source.State.Written
		if s.Engine.RepointsFirst && len(b.far.list) > 0 {
			_ = b.far.inspect(ctx) // a member that has another lock holder follows later
		}
	}
	return nil
}

// checkApplied is met if the members at the target have applied the log from before the round.
func (b backlog) checkApplied(ctx context.Context) Condition {
	if err := b.inspectTargets(ctx); err != nil {
		return unchecked(err)
	}
	var behind []Condition
	for _, s := range b.sets {
		switch m, goal := s.target, b.goals[s.Name]; {
		case s.restored:
		case m.Err != nil:
			behind = append(behind, failing(m.problem(), ""))
		case m.Is(database.Replica) && !m.State.Applied.Covers(goal): // any other role is an obstacle
			c := failing(m.behind(goal), "")
			c.progressed = b.progress.applies(m, StepPrepare, nil)
			behind = append(behind, c)
		}
	}
	return join("", "", behind)
}

// inspectTargets reads the state of the members at the target, which are near. It takes all locks.
func (r *databases) inspectTargets(ctx context.Context) error {
	return r.members.refresh(ctx, replicaset.Session.InspectRole, func(m *member) bool { return m.Site == r.run.To })
}

// rebuildObstacles returns the members that an earlier run rebuilds. A new run would interrupt the program,
// and leave the server stopped.
func (r *databases) rebuildObstacles(all records) []words.Obstacle {
	var list []words.Obstacle
	for _, other := range all.open() {
		protect := other.record(StepProtect)
		if protect == nil || other.ID == r.run.ID {
			continue
		}
		for _, m := range r.members.list {
			if slices.Contains(protect.Rebuild, m.instance()) {
				list = append(list, words.NewObstacle(fmt.Sprintf("%s %s has not finished the rebuild of %s", other.Verb(), other.ID, m),
					fmt.Sprintf("wait for it with pharos plan status %s --watch. If it hangs, end it with pharos plan abort %[1]s, which can leave that server stopped", other.ID)))
			}
		}
	}
	return list
}
