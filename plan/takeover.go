package plan

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// takeOver makes this node the owner of a run that it does not execute, if it must continue the run or
// roll it back. It reports whether it did.
func (r *Runner) takeOver(ctx context.Context, cfg Config, m *Machine, all records) bool {
	status, err := r.cluster.State(ctx)
	if err != nil {
		return false
	}
	settled := r.settled(status.HasQuorum, time.Now())
	justAwake := m.Started.Before(r.awake) && time.Since(r.awake) < settleTime
	justStarted := m.Owner == cfg.Node && len(m.Steps) == 0 && !m.Started.Before(r.awake)
	mayBeOutdated := !settled && !justStarted
	if justAwake || mayBeOutdated && all.needsQuorum(m.Run) {
		return false
	}
	if m.Owner == cfg.Node { // the run is new, or this node has restarted
		m.TakeOver(cfg.Node)
		return true
	}
	return unreachable(status, m.Owner) && r.replaceOwner(cfg, m, all, status, settled)
}

// needsQuorum reports whether a node must have had quorum for some time before it takes over a run. Its
// record may be old otherwise, and replace the newer records of another owner.
func (r records) needsQuorum(run Run) bool {
	command, given := r.newCommand(run)
	undoes := run.State == RollingBack || given && command.Action == "abort"
	return run.Planned() && !undoes
}

// replaceOwner is takeOver for the run of an unreachable node. The first reachable node at the new site
// continues it. If there is none, a command of an operator chooses the node, or a node at the source steps in.
func (r *Runner) replaceOwner(cfg Config, m *Machine, all records, status policy.Status, settled bool) bool {
	next, err := cfg.owner(status, m.To)
	noneAtTarget := err != nil
	command := all.commands[m.ID].stamp
	chosen := noneAtTarget && command.Node == cfg.Node && command.Compare(m.Command) > 0
	standsIn := noneAtTarget && settled && cfg.standIn(status, &m.Run) == cfg.Node
	rollbackAt := cfg.sourceRollbackAt(m.Run, status, all)
	// A run within a pair needs no command, because it keeps the voters from repairing the database.
	completesPair := standsIn && m.Database != "" && rollbackAt.IsZero()
	switch {
	case next == cfg.Node, chosen, completesPair:
		r.log.Warn("continuing the run of an unreachable node", "run", m.ID, "node", m.Owner)
		m.TakeOver(cfg.Node)
	case standsIn && !rollbackAt.IsZero() && !status.Now.Before(rollbackAt):
		r.log.Warn("rolling back the run of an unreachable node", "run", m.ID, "node", m.Owner)
		m.RollBackAt(cfg.Node, time.Now())
	default:
		return false
	}
	return true
}

// sourceRollbackAt returns the time from which a node at the source rolls back the run of an unreachable
// owner, or zero if none does. Only databases can keep that owner from a late promotion (ADR 35).
func (c Config) sourceRollbackAt(run Run, status policy.Status, all records) time.Time {
	p := c.planOf(run.Request)
	if p == nil || len(p.Databases) == 0 || !run.Planned() {
		return time.Time{}
	}
	// The target may accept writes already. A rollback would open a second primary.
	promotionBegun := !run.Promoting.IsZero() || all.promotionStarted(*p, run.To) || run.promoted()
	if promotionBegun {
		return time.Time{}
	}
	if run.State == RollingBack {
		return run.Started
	}
	blocked := run.Blocked
	if blocked.IsZero() { // the record of the fence may not have left the owner
		blocked = run.Started
		if i := slices.IndexFunc(status.Members, func(m policy.MemberStatus) bool { return m.Node == run.Owner }); i >= 0 {
			blocked = status.Members[i].Since
		}
	}
	return blocked.Add(p.RollbackAfter)
}

// standIn returns the first reachable node at the source of a run that can execute runs, or "". Within a
// pair, the voters at all other sites follow.
func (c Config) standIn(status policy.Status, run *Run) policy.NodeID {
	sites := run.From
	if run.Database != "" {
		sites = slices.Concat(sites, words.Each(c.Nodes, func(n Node) policy.SiteID { return n.Site }))
	}
	for _, site := range sites {
		if node, err := c.owner(status, site); err == nil {
			return node
		}
	}
	return ""
}

// RollBackAt makes a node at the source the owner, which only undoes the run. It skips a term, because
// the first records of the last owner may not have arrived.
func (m *Machine) RollBackAt(node policy.NodeID, now time.Time) {
	reasons := only(fmt.Sprintf("%s is unreachable, and no other node at %s could continue the run within %s", m.Owner, m.To, m.rollbackAfter))
	m.Owner, m.Term, m.Version = node, m.ownersTerm()+2, 0
	if m.State == RollingBack {
		reasons = m.Messages()
	}
	m.rollBack(reasons, now)
}

// inTheWay reports whether this owner must release its locks, because a node at the source may need them
// for a rollback. Without quorum, this owner can neither promote nor open a server.
func (r *Runner) inTheWay(ctx context.Context, m *Machine) bool {
	mayHaveFenced := m.Planned() && !m.Blocked.IsZero() && !m.promoted()
	if !mayHaveFenced || time.Since(m.Blocked) < m.rollbackAfter {
		return false
	}
	status, err := r.cluster.State(ctx)
	return err == nil && !status.HasQuorum
}

// replacement returns the ID of the run that has replaced a run, or "". A takeover on the other side of
// a partition can overwrite the record of that end.
func (r records) replacement(id string) string {
	if i := slices.IndexFunc(r.runs, func(run Run) bool { return slices.Contains(run.Replaces, id) }); i >= 0 {
		return r.runs[i].ID
	}
	return ""
}

// reopener returns the ID of the planned run whose rollback may open a member, or "". A failover can't
// rely on its fence: a node that is cut off with that member does not learn of the failover.
func (r records) reopener(m Instance) string {
	for _, run := range r.runs {
		unfinished := !run.promoted() && (!run.State.Final() || run.State == Replaced)
		newest := !run.Started.Before(r.primaries[m.Object].Started)
		mayRollBack := run.Planned() && unfinished && newest
		leavesMember := slices.Contains(run.Databases, m.Object) && slices.Contains(run.From, m.Site)
		if mayRollBack && leavesMember {
			return run.ID
		}
	}
	return ""
}
