package plan

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// A planned run needs only the source and the target. Any other member may be down, if an operator
// confirms that it accepts no writes. The step protect makes it a replica when it returns.

// dispensable reports whether a planned run can do without an unreachable member. The source must be the
// current primary: otherwise, that member may have the newest data. A member that an earlier run has kept
// for its transactions would lose them after its return.
func (r *databases) dispensable(s replicaSet, m *member, all records) bool {
	if m.spare && m.Down() {
		return true
	}
	last := all.primaries[s.Name]
	source, err := s.source()
	if err != nil || last.Site == m.Site || !m.Down() {
		return false
	}
	// The source may be an empty server in the place of a replica, and no record may name the real primary.
	if r.wasPrimary(m) && !slices.Contains(last.Replaced, m.Site) {
		return false
	}
	mover, _ := all.find(last.Run)
	kept := slices.Contains(last.Replaced, m.Site) && slices.ContainsFunc(mover.Errant, func(x Errant) bool { return x.Instance == m.instance() })
	replacedNow := last.Run == r.run.ID && !r.run.without(source.instance()) // step promote stores that first
	return !kept && (!source.replaced(all) || replacedNow)
}

// wasPrimary reports whether an unreachable member was a primary when it last answered.
func (r *databases) wasPrimary(m *member) bool {
	last := r.lastState(m)
	return last.Role == database.Primary || last.WasPrimary
}

// without reports whether an operator has confirmed that the run continues without a member. In a planned
// run, that is not the source.
func (r *Run) without(m Instance) bool {
	return slices.ContainsFunc(r.Accepted().Statements, func(s Statement) bool { return s.Instance == m })
}

// askForAbsent returns the question about the members that the last inspection has not reached. It returns nil
// if they are confirmed, or if a planned run needs one of them.
func (r *databases) askForAbsent(all records) *Condition {
	for _, s := range r.sets {
		needed := func(m *member) bool { return m.Err != nil && !r.dispensable(s, m, all) }
		if r.run.Planned() && slices.ContainsFunc(s.others, needed) {
			return nil
		}
	}
	q := Question{Statements: r.statements(all)}
	// Without a role, the outage of a member only dates from the start of a node.
	answered := slices.DeleteFunc(slices.Clone(q.Statements), func(s Statement) bool { return s.Role == "" })
	c := r.askAgain(q, answered)
	if c == nil {
		return r.ask(q)
	}
	for _, s := range r.sets {
		if !r.run.Planned() && !s.restored && r.run.Promoting.IsZero() { // the target may have received more since
			c.Question.Losses = append(c.Question.Losses, r.loss(s.target, all))
		}
	}
	return c
}

// sessionsRemain returns the reason why a confirmation for unreachable members is not in effect yet, or "".
func (r *databases) sessionsRemain() string {
	// The lock of a restored server is new after each restore, and says nothing about earlier owners.
	since := r.members.lockedSince(func(m *member) bool { return m.Site == r.run.To && r.run.restoresDatabase(m.Database.Name) })
	hadPredecessor := r.run.Term > 1 || len(r.run.Replaces) > 0 // an earlier owner or run
	if since.IsZero() && len(r.run.Restores) > 0 && hadPredecessor {
		since = r.began
	}
	if wait := time.Until(since.Add(lockExpiry)); wait > 0 {
		return fmt.Sprintf("an earlier run may still have a session at an unreachable site for %s", wait.Round(time.Second))
	}
	return ""
}

// absentSites returns the unreachable sites without which an operator has started a planned run.
func (r *Run) absentSites(status policy.Status) (sites []policy.SiteID) {
	for _, s := range r.Accepted().Statements {
		if r.Planned() && siteLost(status, s.Site) && !slices.Contains(sites, s.Site) {
			sites = append(sites, s.Site)
		}
	}
	return sites
}

// AwaitsReturn reports whether a run has moved the services, and may now wait for days for a member that is down.
func (r *Run) AwaitsReturn() bool {
	lossKnown := !r.Planned() || len(r.Accepted().Statements) > 0 && r.Compared()
	return !r.Moved.IsZero() && r.Problem != "" && lossKnown
}
