package replicaset

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Session is the session of an administrator on one server. database.Control documents the methods, and
// package databasetest has them for servers in memory.
type Session interface {
	Address() string
	Ping(context.Context) error
	Close()

	Lock(context.Context) error
	Unlock(context.Context) error
	EndHolder(context.Context) error

	Inspect(context.Context) (database.Condition, error)
	InspectRole(context.Context) (database.Condition, error)
	Pair(context.Context) (database.PairState, error)
	Check(context.Context) (database.PairState, database.Condition, error)
	Flush(context.Context) error
	Review(context.Context) (database.Review, error)

	Fence(context.Context) (disconnected int, err error)
	Open(context.Context) error
	Promote(context.Context) error
	PromoteWaiting(context.Context) error
	Adopt(ctx context.Context, swapped time.Time, reached string) error

	Follow(ctx context.Context, primary string) error
	Repoint(ctx context.Context, primary string) error
	Relay(context.Context) error
	Unblock(context.Context) error
	Discard(context.Context) error

	Protect(ctx context.Context, replicas ...database.State) error
	WaitFor(ctx context.Context, replica database.State) error
	StopWaiting(context.Context) error
	PrepareReplica(ctx context.Context, primary string) (started string, err error)

	NeedsRebuild(ctx context.Context, replica database.State) (bool, error)
	History(context.Context) (database.Position, error)
	Errant(ctx context.Context, history database.Position) (string, error)
	Forgot(ctx context.Context, history database.Position) (bool, error)
	ErrantSince(ctx context.Context, position string) (string, error)

	Events(context.Context) (database.Events, error)
	AdoptEvent(ctx context.Context, name string, enabled bool) error
	NoteEvents(ctx context.Context, states map[string]bool) error
}

// Connector opens a session with the account admin. It ends after database.LockExpiry without a command.
type Connector func(context.Context, *database.Config, database.Member) (Session, error)

// Host has the functions with which a node reaches the members. The simulations have their own.
type Host struct {
	Connect Connector
	// Watch is Connect for a session that only observes or waits. It leaves the reserved connections of a full server to a fence.
	Watch Connector
	// Exec runs a rebuild program.
	Exec func(bounded.Program, context.Context) (output string, err error)
}

// RealHost returns the host that connects to real servers, and starts real programs.
func RealHost() Host {
	return Host{Connect: opens(database.Connect), Watch: opens(database.Watch), Exec: bounded.Program.Run}
}

func opens(open func(context.Context, database.Engine, database.Login) (*database.Control, error)) Connector {
	return func(ctx context.Context, db *database.Config, m database.Member) (Session, error) {
		control, err := open(ctx, db.Engine, m.Admin)
		if err != nil {
			return nil, err
		}
		return control, nil
	}
}

// pingInterval keeps a session and its lock from expiring.
const pingInterval = database.LockExpiry / 5

// KeptSession is a Session that keeps its lock while its user waits for something else.
type KeptSession struct {
	Session
	stop  context.CancelFunc
	pings supervise.WaitGroup
	ended chan struct{}
}

// Dial opens a session that lasts until Close. ctx limits only the connection.
func (open Connector) Dial(ctx context.Context, db *database.Config, m database.Member) (*KeptSession, error) {
	session, err := open(ctx, db, m)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	s := &KeptSession{Session: session, stop: stop, ended: make(chan struct{})}
	s.pings.Go(ctx, func() {
		defer close(s.ended)
		for supervise.Sleep(ctx, pingInterval) && s.ping(ctx) == nil {
		}
	})
	return s, nil
}

func (s *KeptSession) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, database.LockExpiry)
	defer cancel()
	return s.Ping(ctx)
}

// Ended returns a channel that is closed when a ping has failed, or after Close.
func (s *KeptSession) Ended() <-chan struct{} { return s.ended }

// Close ends the session, and releases its lock. It may be called again.
func (s *KeptSession) Close() {
	s.stop()
	s.Session.Close()
	s.pings.Wait()
}
