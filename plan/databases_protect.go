package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// checkReplicas is met if all other members are replicas of the target.
func (r *databases) checkReplicas(ctx context.Context) Condition {
	all, err := r.inspect(ctx)
	if err != nil {
		c := unchecked(err)
		c.Rebuild, c.Errant, c.Searched, c.RealLosses = r.members.rebuilds(), r.errant, r.searched, r.losses
		return c
	}
	var parts []Condition
	for _, s := range r.sets {
		if s.paired() {
			parts = append(parts, r.checkPair(ctx, s, all))
		} else {
			parts = append(parts, r.replicated(ctx, s))
		}
	}
	c := join("", "", append(parts, r.checkLeases()))
	c.Rebuild, c.Errant, c.Searched, c.RealLosses = r.members.rebuilds(), r.errant, r.searched, r.losses
	if c.Met && len(r.errant) > 0 {
		c.Partial, c.remarks = true, []string{"Data was lost: " + words.Join(words.Each(r.errant, Errant.String), "; "), r.run.errantRemedy()}
	}
	return c
}

// replicated is met if all other members of one database follow the target.
func (r *databases) replicated(ctx context.Context, s replicaSet) Condition {
	change := ""
	if slices.ContainsFunc(s.others, func(m *member) bool { return m.Err == nil && m.State.Writable }) {
		change = "block writes of the former primary"
	}
	if s.target.Err != nil {
		return failing(s.target.outage().Message(), change)
	}
	if s.target.reverted && !s.restored {
		text := fmt.Sprintf("%s, so the other members keep their data. To replace that all the same, run pharos plan abort %s, then %s", s.target.revertText(), r.run.ID, r.run.forReplicas())
		return Condition{Text: text, Change: change}
	}
	var missing []words.Message
	for _, m := range s.others {
		if r.kept(m) {
			continue
		}
		if m.RestoreOnly {
			missing = append(missing, r.checkIdle(ctx, s, m)...)
			continue
		}
		if m.acceptedBy(s.target) {
			m.former, m.needsRebuild = false, false
			m.rejoin.Done()
			continue
		}
		missing = append(missing, r.replicationProblem(m))
		if m.leftStopped() || m.rejoinDue() && !m.follows(s.target) {
			change = "replicate from " + string(r.run.To)
		}
	}
	if len(missing) == 0 && s.target.State.Required == 0 && len(r.synchronous(ctx, s)) > 0 {
		return Condition{Text: fmt.Sprintf("%s does not wait for a replica", s.target), Change: "wait for a replica in the same metro"}
	}
	c := unmet(missing, "", change)
	for _, m := range s.others {
		if m.unsearched {
			c.remarks = append(c.remarks, m.String()+" has returned as an earlier primary, and was not searched for transactions that only it had. After a rebuild, look for them in the data that the program has kept")
		}
	}
	return c
}

// protect makes all other members replicas of the target.
func (r *databases) protect(ctx context.Context) error {
	if err := r.members.inspect(ctx); err != nil {
		return err
	}
	failed := r.blockWrites(ctx) // a former primary has returned; the lock of this run keeps the guard out
	failed = errors.Join(failed, r.endLeases(ctx))
	var all supervise.WaitGroup
	for _, s := range r.sets {
		for _, m := range s.others {
			switch {
			case s.paired(), m.RestoreOnly:
			case s.target.Err != nil:
			case s.target.reverted && !s.restored: // m may have commits that the target has lost
			case r.kept(m): // only m has some transactions
			case m.leftStopped():
				m.takeUpRebuild(ctx)
			case !m.rejoinDue(), m.follows(s.target):
			case !r.mayReplace(ctx, m, s.target):
			case m.needsRebuild:
				r.rebuild(ctx, m, s.target)
			default:
				all.Go(ctx, func() { r.replicate(ctx, m, s.target) })
			}
		}
	}
	all.Wait()
	for _, s := range r.sets {
		if replicas := r.synchronous(ctx, s); s.target.Err == nil && len(replicas) > 0 {
			if err := s.target.Session.Protect(ctx, replicas...); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%s: %w", s.target, err))
			}
		}
	}
	return failed
}

// synchronous returns the replicas for which the target must wait. They are in its metro, because
// no others can confirm commits in time.
func (r *databases) synchronous(ctx context.Context, s replicaSet) []database.State {
	if !s.Synchronous || s.paired() {
		return nil
	}
	status, err := r.cluster.State(ctx)
	if err != nil {
		return nil
	}
	var near []database.State
	for _, m := range s.others {
		if m.Is(database.Replica) && metro(status, m.Site) == metro(status, r.run.To) {
			near = append(near, m.State.State)
		}
	}
	return near
}

// rebuilding reports whether a program rebuilds the member. If that has ended, its result is recorded.
func (m *member) rebuilding() bool {
	if m.copying && !m.rejoin.Rebuilding() {
		m.copying, m.Err, m.needsRebuild = false, nil, !m.rejoin.Rebuilt
	} else if m.copying {
		m.Err = errors.New(m.rejoin.Progress())
	}
	return m.copying
}

// rebuilds returns the members that need a rebuild.
func (a *members) rebuilds() []Instance {
	var list []Instance
	for _, m := range a.list {
		if m.needsRebuild {
			list = append(list, m.instance())
		}
	}
	return list
}

// rejoinDue reports whether it is time for the next attempt to make a member a replica.
func (m *member) rejoinDue() bool { return (m.Err == nil || m.needsRebuild) && m.rejoin.Due() }

// replicationProblem returns the reason why a member is not a replica of the new primary.
func (r *databases) replicationProblem(m *member) words.Message {
	if m.Err == nil && m.State.Unanswered && m.State.Stopped == "" {
		return words.Plainf("%s has got no log from its primary yet", m)
	}
	problem := words.Plainf("%s is not a replica of %s", m, r.run.To)
	if m.Err != nil {
		problem = m.problem()
	}
	if m.rejoin.Err == nil {
		problem.Text = words.Clauses(": ", problem.Text, m.State.Stopped)
		problem.Error = words.Clauses(": ", problem.Error, m.State.StoppedError)
		return problem
	}
	problem.Error = words.Clauses(": ", problem.Error, m.rejoin.Err.Error())
	if errors.Is(m.rejoin.Err, replicaset.ErrWasted) && !r.plan.InPlace() { // each run of such a plan restores again
		problem.Remedy = fmt.Sprintf("repair the cause and rebuild it, or let a new run do so: pharos plan abort %s, then %s", r.run.ID, r.run.forReplicas())
	}
	return problem
}

// replicate makes a member a replica of the new primary with SQL, if that is possible.
func (r *databases) replicate(ctx context.Context, m, primary *member) {
	err := m.rejoin.Follow(ctx, m.Session, primary.Session, primary.Site)
	switch {
	case !errors.Is(err, database.ErrRebuild):
		m.rejoin.Postpone(err)
		if err != nil {
			m.Disconnect() // the next session reads the account for replication again, which may be wrong
		}
	case len(m.Database.Rebuild) == 0:
		m.rejoin.Postpone(fmt.Errorf("%w: set databases.%s.rebuild", err, m.Database.Name))
	default:
		m.needsRebuild, m.rejoin.Err = true, err // the run first stores that, which excludes other owners
	}
}

// rebuild starts the program that turns a server into a replica. The program stops the server, so the session and its
// lock are given up.
func (r *databases) rebuild(ctx context.Context, m, primary *member) {
	claim := func() error {
		r.claimLease(ctx, m)
		return nil
	}
	if err := m.rejoin.Rebuild(ctx, r.rebuildSource(primary), claim); err != nil {
		m.rejoin.Postpone(err)
		return
	}
	m.Disconnect()
	m.copying, m.Err = true, errors.New(m.rejoin.Progress())
}

func (r *databases) rebuildSource(primary *member) replicaset.Source {
	return replicaset.Source{Site: r.run.To, Former: r.run.From[0], Address: primary.Session.Address()}
}

// rebuildCommand returns the command with which an operator rebuilds a member.
func (r *databases) rebuildCommand(m, primary *member) string {
	return strings.Join(replicaset.RebuildProgram(m.Database, m.Site, r.rebuildSource(primary)), " ")
}
