package plan

import (
	"context"
	"errors"
	"fmt"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// promoteStep makes the databases at the target accept writes, and the datasets there the source of
// all copies.
type promoteStep struct {
	*execution
	permanent
}

func (s promoteStep) condition() string {
	if len(s.plan.Databases) == 0 {
		return fmt.Sprintf("data at %s is not overwritten", s.run.To)
	}
	return fmt.Sprintf("%s accepts writes at %s", s.databaseNames(), s.run.To)
}

func (s promoteStep) check(ctx context.Context) Condition {
	if err := s.members.inspect(ctx); err != nil {
		return Condition{Text: err.Error()}
	}
	var missing []string
	change := "promote (no rollback from here on)"
	for i := range s.plan.Databases {
		there, _ := s.members.of(&s.plan.Databases[i], s.run.To)
		switch {
		case there.err != nil:
			missing, change = append(missing, there.problem()), ""
		case !there.state.Open:
			missing = append(missing, fmt.Sprintf("%s is a %s", there, there.state.Role)+words.Prefix(" of ", there.state.Follows))
		}
	}
	for _, d := range s.plan.Datasets {
		if source, err := s.cluster.DatasetSource(ctx, d); err != nil {
			missing = append(missing, fmt.Sprintf("%s: %v", d, err))
		} else if source != s.run.To {
			missing = append(missing, fmt.Sprintf("%s is copied from %s", d, source))
		}
	}
	return unmet(missing, s.condition(), change)
}

func (s promoteStep) apply(ctx context.Context) error {
	var failed error
	for i := range s.plan.Databases {
		if err := s.promote(ctx, &s.plan.Databases[i]); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", s.plan.Databases[i].Name, err))
		}
	}
	if failed != nil {
		return failed
	}
	for _, d := range s.plan.Datasets {
		if err := s.cluster.SetDatasetSource(ctx, d, s.run.To); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", d, err))
		}
	}
	return failed
}

// promote opens the target's member. All nodes first store that it replaces the others, so that one
// of them which returns can be fenced.
func (s promoteStep) promote(ctx context.Context, db *Database) error {
	there, others := s.members.of(db, s.run.To)
	if there.state.Open {
		return nil
	}
	if err := s.storePrimary(ctx, db); err != nil {
		return err
	}
	// Storing takes time, and the restart of a server can end its fence.
	if c := s.fenced(ctx); !c.Met {
		return errors.Join(errors.New(c.Text), s.blockWrites(ctx))
	}
	if there.err != nil {
		return there.err
	}
	if _, reason := (syncStep{s.execution}).behind(there, others); reason != "" {
		return errors.New(reason)
	}
	if db.Engine.RepointsFirst && there.state.Role == database.Replica {
		for _, m := range others {
			if m.err == nil && m.state.Role == database.Replica {
				if err := m.control.Follow(ctx, there.control.Address()); err != nil {
					s.log.Warn("a replica does not follow the new primary yet", "database", db.Name, "site", m.Site, "error", err)
				}
			}
		}
	}
	prepare := there.control.Promote
	if there.state.Role == database.Primary { // its commits must not wait for replicas that have left
		prepare = func(ctx context.Context) error { return there.control.Protect(ctx) }
	}
	if err := prepare(ctx); err != nil {
		return err
	}
	return there.control.Open(ctx)
}

// storePrimary records the new primary on all reachable nodes. A planned run needs quorum before and
// after that: otherwise, a rollback on the other side of a partition could miss the record.
func (s promoteStep) storePrimary(ctx context.Context, db *Database) error {
	if err := s.quorum(ctx); err != nil {
		return err
	}
	all, err := readRecords(ctx, s.cluster)
	if err != nil {
		return err
	}
	next := Primary{Database: db.Name, Site: s.run.To, Run: s.run.ID, Started: s.run.Started}
	if last := all.primaries[db.Name]; last.Run == next.Run {
		next.Version = last.Version
	}
	for _, m := range db.Members {
		if m.Site != s.run.To {
			next.Replaced = append(next.Replaced, m.Site)
		}
	}
	if err := next.store(ctx, s.cluster, s.run.Author, true); err != nil {
		return err
	}
	if all, err = readRecords(ctx, s.cluster); err != nil {
		return err
	}
	if last := all.primaries[db.Name]; last.Run != s.run.ID {
		return fmt.Errorf("the later run %s has moved %s to %s", last.Run, db.Name, last.Site)
	}
	return s.quorum(ctx)
}

// quorum returns an error if a planned run has no quorum, or if another node continues the run.
func (x *execution) quorum(ctx context.Context) error {
	status, err := x.cluster.State(ctx)
	if err == nil && x.run.Planned() && !status.HasQuorum {
		err = errors.New(status.Quorum)
	}
	if err == nil {
		err = x.members.permitted(ctx)
	}
	return err
}
