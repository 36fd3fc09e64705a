package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// lockExpiry is the time after which an earlier owner has stopped, or has lost its sessions on a
// server that this node can't reach: 10 s without a ping, and a margin.
const lockExpiry = 15 * time.Second

// member is one database server in a run or a check.
type member struct {
	*replicaset.Member
	rejoin       *replicaset.Rejoin
	differs      bool  // the record says that only a full copy makes it a replica
	claimed      bool  // see claimedByVoters
	superseded   bool  // see supersededByVoters
	former       bool  // it was a primary, and is no replica yet
	wasReplica   bool  // at any inspection of this owner
	needsRebuild bool  // SQL is not enough, or an earlier owner has begun a rebuild
	copying      bool  // the rebuild program runs
	fencedHere   bool  // this owner has found it open, and has fenced it
	unfenced     error // of the last fence; nil if it succeeded
	// unsearched reports that it has returned as a primary, although it is not the source of this planned run.
	unsearched   bool
	spare        bool              // see markSpares
	leftBehind   bool              // it never replicates, and another member was the primary before this run
	reached      database.Position // its highest position as a primary; nil at first
	reverted     bool              // it went back from there, or from a position that a voter has read
	revertedFrom string            // that position
}

func (m *member) instance() Instance { return Instance{m.Database.Name, m.Site} }

func (m *member) String() string { return m.instance().String() }

func (m *member) writablePrimary() bool { return m.Is(database.Primary) && m.State.Writable }

// followPosition notes whether the position of a primary went back.
func (m *member) followPosition() {
	switch {
	case !m.Is(database.Primary), m.reverted:
	case m.reached != nil && database.WentBack(m.State.Written, m.reached):
		m.reverted, m.revertedFrom = true, m.reached.String()
	default:
		m.reached = m.State.Written
	}
}

// revertText describes a member that is reverted.
func (m *member) revertText() string {
	return fmt.Sprintf("the position of %s went back from %s", m, m.revertedFrom)
}

// followRecord adopts a revert that the voters have found. This owner may not have seen the former position.
func (m *member) followRecord(last replicaset.Primary) {
	if found := last.Reverted; found != nil && found.Site == m.Site && !m.reverted {
		m.reverted, m.revertedFrom = true, found.From
	}
}

// replaced reports whether the member is a former primary that is not a replica yet.
func (m *member) replaced(all records) bool {
	return m.Is(database.Primary) && slices.Contains(all.primaries[m.Database.Name].Replaced, m.Site)
}

// follows reports whether the member is a working replica of a reachable primary, and has its history.
func (m *member) follows(primary *member) bool { return m.Follows(primary.Member) && !m.differs }

// acceptedBy reports whether the member follows a primary that has begun to send its log.
func (m *member) acceptedBy(primary *member) bool { return m.follows(primary) && !m.State.Unanswered }

// problem describes the error of a member.
func (m *member) problem() words.Message {
	if database.FaultOf(m.Err) == database.Unreachable {
		return words.Plain(m.String() + " is unreachable")
	}
	if m.copying { // the error has the progress of the rebuild
		return words.Plain(m.Err.Error()).Of(m.String())
	}
	return words.Failure(m.String()+" can't be used", m.Err)
}

// members are the servers of all databases of a plan, in the order in which their locks are taken.
// They are used by one goroutine.
type members struct {
	list []*member
	// permitted returns an error if another owner may have had the locks that were just taken. If it
	// is nil, no locks are taken, so the servers can't be changed.
	permitted func(context.Context) error
	needsLock func(*member) bool // now; an inspection releases the locks of the others
}

// newMembers returns members without sessions. The caller must close them.
func newMembers(databases []Database, c replicaset.Cluster, log *slog.Logger, permitted func(context.Context) error) *members {
	all := &members{permitted: permitted, needsLock: func(*member) bool { return true }}
	for i := range databases {
		for _, m := range databases[i].Members {
			all.list = append(all.list, &member{Member: c.Member(&databases[i], m), rejoin: c.Rejoin(&databases[i], m.Site, log)})
		}
	}
	return all
}

// remove removes members before the first inspection, and returns them.
func (a *members) remove(match func(*member) bool) []*member {
	removed := slices.DeleteFunc(slices.Clone(a.list), func(m *member) bool { return !match(m) })
	a.list = slices.DeleteFunc(a.list, match)
	return removed
}

// inspect reads the state of all members at the same time. It connects to those without a session,
// and takes their locks. Unreachable members have an error; the error of inspect means that another
// owner has a lock.
func (a *members) inspect(ctx context.Context) error {
	return a.refresh(ctx, replicaset.Session.InspectRole, func(*member) bool { return true })
}

// inspectObstacles is inspect with the obstacles of each member.
func (a *members) inspectObstacles(ctx context.Context) error {
	return a.refresh(ctx, replicaset.Session.Inspect, func(*member) bool { return true })
}

// refresh is inspect for the members that are due or have a new session. The others keep their state.
func (a *members) refresh(ctx context.Context, read func(replicaset.Session, context.Context) (database.Condition, error), due func(*member) bool) error {
	a.each(ctx, func(m *member) {
		if !m.Locked.IsZero() && !a.needsLock(m) {
			m.Disconnect()
		}
		if !m.rebuilding() {
			m.Connect(ctx)
		}
	})
	if err := a.takeLocks(ctx); err != nil {
		a.disconnect()
		return err
	}
	a.each(ctx, func(m *member) {
		if m.Read.IsZero() || due(m) {
			m.Inspect(ctx, read)
			m.followPosition()
			m.wasReplica = m.wasReplica || m.Is(database.Replica)
		}
	})
	return nil
}

// takeLocks takes the missing locks, one after the other, so that two owners never wait for each
// other.
func (a *members) takeLocks(ctx context.Context) error {
	taken := false
	for _, m := range a.list {
		lockable := a.permitted != nil && m.Session != nil && m.Locked.IsZero()
		if !lockable || !a.needsLock(m) {
			continue
		}
		err := m.Lock(ctx)
		if errors.Is(err, database.ErrLocked) {
			return fmt.Errorf("%s: %w", m, err)
		}
		taken = taken || err == nil
	}
	if taken {
		return a.permitted(ctx)
	}
	return nil
}

func (a *members) each(ctx context.Context, do func(*member)) {
	var all supervise.WaitGroup
	for _, m := range a.list {
		all.Go(ctx, func() { do(m) })
	}
	all.Wait()
}

// close ends the programs that run in the background, and all sessions.
func (a *members) close() {
	defer a.disconnect()
	for _, m := range a.list {
		m.rejoin.Stop()
	}
}

func (a *members) disconnect() {
	for _, m := range a.list {
		m.Close()
	}
}

// lockedSince returns the time at which the newest lock was taken, without those of ignored members. Those in
// pairs count only if there are no others, because a run takes them late.
func (a *members) lockedSince(ignored func(*member) bool) time.Time {
	var last, inPair time.Time
	for _, m := range a.list {
		newest := &last
		if m.Database.Paired(m.Site) {
			newest = &inPair
		}
		if m.Locked.After(*newest) && !ignored(m) {
			*newest = m.Locked
		}
	}
	return cmp.Or(last, inPair)
}

// behind describes a replica that has not reached a position.
func (m *member) behind(goal database.Position) words.Message {
	return m.State.Stop().Of(fmt.Sprintf("%s is at %v, expected %v", m, m.State.Applied, goal))
}
