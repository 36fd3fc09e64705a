package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// rebuildTimeout limits one call of a program that copies a whole server.
	rebuildTimeout = 24 * time.Hour
	// copyTime is the time after which a program has copied so much that it must not fail again and again. Each copy
	// needs disk space.
	copyTime = time.Minute
	// maxCopies limits the programs that fail later than that.
	maxCopies = 2
)

// checkReplicas is met if all other members are replicas of the target.
func (r *databases) checkReplicas(ctx context.Context) Condition {
	all, err := r.inspect(ctx)
	if err != nil {
		return Condition{Text: err.Error(), Rebuild: r.members.rebuilds(), Stray: r.strays, Searched: r.searched, RealLosses: r.losses}
	}
	var parts []Condition
	for _, s := range r.sets {
		if s.paired() {
			parts = append(parts, r.checkPair(ctx, s, all))
		} else {
			parts = append(parts, r.replicated(ctx, s))
		}
	}
	c := join("", "", parts)
	c.Rebuild, c.Stray, c.Searched, c.RealLosses = r.members.rebuilds(), r.strays, r.searched, r.losses
	if c.Met && len(r.strays) > 0 {
		c.Partial, c.remarks = true, []string{"Data was lost: " + words.Join(words.Each(r.strays, Stray.String), "; "), r.run.strayRemedy()}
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
		return Condition{Text: s.target.outage().String(), Change: change}
	}
	var missing []string
	for _, m := range s.others {
		if r.kept(m) {
			continue
		}
		if m.RestoreOnly {
			missing = append(missing, r.checkIdle(ctx, s, m)...)
			continue
		}
		if m.follows(s.target) {
			m.rejoin = rejoin{rebuilt: m.rejoin.rebuilt}
			continue
		}
		missing = append(missing, r.replicationProblem(m))
		if m.rejoinDue() {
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
	var all supervise.WaitGroup
	for _, s := range r.sets {
		for _, m := range s.others {
			switch {
			case s.paired(), m.RestoreOnly, s.target.Err != nil, !m.rejoinDue(), m.follows(s.target), r.kept(m):
			case !r.mayReplace(ctx, m, s.target):
			case m.rejoin.rebuild:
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

// rejoin is the progress of a member on its way to be a replica of the new primary.
type rejoin struct {
	former  bool      // the member was a primary
	rebuild bool      // SQL is not enough, or an earlier owner has begun a rebuild
	rebuilt bool      // a rebuild has succeeded. If it did not help, a second rebuild would not help either.
	failed  int       // number of programs that failed after copyTime
	err     error     // of the last attempt; nil if it succeeded
	next    time.Time // earliest time of the next attempt
	program *program  // that rebuilds the member now; nil if there is none
}

// postpone records an attempt that has failed.
func (j *rejoin) postpone(err error) { j.err, j.next = err, time.Now().Add(copyPause) }

// program runs in the background, because the copy of a whole server can take hours.
type program struct {
	started time.Time
	stop    context.CancelFunc
	ended   chan struct{} // closed when err is set
	err     error
}

// rebuilding reports whether a program rebuilds the member. If it has ended, its result is recorded.
func (m *member) rebuilding() bool {
	r := &m.rejoin
	if r.program == nil {
		return false
	}
	select {
	case <-r.program.ended:
	default:
		return true
	}
	copied := time.Since(r.program.started) > copyTime
	m.Err, r.err, r.program = nil, r.program.err, nil
	r.rebuild, r.rebuilt, r.next = r.err != nil, r.err == nil, time.Time{}
	if r.rebuild {
		r.next = time.Now().Add(copyPause)
		if copied {
			r.failed++
		}
	}
	return false
}

// stopRebuilds ends all programs.
func (a *members) stopRebuilds() {
	for _, m := range a.list {
		if p := m.rejoin.program; p != nil {
			p.stop()
			<-p.ended
			m.rejoin.program = nil
		}
	}
}

// rebuilds returns the members that need a rebuild.
func (a *members) rebuilds() []Instance {
	var list []Instance
	for _, m := range a.list {
		if m.rejoin.rebuild {
			list = append(list, m.instance())
		}
	}
	return list
}

// rejoinDue reports whether it is time for the next attempt to make a member a replica.
func (m *member) rejoinDue() bool {
	r := &m.rejoin
	possible := (m.Err == nil || r.rebuild) && r.program == nil
	return possible && r.failed < maxCopies && !time.Now().Before(r.next)
}

// replicationProblem returns the reason why a member is not a replica of the new primary.
func (r *databases) replicationProblem(m *member) string {
	text := fmt.Sprintf("%s is not a replica of %s", m, r.run.To)
	if m.Err != nil {
		text = m.problem()
	}
	if m.rejoin.err == nil {
		return text + words.Prefix(": ", m.State.Stopped)
	}
	text += ": " + m.rejoin.err.Error()
	if m.rejoin.failed == maxCopies {
		text += fmt.Sprintf(". It is not repeated after %d copies. Repair the cause, then run it yourself", maxCopies)
		if !r.plan.InPlace() { // each run of such a plan restores again
			text += fmt.Sprintf(", or let a new run do so: pharos plan abort %s, then %s", r.run.ID, r.run.forReplicas())
		}
	}
	return text
}

// follow makes a member follow the new primary with SQL, or returns ErrRebuild if that is impossible.
func (m *member) follow(ctx context.Context, primary *member) error {
	var stopped *database.State
	if m.rejoin.err != nil {
		stopped = &m.State.State
	}
	return database.Rejoin(ctx, m.Session, primary.Session, stopped)
}

// replicate makes a member a replica of the new primary with SQL, if that is possible.
func (r *databases) replicate(ctx context.Context, m, primary *member) {
	j := &m.rejoin
	j.next = time.Now().Add(copyPause)
	j.err = m.follow(ctx, primary)
	switch {
	case j.err == nil:
	case !errors.Is(j.err, database.ErrRebuild):
		m.Disconnect() // the next session reads the account for replication again, which may be wrong
	case len(m.Database.Rebuild) == 0:
		j.err = fmt.Errorf("%w: set databases.%s.rebuild", j.err, m.Database.Name)
	case j.rebuilt:
		j.err = fmt.Errorf("%w again. Find out why, then run %s", j.err, strings.Join(r.rebuildProgram(m, primary), " "))
	default:
		j.rebuild, j.next = true, time.Time{} // the run first stores that
	}
}

// rebuild starts the program that turns a server into a replica. The program stops the server, so the session and its
// lock are given up.
func (r *databases) rebuild(ctx context.Context, m, primary *member) {
	m.Disconnect()
	argv := r.rebuildProgram(m, primary)
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), rebuildTimeout)
	p := &program{started: time.Now(), stop: stop, ended: make(chan struct{})}
	m.rejoin.program, m.Err = p, fmt.Errorf("rebuild in progress since %s", p.started.UTC().Format("15:04 UTC"))
	supervise.Go(ctx, func() error { return r.runProgram(ctx, argv) }, func(err error) {
		p.err = err
		stop()
		close(p.ended)
	})
}

func (r *databases) rebuildProgram(m, primary *member) []string {
	return append(r.arguments(m.Database.Rebuild, r.run.From[0], m.Site), primary.Session.Address())
}
