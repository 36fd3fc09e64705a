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
	"github.com/scloudstack/pharos/policy"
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

// member is one database server in a run or a check.
type member struct {
	database *Database
	Member
	control *database.Control // nil while there is no session
	dialing *dialing          // nil unless the next session is being opened
	locked  time.Time         // when this session took the lock; zero if it has not
	state   database.Condition
	err     error // of the last inspection; nil if state is known
	rejoin  rejoin
}

// dialing is an attempt to open a session.
type dialing struct {
	stop    context.CancelFunc
	done    chan struct{} // closed when the fields below are set
	control *database.Control
	err     error
}

func (m *member) String() string { return fmt.Sprintf("%s at %s", m.database.Name, m.Site) }

// problem describes the error of a member.
func (m *member) problem() string {
	var known *database.Error
	if errors.As(m.err, &known) && known.Fault == database.Unreachable {
		return m.String() + " is unreachable"
	}
	return fmt.Sprintf("%s: %v", m, m.err)
}

// members are the servers of all databases of a plan, in the order in which their locks are taken.
// They are used by one goroutine, besides that of keepAlive.
type members struct {
	list []*member
	lock bool // take the locks: required for changes
	// permitted returns an error if another owner may have had the locks that were just taken.
	permitted func(context.Context) error

	mu sync.Mutex // guards the field control of all members
}

func newMembers(databases []Database, lock bool) *members {
	all := &members{lock: lock}
	for i := range databases {
		for _, m := range databases[i].Members {
			all.list = append(all.list, &member{database: &databases[i], Member: m})
		}
	}
	return all
}

// of returns the members of one database at a site (there), and all others.
func (a *members) of(db *Database, site policy.SiteID) (there *member, others []*member) {
	for _, m := range a.list {
		switch {
		case m.database.Name != db.Name:
		case m.Site == site:
			there = m
		default:
			others = append(others, m)
		}
	}
	return there, others
}

// outside returns the members of all databases that are not at a site.
func (a *members) outside(site policy.SiteID) []*member {
	var list []*member
	for _, m := range a.list {
		if m.Site != site {
			list = append(list, m)
		}
	}
	return list
}

// former returns the primary of a database that was replaced, and has been fenced since then. It returns nil if that is a
// replica by now, or unreachable.
func (a *members) former(db string, all records) *member {
	i := slices.IndexFunc(a.list, func(m *member) bool {
		return m.database.Name == db && m.err == nil && m.state.Role == database.Primary && slices.Contains(all.primaries[db].Replaced, m.Site)
	})
	if i < 0 {
		return nil
	}
	return a.list[i]
}

// openedElsewhere returns the reason why a former primary must stay fenced, or "": another one accepts writes.
func (a *members) openedElsewhere(former *member) string {
	for _, m := range a.list {
		if m != former && m.database.Name == former.database.Name && m.err == nil && m.state.Role == database.Primary && m.state.Writable {
			return fmt.Sprintf("%s must not accept writes, because %s does: stop that server", former, m)
		}
	}
	return ""
}

// inspect reads the state of all members at the same time. It connects to those without a session,
// and takes their locks. Unreachable members have an error; the error of inspect means that another
// owner has a lock.
func (a *members) inspect(ctx context.Context) error {
	a.each(func(m *member) {
		if m.control == nil && !m.rebuilding() {
			a.connect(ctx, m)
		}
	})
	if err := a.takeLocks(ctx); err != nil {
		a.disconnect()
		return err
	}
	a.each(func(m *member) {
		if m.control == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		if m.state, m.err = m.control.Inspect(ctx); m.err != nil {
			a.drop(m)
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
		go func() {
			defer close(d.done)
			defer stop()
			d.control, d.err = database.Connect(limited, m.database.Engine, m.AdminDSNFile)
		}()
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
		if !a.lock || m.control == nil || !m.locked.IsZero() {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		err := m.control.Lock(ctx)
		cancel()
		switch {
		case err == nil:
			m.locked, taken = time.Now(), true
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

func (a *members) each(do func(*member)) {
	var all sync.WaitGroup
	for _, m := range a.list {
		all.Go(func() { do(m) })
	}
	all.Wait()
}

func (a *members) drop(m *member) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if m.control != nil {
		m.control.Close()
		m.control, m.locked = nil, time.Time{}
	}
}

// close ends everything that runs in the background, and all sessions.
func (a *members) close() {
	a.stopRebuilds()
	a.disconnect()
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

// lockedSince returns the time at which the newest lock was taken.
func (a *members) lockedSince() time.Time {
	var last time.Time
	for _, m := range a.list {
		if m.locked.After(last) {
			last = m.locked
		}
	}
	return last
}

// keepAlive pings all sessions until ctx ends, because the servers end those that are idle for 10 s.
func (a *members) keepAlive(ctx context.Context) {
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		a.each(func(m *member) {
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
