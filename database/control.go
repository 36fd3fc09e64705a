package database

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// LockExpiry is the time without a command after which a server ends the session of a Control, and
// releases its lock. The late command of an owner that froze then has no effect.
const LockExpiry = 10 * time.Second

// connectTimeout is the time in which a replica usually connects to its primary.
const connectTimeout = 2 * time.Second

// Errors that callers of a Control distinguish.
var (
	// ErrLocked is the error of Lock while another session has the lock.
	ErrLocked = errors.New("the server is locked by another session")
	// ErrNotLocked is the error of a change without the lock.
	ErrNotLocked = errors.New("the lock of the server was not taken")
	// ErrRebuild is the error of Follow for a server that SQL can't turn into a replica.
	ErrRebuild = errors.New("the server needs a rebuild")
	// ErrUnreadableLog is an error of Follow. It is final only if a second attempt has it too.
	ErrUnreadableLog = errors.New("it can't replay the log that it has received")
	// ErrBacklog is the error of PrepareReplica for a replica whose replication must restart, while that would undo work.
	ErrBacklog = errors.New("the replica is still applying the transactions that it has received")
	// ErrPending is the error of a promotion that may still happen at any time. No other server must be
	// opened then.
	ErrPending = errors.New("the promotion is still pending")
)

// Condition is the state of a server for a change of its role.
type Condition struct {
	State
	Writable bool   // applications can write
	Open     bool   // all applications can connect and write
	DiskFull bool   // commits wait for space, although Flush succeeds
	Clients  int    // sessions of applications
	Follows  string // host:port of the primary that a replica is connected to; "" if there is none
	// Unanswered reports that a replica has got no log from that primary yet, which may still reject it. That is no
	// fault: a primary of MariaDB first reads its log up to the position of the replica.
	Unanswered bool
	// Delay is the setting that makes a replica apply changes late; nil if there is none.
	Delay *words.Obstacle

	// Obstacles would prevent a fence, a promotion or the return to replication. They are vital
	// if this server can't be promoted and opened.
	Obstacles []words.Obstacle
}

// Control is a session with the rights of an administrator on a server. It can change the role of the
// server only while it holds the server's lock, which ends with the session.
//
// The changes are idempotent, and can be repeated after a failure halfway. Success proves nothing: call
// Inspect to check the result. All errors of the server are of type *Error. After a timeout, the
// session is closed.
type Control struct {
	server controller

	mu     sync.Mutex // held during a command
	locked bool
	last   lastCheck
}

// controller controls the server of an engine. The methods have the meaning of those of Control. Its
// queries return errors of type *Error, and close may be called during a query.
type controller interface {
	session
	pairController
	address() string // host:port
	// lock returns a description of the session that has the lock, or "" if this session has it now.
	lock(ctx context.Context) (holder string, err error)
	unlock(ctx context.Context) error
	inspect(ctx context.Context) (Condition, error)
	inspectRole(ctx context.Context) (Condition, error)
	fence(ctx context.Context) (disconnected int, err error)
	open(ctx context.Context) error
	started(ctx context.Context) (time.Time, error)
	parse(position string) (Position, error)
	// branch makes a restored primary reject the members whose log continues the data from before the restore.
	branch(ctx context.Context, reached string) error
	follow(ctx context.Context, primary string) error
	relay(ctx context.Context) error
	unblock(ctx context.Context) error
	discard(ctx context.Context) error
	repoint(ctx context.Context, primary string) error
	promote(ctx context.Context, waits bool) error
	protect(ctx context.Context, replicas []State) error
	needsRebuild(ctx context.Context, replica State) (bool, error)
	history(ctx context.Context) (Position, error)
	errant(ctx context.Context, history Position) (string, error)
	forgot(ctx context.Context, history Position) (bool, error)
	review(ctx context.Context) (Review, error)
	events(ctx context.Context) (Events, error)
	adoptEvent(ctx context.Context, name string, enabled bool) error
	noteEvents(ctx context.Context, states map[string]bool) error
}

// Connect opens a session with the account of an administrator. After LockExpiry without a command,
// the server closes it: call Ping every few seconds. On a full server, it takes a reserved connection: see Watch.
func Connect(ctx context.Context, engine Engine, admin Login) (*Control, error) {
	for end := time.Now().Add(reserveWait); ; {
		c, err := connect(ctx, engine, admin)
		if !reserveTaken(err) || time.Now().After(end) || !supervise.Sleep(ctx, 5*time.Millisecond) {
			return c, err
		}
	}
}

func connect(ctx context.Context, engine Engine, admin Login) (*Control, error) {
	dsn, err := engine.DSN(admin)
	if err != nil {
		return nil, err
	}
	server, err := engine.protocol.control(ctx, dsn)
	if err != nil {
		return nil, connectError(ctx, err)
	}
	return &Control{server: server}, nil
}

// Address returns the host and port at which the other members reach this server.
func (c *Control) Address() string { return c.server.address() }

// Lock takes the lock of the server. Its databases share it, because replication covers all of them.
func (c *Control) Lock(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	holder, err := c.server.lock(ctx)
	if err == nil && holder != "" {
		err = fmt.Errorf("%w: %s", ErrLocked, holder)
	}
	c.locked = err == nil
	return err
}

// Unlock releases the lock, if this session has it. After an error, close the Control.
func (c *Control) Unlock(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.locked = false
	return c.server.unlock(ctx)
}

// Ping keeps the session and its lock. After an error, the lock may be lost: close the Control and
// connect again. During another command it does nothing, because the session is then not idle.
func (c *Control) Ping(ctx context.Context) error {
	if !c.mu.TryLock() {
		return nil
	}
	defer c.mu.Unlock()
	_, err := c.server.query(ctx, "SELECT 1")
	return err
}

// Close ends the session and releases its lock. It may be called during another command, which then fails.
func (c *Control) Close() { c.server.close() }

// Inspect returns the condition of the server. It changes nothing and needs no lock.
func (c *Control) Inspect(ctx context.Context) (Condition, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.inspect(ctx)
}

// InspectRole is Inspect without the search for obstacles, which is too slow while writes are blocked.
func (c *Control) InspectRole(ctx context.Context) (Condition, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.inspectRole(ctx)
}

// Fence blocks all writes of applications and disconnects them. It returns the number of ended sessions.
// In a pair, no commit that waits for the replica gets a success. After an error, it has blocked the writes that it can.
func (c *Control) Fence(ctx context.Context) (disconnected int, err error) {
	err = c.change(func() (err error) {
		disconnected, err = c.server.fence(ctx)
		return err
	})
	return disconnected, err
}

// Open accepts the writes of applications again, on a primary.
func (c *Control) Open(ctx context.Context) error {
	return c.change(func() error { return c.server.open(ctx) })
}

// Follow makes a replica replicate from the server at host:port.
func (c *Control) Follow(ctx context.Context, primary string) error {
	return c.change(func() error { return c.server.follow(ctx, primary) })
}

// Relay makes a replica pass on all log that it has received to its own replicas.
func (c *Control) Relay(ctx context.Context) error {
	return c.change(func() error { return c.server.relay(ctx) })
}

// Discard stops a replica, and deletes the log that it has not applied. It fails if the engine applies on promotion.
func (c *Control) Discard(ctx context.Context) error {
	return c.change(func() error { return c.server.discard(ctx) })
}

// Repoint is Follow, but may return as soon as the replica has left its former primary.
func (c *Control) Repoint(ctx context.Context, primary string) error {
	return c.change(func() error { return c.server.repoint(ctx, primary) })
}

// Promote makes a replica the primary. If the former primary was fenced, so is the new primary, until Open.
// It ends the sessions of applications, so that no pool keeps one that it took for read-only.
// After ErrPending, repeat it until Inspect finds a primary.
func (c *Control) Promote(ctx context.Context) error {
	return c.change(func() error { return c.server.promote(ctx, false) })
}

// Protect makes a primary wait for one of these replicas before it confirms a commit. Without replicas,
// it stops waiting.
func (c *Control) Protect(ctx context.Context, replicas ...State) error {
	return c.change(func() error { return c.server.protect(ctx, replicas) })
}

// NeedsRebuild reports whether a stopped replica can't continue from this primary: it needs log that the primary has
// deleted, or it has transactions that the primary lacks.
func (c *Control) NeedsRebuild(ctx context.Context, replica State) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.needsRebuild(ctx, replica)
}

// History returns the transactions that a primary has from other servers, for their method Errant.
func (c *Control) History(ctx context.Context) (Position, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.history(ctx)
}

// Errant describes the transactions of applications that this server has, and that are missing in the
// History of the primary. It returns "" if there are none. Checkpoints, vacuum and fences do not count.
func (c *Control) Errant(ctx context.Context, history Position) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.errant(ctx, history)
}

// Forgot reports whether a former primary lacks transactions that it had written, and that are in the History of its
// successor. It would then follow without them. That is always false for an engine whose former primaries need a rebuild.
func (c *Control) Forgot(ctx context.Context, history Position) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.forgot(ctx, history)
}

func (c *Control) change(f func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.locked {
		return ErrNotLocked
	}
	return f()
}

// denied reports whether a statement has failed for lack of a privilege.
func denied(err error) bool {
	known, is := errors.AsType[*Error](err)
	return is && known.Fault == PrivilegeMissing
}

// classified is a session whose errors are of type *Error.
type classified struct{ session }

func (s classified) query(ctx context.Context, text string) ([]row, error) {
	rows, err := s.session.query(ctx, text)
	if err != nil {
		err = &Error{s.fault(err), withoutTimeout(ctx, err)}
	}
	return rows, err
}
