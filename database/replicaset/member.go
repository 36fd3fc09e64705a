package replicaset

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	// RequestTimeout limits a connection to a member, and a query that reads its state.
	RequestTimeout = 2 * time.Second
	// retryTimeout is the time that Connect waits for a member that was unreachable. The attempt continues in
	// the background, so that a lost site does not delay each step of a failover.
	retryTimeout = 200 * time.Millisecond
)

// Member is a server with its session and its last known state. One goroutine at a time may use it.
type Member struct {
	Database *database.Config
	database.Member
	Session Session   // nil while there is none
	Locked  time.Time // when this session took the lock; zero if it has not
	State   database.Condition
	Read    time.Time // when this session returned State; zero if it has not
	Err     error     // of the last request; nil if State is known

	host    Host
	dialing *dialing // nil unless the next session is being opened
}

// dialing is an attempt to open a session.
type dialing struct {
	stop    context.CancelFunc
	done    chan struct{} // closed when the fields below are set
	session Session
	err     error
}

// Member returns a member without a session. The caller must close it.
func (h Host) Member(db *database.Config, m database.Member) *Member {
	return &Member{Database: db, Member: m, host: h}
}

// Connect opens a session unless there is one, or sets Err. It waits only a short time if the last attempt has failed.
func (m *Member) Connect(ctx context.Context) {
	if m.Session != nil {
		return
	}
	if m.dialing == nil {
		m.dialing = m.dial(ctx)
	}
	if m.Err != nil {
		limited, cancel := context.WithTimeout(ctx, retryTimeout)
		defer cancel()
		ctx = limited
	}
	select {
	case <-m.dialing.done:
		m.Session, m.Err, m.dialing = m.dialing.session, m.dialing.err, nil
	case <-ctx.Done():
		m.Err = cmp.Or(m.Err, ctx.Err())
	}
}

func (m *Member) dial(ctx context.Context) *dialing {
	limited, stop := context.WithTimeout(context.WithoutCancel(ctx), RequestTimeout)
	d := &dialing{stop: stop, done: make(chan struct{})}
	supervise.Go(ctx, func() error {
		session, err := m.host.Connect.Dial(limited, m.Database, m.Member)
		if err == nil {
			d.session = session
		}
		return err
	}, func(err error) {
		d.err = err
		stop()
		close(d.done)
	})
	return d
}

// Lock takes the lock in the session of the member. After any error but database.ErrLocked, the session has ended.
func (m *Member) Lock(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	err := m.Session.Lock(ctx)
	if err == nil {
		m.Locked, m.Read = time.Now(), time.Time{}
	} else if !errors.Is(err, database.ErrLocked) {
		m.Err = err
		m.Disconnect()
	}
	return err
}

// Inspect sets State with Session.Inspect or Session.InspectRole, or else Err. It does nothing without a session.
func (m *Member) Inspect(ctx context.Context, read func(Session, context.Context) (database.Condition, error)) {
	if m.Session == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	m.State, m.Err = read(m.Session, ctx)
	if m.Err != nil {
		m.Disconnect()
	} else {
		m.Read = time.Now()
	}
}

// Disconnect ends the session, and with it the lock.
func (m *Member) Disconnect() {
	if m.Session != nil {
		m.Session.Close()
		m.Session, m.Locked, m.Read = nil, time.Time{}, time.Time{}
	}
}

// Close is Disconnect, and also ends an attempt to connect. The member can be used again.
func (m *Member) Close() {
	if d := m.dialing; d != nil {
		d.stop()
		<-d.done
		m.Session, m.dialing = d.session, nil
	}
	m.Disconnect()
}

// Is reports whether the member is reachable and has a role.
func (m *Member) Is(role database.Role) bool { return m.Err == nil && m.State.Role == role }

// Open reports whether the member is known to accept the writes of all applications.
func (m *Member) Open() bool { return m.Err == nil && m.State.Open }

// Follows reports whether the member is a working replica of a reachable primary.
func (m *Member) Follows(primary *Member) bool {
	works := m.Is(database.Replica) && m.State.Stopped == ""
	return works && primary.Err == nil && m.State.Follows == primary.Session.Address()
}

// Refuses reports whether the member answers with an error, so that it may serve applications.
func (m *Member) Refuses() bool { return database.FaultOf(m.Err).Runs() }

// Down reports whether the server does not answer, or is starting or stopping.
func (m *Member) Down() bool { return database.FaultOf(m.Err).Down() }

// inspectOnce returns the members at the sites that match, after an inspection. The caller must call done.
func (h Host) inspectOnce(ctx context.Context, db *database.Config, matches func(policy.SiteID) bool) (members []*Member, done func()) {
	var all supervise.WaitGroup
	for _, configured := range db.Members {
		if m := h.Member(db, configured); matches(m.Site) {
			members = append(members, m)
			all.Go(ctx, func() {
				m.Connect(ctx)
				m.Inspect(ctx, Session.InspectRole)
			})
		}
	}
	all.Wait()
	return members, func() {
		for _, m := range members {
			m.Close()
		}
	}
}

// Condition returns the state of the member at a site, which has no role if the member can't be read.
func (h Host) Condition(ctx context.Context, db *database.Config, site policy.SiteID) database.Condition {
	members, done := h.inspectOnce(ctx, db, func(s policy.SiteID) bool { return s == site })
	defer done()
	if len(members) == 0 || members[0].Err != nil {
		return database.Condition{}
	}
	return members[0].State
}
