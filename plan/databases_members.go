package plan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	connectTimeout = 2 * time.Second
	pingInterval   = 3 * time.Second
	// retryPatience is the time that an inspection waits for a member that was unreachable. The attempt to connect
	// continues in the background, so that a lost site does not delay each step of a failover.
	retryPatience = 200 * time.Millisecond
	// lockExpiry is the time after which an earlier owner has stopped, or has lost its sessions on a
	// server that this node can't reach: 10 s without a ping, and a margin.
	lockExpiry = 15 * time.Second
)

// control is the session of an administrator on one server.
type control = replicaset.Session

// member is one database server in a run or a check.
type member struct {
	database *Database
	Member
	control  control   // nil while there is no session
	dialing  *dialing  // nil unless the next session is being opened
	locked   time.Time // when this session took the lock; zero if it has not
	state    database.Condition
	read     time.Time // when this session returned state; zero if it has not
	err      error     // of the last inspection; nil if state is known
	rejoin   rejoin
	unfenced error // of the last fence; nil if it succeeded
	// unsearched reports that it has returned as a primary, although it is not the source of this planned run.
	unsearched bool
	spare      bool // see markSpares
}

// dialing is an attempt to open a session.
type dialing struct {
	stop    context.CancelFunc
	done    chan struct{} // closed when the fields below are set
	control control
	err     error
}

func (m *member) instance() Instance { return Instance{m.database.Name, m.Site} }

func (m *member) String() string { return m.instance().String() }

// is reports whether the member is reachable and has a role.
func (m *member) is(role database.Role) bool { return m.err == nil && m.state.Role == role }

// open reports whether the member is known to accept the writes of all applications.
func (m *member) open() bool { return m.err == nil && m.state.Open }

func (m *member) writablePrimary() bool { return m.is(database.Primary) && m.state.Writable }

// replaced reports whether the member is a former primary that is not a replica yet.
func (m *member) replaced(all records) bool {
	return m.is(database.Primary) && slices.Contains(all.primaries[m.database.Name].Replaced, m.Site)
}

// follows reports whether the member is a working replica of a reachable primary.
func (m *member) follows(primary *member) bool {
	works := m.is(database.Replica) && m.state.Stopped == ""
	return works && primary.err == nil && m.state.Follows == primary.control.Address()
}

// refuses reports whether the member answers with an error, so that it may serve applications.
func (m *member) refuses() bool {
	known, is := errors.AsType[*database.Error](m.err)
	return is && known.Fault.Runs()
}

// problem describes the error of a member.
func (m *member) problem() string {
	if known, is := errors.AsType[*database.Error](m.err); is && known.Fault == database.Unreachable {
		return m.String() + " is unreachable"
	}
	return fmt.Sprintf("%s: %v", m, m.err)
}

// members are the servers of all databases of a plan, in the order in which their locks are taken.
// They are used by one goroutine, besides that of keepAlive.
type members struct {
	list []*member
	host host
	// permitted returns an error if another owner may have had the locks that were just taken. If it
	// is nil, no locks are taken, so the servers can't be changed.
	permitted func(context.Context) error
	needsLock func(*member) bool // now; an inspection releases the locks of the others

	pings     supervise.WaitGroup
	stopPings context.CancelFunc // nil until the pings start
	mu        sync.Mutex         // guards the field control of all members
}

// newMembers returns members without sessions. The caller must close them.
func newMembers(databases []Database, h host, permitted func(context.Context) error) *members {
	all := &members{host: h, permitted: permitted, needsLock: func(*member) bool { return true }}
	for i := range databases {
		for _, m := range databases[i].Members {
			all.list = append(all.list, &member{database: &databases[i], Member: m})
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
	return a.refresh(ctx, control.InspectRole, func(*member) bool { return true })
}

// inspectObstacles is inspect with the obstacles of each member.
func (a *members) inspectObstacles(ctx context.Context) error {
	return a.refresh(ctx, control.Inspect, func(*member) bool { return true })
}

// refresh is inspect for the members that are due or have a new session. The others keep their state.
func (a *members) refresh(ctx context.Context, read func(control, context.Context) (database.Condition, error), due func(*member) bool) error {
	if a.permitted != nil && a.stopPings == nil {
		pinging, stop := context.WithCancel(context.WithoutCancel(ctx))
		a.stopPings = stop
		a.pings.Go(pinging, func() { a.keepAlive(pinging) })
	}
	a.each(ctx, func(m *member) {
		if !m.locked.IsZero() && !a.needsLock(m) {
			a.drop(m)
		}
		if m.control == nil && !m.rebuilding() {
			a.connect(ctx, m)
		}
	})
	if err := a.takeLocks(ctx); err != nil {
		a.disconnect()
		return err
	}
	a.each(ctx, func(m *member) {
		if m.control == nil || !m.read.IsZero() && !due(m) {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		if m.state, m.err = read(m.control, ctx); m.err != nil {
			a.drop(m)
		} else {
			m.read = time.Now()
		}
	})
	return nil
}

// connect opens a session. It waits only a short time if the last attempt has failed.
func (a *members) connect(ctx context.Context, m *member) {
	if m.dialing == nil {
		limited, stop := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
		d := &dialing{stop: stop, done: make(chan struct{})}
		m.dialing = d
		supervise.Go(ctx, func() (err error) {
			d.control, err = a.host.Connect(limited, m.database, m.Member)
			return err
		}, func(err error) {
			d.err = err
			stop()
			close(d.done)
		})
	}
	if m.err != nil {
		limited, cancel := context.WithTimeout(ctx, retryPatience)
		defer cancel()
		ctx = limited
	}
	select {
	case <-m.dialing.done:
		a.mu.Lock()
		defer a.mu.Unlock()
		m.control, m.err, m.locked = m.dialing.control, m.dialing.err, time.Time{}
		m.dialing = nil
	case <-ctx.Done():
		m.err = cmp.Or(m.err, ctx.Err())
	}
}

// takeLocks takes the missing locks, one after the other, so that two owners never wait for each
// other.
func (a *members) takeLocks(ctx context.Context) error {
	taken := false
	for _, m := range a.list {
		if a.permitted == nil || m.control == nil || !m.locked.IsZero() || !a.needsLock(m) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		err := m.control.Lock(ctx)
		cancel()
		switch {
		case err == nil:
			m.locked, m.read, taken = time.Now(), time.Time{}, true
		case errors.Is(err, database.ErrLocked):
			return fmt.Errorf("%s: %w", m, err)
		default:
			m.err = err
			a.drop(m)
		}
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

func (a *members) drop(m *member) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if m.control != nil {
		m.control.Close()
		m.control, m.locked, m.read = nil, time.Time{}, time.Time{}
	}
}

// close ends everything that runs in the background, and all sessions.
func (a *members) close() {
	defer a.disconnect()
	defer a.stopRebuilds()
	if a.stopPings != nil {
		a.stopPings()
		a.pings.Wait()
	}
}

func (a *members) disconnect() {
	for _, m := range a.list {
		a.drop(m)
		if d := m.dialing; d != nil {
			d.stop()
			<-d.done
			if d.control != nil {
				d.control.Close()
			}
			m.dialing = nil
		}
	}
}

// lockedSince returns the time at which the newest lock was taken, without those of ignored members. Those in
// pairs count only if there are no others, because a run takes them late.
func (a *members) lockedSince(ignored func(*member) bool) time.Time {
	var last, inPair time.Time
	for _, m := range a.list {
		newest := &last
		if paired(m.database, m.Site) {
			newest = &inPair
		}
		if m.locked.After(*newest) && !ignored(m) {
			*newest = m.locked
		}
	}
	return cmp.Or(last, inPair)
}

// keepAlive pings all sessions until ctx ends, because the servers end those that are idle for 10 s.
func (a *members) keepAlive(ctx context.Context) {
	for sleep(ctx, pingInterval) {
		a.each(ctx, func(m *member) {
			a.mu.Lock()
			control := m.control
			a.mu.Unlock()
			if control != nil {
				ctx, cancel := context.WithTimeout(ctx, connectTimeout)
				defer cancel()
				_ = control.Ping(ctx) // the next inspection reports a lost session
			}
		})
	}
}
