package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
)

// lostSourceTimeout limits the program of the hook fence in unplanned runs.
const lostSourceTimeout = 10 * time.Second

// fenceStep blocks writes to all databases outside the target.
type fenceStep struct{ *execution }

func (s fenceStep) condition() string {
	if len(s.plan.Databases) == 0 {
		return "no database needs a fence"
	}
	return fmt.Sprintf("%s accepts no writes at %s", s.databaseNames(), words.Join(s.sitesOutside(), ", "))
}

func (s fenceStep) check(ctx context.Context) Condition {
	if len(s.plan.Databases)+len(s.plan.Fence.Exec) == 0 {
		return Condition{Met: true, Text: s.condition()}
	}
	if wait := s.run.oldTTL(time.Now()); wait > 0 && s.run.Blocked.IsZero() {
		return Condition{Text: fmt.Sprintf("resolvers have answers with the old TTL for another %s", wait.Round(time.Second))}
	}
	if len(s.plan.Fence.Exec) > 0 && !s.ran[StepFence] {
		return Condition{Text: "applications at the source are running", Change: "stop them, and block writes"}
	}
	c := s.fenced(ctx)
	if c.Met && s.hookError != nil {
		c.Text, c.Partial = fmt.Sprintf("%s. Applications there may still run: %v", c.Text, s.hookError), true
	}
	return c
}

// fenced proves that no database outside the target accepts writes. Members that can't be checked
// need a confirmation. It takes effect once an earlier owner has lost its sessions there.
func (x *execution) fenced(ctx context.Context) Condition {
	if err := x.members.inspect(ctx); err != nil {
		return Condition{Text: err.Error()}
	}
	all, err := readRecords(ctx, x.cluster)
	if err != nil {
		return Condition{Text: err.Error()}
	}
	var open, unknown []string
	for _, m := range x.members.outside(x.run.To) {
		switch {
		case m.err != nil:
			unknown = append(unknown, m.problem())
		case m.pending(all):
			open = append(open, fmt.Sprintf("the promotion of %s by %s can still take effect", m, all.primaries[m.database.Name].Run))
		case m.state.Writable:
			open = append(open, fmt.Sprintf("%s accepts writes of %d clients", m, m.state.Clients))
		}
	}
	switch {
	case len(open) > 0:
		return unmet(open, "", "block writes, disconnect clients")
	case len(unknown) == 0:
		return Condition{Met: true, Text: fenceStep{x}.condition()}
	case x.run.Planned():
		return unmet(unknown, "", "")
	}
	if c := x.ask(Question{Statements: x.unreachable()}); c != nil {
		return *c
	}
	if wait := time.Until(x.members.lockedSince().Add(lockExpiry)); wait > 0 {
		return Condition{Text: fmt.Sprintf("an earlier run may still have a session at an unreachable site for %s", wait.Round(time.Second))}
	}
	return Condition{Met: true, Text: fenceStep{x}.condition() + ", partly by confirmation"}
}

func (s fenceStep) apply(ctx context.Context) error {
	if !s.ran[StepFence] {
		if err := s.stopApplications(ctx); err != nil {
			return err
		}
		s.ran[StepFence] = true
	}
	// Without quorum, this node may have missed that another one has canceled the run.
	if err := s.quorum(ctx); err != nil {
		return err
	}
	if err := s.members.inspect(ctx); err != nil {
		return err
	}
	return s.blockWrites(ctx)
}

// stopApplications runs the program of the hook. An unplanned run continues without it, because the program may not reach
// a lost source.
func (s fenceStep) stopApplications(ctx context.Context) error {
	if s.run.Planned() {
		return s.runHook(ctx, s.plan.Fence.Exec, s.plan.Fence.Timeout)
	}
	err := s.runHook(ctx, s.plan.Fence.Exec, min(s.plan.Fence.Timeout, lostSourceTimeout))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if s.hookError = err; err != nil {
		s.log.Warn("the run continues without the hook fence", "error", err)
	}
	return nil
}

// blockWrites fences all reachable members outside the target that accept writes.
func (x *execution) blockWrites(ctx context.Context) error {
	all, failed := readRecords(ctx, x.cluster)
	for _, m := range x.members.outside(x.run.To) {
		if m.err != nil || !m.state.Writable && !m.pending(all) {
			continue
		}
		clients, err := 0, error(nil)
		if m.pending(all) { // it can't be canceled, and only a primary can be fenced
			err = m.control.Promote(ctx)
		}
		if err == nil {
			clients, err = m.control.Fence(ctx)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", m, err))
		}
		x.log.Info("blocked writes", "database", m.database.Name, "site", m.Site, "disconnected", clients, "error", err)
	}
	return failed
}

// pending reports whether a member can become a primary at any time, because another run has started to
// promote it.
func (m *member) pending(all records) bool {
	return m.database.Engine.PromotesLate && m.state.Role == database.Replica && all.promoting(m.database.Name, m.Site)
}

// revert opens the former primary again, unless a promotion has started.
func (s fenceStep) revert(ctx context.Context) Condition {
	if !s.run.mayBeFenced() {
		return Condition{Met: true}
	}
	status, err := s.cluster.State(ctx)
	if err != nil {
		return Condition{Text: err.Error()}
	}
	if err := s.members.inspect(ctx); err != nil {
		return Condition{Text: err.Error()}
	}
	// Without quorum, this node may have missed that a failover has promoted the other side.
	if q := (Question{Statements: s.targetClosed()}); !status.HasQuorum && !s.run.confirmed(q) {
		return Condition{Text: status.Quorum, Question: &q}
	}
	all, err := readRecords(ctx, s.cluster) // with the locks, so that no other owner can start a promotion
	if err != nil {
		return Condition{Text: err.Error()}
	}
	for i := range s.plan.Databases {
		there, _ := s.members.of(&s.plan.Databases[i], s.run.To)
		if there.err == nil && there.state.Open || all.promoting(there.database.Name, s.run.To) {
			return Condition{Text: fmt.Sprintf("the promotion of %s has started", there)}
		}
	}
	var reasons, opened []string
	for i := range s.plan.Databases {
		there, others := s.members.of(&s.plan.Databases[i], s.run.To)
		replaced := all.primaries[there.database.Name].Replaced // a former primary that lacks data
		source := slices.IndexFunc(others, func(m *member) bool {
			return m.err == nil && m.state.Role == database.Primary && !slices.Contains(replaced, m.Site)
		})
		if source < 0 && !s.run.Planned() && s.run.Blocked.IsZero() {
			continue // it was lost before this run, so no owner has fenced it
		}
		if source < 0 {
			reasons = append(reasons, fmt.Sprintf("the primary of %s is unreachable", there.database.Name))
			continue
		}
		m := others[source]
		if reason := s.members.openedElsewhere(m); reason != "" && !m.state.Open {
			reasons = append(reasons, reason)
			continue
		}
		if !m.state.Open {
			if err := m.control.Open(ctx); err != nil {
				reasons = append(reasons, fmt.Sprintf("%s: %v", m, err))
				continue
			}
		}
		opened = append(opened, m.String())
	}
	if len(s.plan.Fence.Undo) > 0 {
		if err := s.runHook(ctx, s.plan.Fence.Undo, s.plan.Fence.Timeout); err != nil {
			reasons = append(reasons, err.Error())
		}
	}
	c := unmet(reasons, "", "")
	if c.Met && len(opened) > 0 {
		c.Text = words.Join(opened, ", ") + " accepts writes"
		if !s.run.Blocked.IsZero() {
			c.Text += fmt.Sprintf(" again, after %s", time.Since(s.run.Blocked).Round(100*time.Millisecond))
		}
	}
	return c
}

func (s fenceStep) targetClosed() []string {
	var list []string
	for _, d := range s.plan.Databases {
		list = append(list, fmt.Sprintf("%s at %s accepts no writes", d.Name, s.run.To))
	}
	return list
}
