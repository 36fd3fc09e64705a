package database

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy/words"
)

// PairState is the state of a server as a member of a pair, in which each waits for the other.
type PairState struct {
	// Waits reports whether the server is configured to acknowledge a commit only after a replica has
	// it, without a time limit and with all settings that this needs.
	Waits bool
	// Waiting is the number of commits that wait now. It is often above 0 on a busy, healthy primary.
	// MariaDB counts a group of commits as one.
	Waiting int
	// Confirmed changes with each confirmation of a replica. It is "" if the engine lists Standbys.
	Confirmed string
	// Started changes whenever a replica may have deleted transactions that it had confirmed: with a
	// start of the server or of its replication. It is "" if the engine never deletes them.
	Started string
	// Boot changes with each start of a primary, and Resumed covers the log that it had then. Resumed can lie beyond that,
	// up to its last checkpoint. It is nil for MariaDB, whose primary writes almost nothing until its replica is connected.
	Boot    string
	Resumed Position
	// Segment is the size of a file of the log in bytes, if a replica fetches the whole file at each connection. It is 0 otherwise.
	Segment uint64
	// Identity stays the same for a primary, and differs for a new server at its address: it is the system identifier
	// of PostgreSQL. For MariaDB, it only tells whether the server has ever been in a pair.
	Identity string
	// Own changes with each transaction that the server writes itself. It is "" if the engine has no WritableReplicas.
	Own string
	// Replicated is the same for the transactions that it has from other servers.
	Replicated string
	// Collations has the versions of the default collations of PostgreSQL's databases.
	Collations Collations
	// Obstacles make an automatic failover unsafe or impossible. Each has its remedy.
	Obstacles []words.Obstacle
}

// Reaches describes the effect of a primary that went back, and is at written now, on a replica that has applied more.
// A replica that connects confirms all commits below its own position at once, and its file is overwritten with the
// log of that primary. Once that includes its last record, a promotion or a restart destroys its newest data.
func (p PairState) Reaches(written, applied Position) (connects, overwrites bool) {
	primary, _ := written.(WAL)
	replica, _ := applied.(WAL)
	if p.Segment == 0 {
		return false, false
	}
	return primary.LSN >= replica.LSN-replica.LSN%p.Segment, applied != nil && primary.LSN+checkpointSize >= replica.LSN
}

// Collations maps each version of a collation that a database has recorded to the version on the host of a server.
type Collations map[string]string

// Differ returns the obstacle of a replica that may sort text differently than its primary, or nil.
// The recorded versions can't tell that: they stay outdated on all members after an upgrade of all hosts.
func (c Collations) Differ(primary Collations) *words.Obstacle {
	for _, recorded := range slices.Sorted(maps.Keys(c)) {
		if other, shared := primary[recorded]; shared && other != c[recorded] {
			cause := fmt.Sprintf("its host has the version %q of a collation, and that of the primary %q, so that it could miss rows and accept duplicate keys", c[recorded], other)
			return new(words.NewObstacle(cause, "give both members the same release of the operating system, and restart their servers"))
		}
	}
	return nil
}

// pairController has the methods of a controller for a member of a pair.
type pairController interface {
	// pulse returns the pulse of a server whose role was the given one at the last check.
	pulse(ctx context.Context, role Role) (pulse, error)
	pair(ctx context.Context) (PairState, error)
	// reviewPair returns the obstacles that pair leaves out, because they are slow to find.
	reviewPair(ctx context.Context, replica bool) ([]words.Obstacle, error)
	waitFor(ctx context.Context, replica State) error
	prepareReplica(ctx context.Context, primary string) (started string, err error)
	stopWaiting(ctx context.Context) error
	endHolder(ctx context.Context) error
	flush(ctx context.Context) error
}

// Pair returns the state of a member of a pair, with only a part of its obstacles: see Check. It changes nothing and needs no lock.
func (c *Control) Pair(ctx context.Context) (PairState, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.pair(ctx)
}

// WaitFor makes a primary wait for this replica before it acknowledges a commit, also after a restart.
// It always writes the setting, and returns when that is in effect: a position that is read afterwards
// covers all commits that did not wait. It changes nothing if an obstacle would let commits pass.
func (c *Control) WaitFor(ctx context.Context, replica State) error {
	return c.change(func() error { return c.server.waitFor(ctx, replica) })
}

// PrepareReplica makes a replica confirm commits, reconnect quickly, and reject writes also after a restart.
// If it is promoted, however late, it waits for the other member. primary is the Name in the Condition of
// that member. The result is PairState.Started. The error may wrap ErrBacklog.
func (c *Control) PrepareReplica(ctx context.Context, primary string) (started string, err error) {
	err = c.change(func() (err error) {
		started, err = c.server.prepareReplica(ctx, primary)
		return err
	})
	return started, err
}

// StopWaiting lets a primary acknowledge commits alone, including those that wait now.
func (c *Control) StopWaiting(ctx context.Context) error {
	return c.change(func() error { return c.server.stopWaiting(ctx) })
}

// PromoteWaiting is Promote for a replica after PrepareReplica. Its commits then wait until StopWaiting.
func (c *Control) PromoteWaiting(ctx context.Context) error {
	return c.change(func() error { return c.server.promote(ctx, true) })
}

// EndHolder ends the other session that has the lock, if there is one, and returns when it has ended.
func (c *Control) EndHolder(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.endHolder(ctx)
}

// Flush returns when a primary has written its log to disk. It waits for no replica, needs no lock,
// and leaves the position of an idle server as it is.
func (c *Control) Flush(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.server.flush(ctx)
}

// refusal returns the error of a change that obstacles prevent, or err, or nil.
func refusal(obstacles []words.Obstacle, err error) error {
	if err != nil || len(obstacles) == 0 {
		return err
	}
	return &Error{StatementFailed, errors.New(strings.Join(words.Each(obstacles, words.Obstacle.String), "; "))}
}

// effectTimeout is the time in which a server usually carries out a signal.
const effectTimeout = 5 * time.Second

// await repeats a query until its column "done" is true. failure is the text of the error after the limit.
func await(ctx context.Context, s session, query string, limit time.Duration, failure string) error {
	for end := time.Now().Add(limit); ; {
		r, err := one(s.query(ctx, query))
		if err != nil || r["done"] == "t" || r["done"] == "1" {
			return err
		}
		if time.Now().After(end) {
			return &Error{StatementFailed, errors.New(failure)}
		}
		select {
		case <-ctx.Done():
			return &Error{StatementFailed, errors.New(failure)}
		case <-time.After(5 * time.Millisecond):
		}
	}
}
