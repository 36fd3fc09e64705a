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

// rejoin is the progress of a member on its way to be a replica of the new primary.
type rejoin struct {
	rebuild bool      // SQL is not enough, or an earlier owner has begun a rebuild
	rebuilt bool      // a rebuild has succeeded. If it did not help, a second one would not help either.
	failed  int       // number of programs that failed after copyTime
	err     error     // of the last attempt; nil if it succeeded
	next    time.Time // earliest time of the next attempt
	program *program  // that rebuilds the member now; nil if none does
}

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
	m.err, r.err, r.program = nil, r.program.err, nil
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

// rebuilds returns the members that need a rebuild, in the form of StepRecord.Rebuild.
func (a *members) rebuilds() string {
	var list []string
	for _, m := range a.list {
		if m.rejoin.rebuild {
			list = append(list, m.String())
		}
	}
	return strings.Join(list, ", ")
}

// resumeRebuilds marks the members whose rebuild an earlier owner of a run has begun, and may have left stopped.
func (a *members) resumeRebuilds(run *Run) {
	if r := run.record(StepProtect); r != nil {
		for _, m := range a.list {
			m.rejoin.rebuild = slices.Contains(strings.Split(r.Rebuild, ", "), m.String())
		}
	}
}

// follows reports whether a member is a working replica of another one.
func (m *member) follows(primary *member) bool {
	return m.err == nil && m.state.Role == database.Replica && m.state.Stopped == "" && m.state.Follows == primary.control.Address()
}

// rejoinDue reports whether it is time for the next attempt to make a member a replica.
func (m *member) rejoinDue() bool {
	r := &m.rejoin
	return (m.err == nil || r.rebuild) && r.program == nil && r.failed < maxCopies && !time.Now().Before(r.next)
}

// replicationProblem returns the reason why a member is not a replica of the new primary.
func (s protectStep) replicationProblem(m *member) string {
	text := fmt.Sprintf("%s is not a replica of %s", m, s.run.To)
	if m.err != nil {
		text = m.problem()
	}
	if m.rejoin.err == nil {
		return text + words.Prefix(": ", m.state.Stopped)
	}
	text += ": " + m.rejoin.err.Error()
	if m.rejoin.failed == maxCopies {
		text += fmt.Sprintf(". It is not repeated after %d copies. Repair the cause, then run it yourself, or let a new run do so: pharos plan abort %s, then %s",
			maxCopies, s.run.ID, s.run.withoutSource())
	}
	return text
}

// follow makes a member follow the new primary with SQL, or returns ErrRebuild if that is impossible.
func (m *member) follow(ctx context.Context, primary *member) error {
	repeated := m.rejoin.err != nil // otherwise, m.state can be that of a replica of the former primary
	err := m.control.Follow(ctx, primary.control.Address())
	if err == nil || errors.Is(err, database.ErrRebuild) || !repeated {
		return err
	}
	if needed, _ := primary.control.NeedsRebuild(ctx, m.state.State); needed {
		return fmt.Errorf("%w: the new primary has deleted log that it needs", database.ErrRebuild)
	}
	return err
}

// replicate makes a member a replica of the new primary with SQL, if that is possible.
func (s protectStep) replicate(ctx context.Context, m, primary *member) {
	r := &m.rejoin
	r.next = time.Now().Add(copyPause)
	r.err = m.follow(ctx, primary)
	switch {
	case r.err == nil:
	case !errors.Is(r.err, database.ErrRebuild):
		s.members.drop(m) // the next session reads the account for replication again, which may be wrong
	case len(m.database.Rebuild) == 0:
		r.err = fmt.Errorf("%w: set databases.%s.rebuild", r.err, m.database.Name)
	case r.rebuilt:
		r.err = fmt.Errorf("%w again. Find out why, then run %s", r.err, strings.Join(s.rebuildProgram(m, primary), " "))
	default:
		r.rebuild, r.next = true, time.Time{} // the run first stores that
	}
}

// rebuild starts the program that turns a server into a replica. The program stops the server, so the session and its
// lock are given up.
func (s protectStep) rebuild(ctx context.Context, m, primary *member) {
	s.members.drop(m)
	argv := s.rebuildProgram(m, primary)
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), rebuildTimeout)
	p := &program{started: time.Now(), stop: stop, ended: make(chan struct{})}
	m.rejoin.program, m.err = p, fmt.Errorf("rebuild in progress since %s", p.started.UTC().Format("15:04 UTC"))
	go func() {
		defer close(p.ended)
		defer stop()
		p.err = s.runProgram(ctx, argv)
	}()
}

func (s protectStep) rebuildProgram(m, primary *member) []string {
	return append(s.arguments(m.database.Rebuild, s.run.From[0], m.Site), primary.control.Address())
}
