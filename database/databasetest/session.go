package databasetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/database/replicaset"
	"github.com/scloudstack/pharos/policy"
)

// ErrUnreachable is the error of a server that does not answer.
var ErrUnreachable error = &database.Error{Fault: database.Unreachable, Err: errors.New("no response in time")}

// errStopped is the error of a host that answers while its server is stopped.
var errStopped error = &database.Error{Fault: database.Unreachable, Err: syscall.ECONNREFUSED}

// retransmission is the time between two attempts to reach a server.
const retransmission = 250 * time.Millisecond

// Client is one life of a node that has sessions. All functions must be set.
type Client struct {
	Set  *Set
	Name string
	// Do calls f with the mutex of the simulation. call names a change, such as "fence"; it is "" for a query.
	// The other functions are only called from f.
	Do func(call string, f func() error) error
	// Pause lets time pass without that mutex, and reports whether ctx has not ended.
	Pause func(context.Context, time.Duration) bool
	// Reaches reports whether the network to a site works.
	Reaches func(policy.SiteID) bool
	// Delay returns the time that a call takes. For the call "pending", it is the time until a promotion takes effect.
	Delay func(call string) time.Duration
	// Alive reports whether the process runs.
	Alive func() bool
	// Refusal is the error of new sessions of this client alone, or nil.
	Refusal error

	stalls int
}

// Stall makes TCP deliver nothing more in the sessions that are open now.
func (c *Client) Stall() { c.stalls++ }

// Connect is replicaset.Host.Connect.
func (c *Client) Connect(ctx context.Context, _ *database.Config, m database.Member) (replicaset.Session, error) {
	s := &Session{client: c, set: c.Set, site: m.Site, server: c.Set.Servers[m.Site]}
	err := c.Do("", func() error {
		s.stalls = c.stalls
		if !s.arrives(ctx) {
			return ErrUnreachable
		}
		if !s.server.Up() {
			return errStopped
		}
		s.boots, s.last = s.server.Boots, time.Now()
		return cmp.Or(s.server.Refusal, c.Refusal)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Session implements replicaset.Session.
type Session struct {
	client *Client
	set    *Set
	site   policy.SiteID
	server *Server

	boots, stalls int       // of the server and the client, at the start of the session
	last          time.Time // end of the last command
	busy          int       // commands in progress
	locked        bool
	closed        bool
	broken        bool // the client has given it up, but the server has not noticed that
}

func (s *Session) reachable() bool {
	return s.client.Reaches(s.site) && !s.server.Frozen && !s.server.Hidden && s.stalls == s.client.stalls
}

// arrives waits until a request reaches the server, and reports whether it does.
func (s *Session) arrives(ctx context.Context) bool {
	for end := time.Now().Add(database.LockExpiry); !s.broken && !s.reachable(); {
		s.broken = !s.client.Pause(ctx, retransmission) || past(end)
	}
	return !s.broken
}

// alive reports whether the server has the session.
func (s *Session) alive() bool {
	expired := s.busy == 0 && time.Since(s.last) >= database.LockExpiry && !s.set.IgnoresLocks
	return !s.closed && !expired && s.boots == s.server.Boots && s.client.Alive()
}

// command runs f in the server, after the delay that a fault gives this call.
func (s *Session) command(ctx context.Context, call string, f func() error) error {
	return s.client.Do(call, func() error {
		if !s.arrives(ctx) {
			return ErrUnreachable
		}
		if delay := s.client.Delay(call); delay > 0 && s.alive() {
			s.busy++
			s.closed = !s.client.Pause(ctx, delay) || !s.reachable() || s.closed
			s.busy, s.last = s.busy-1, time.Now()
		}
		if !s.alive() {
			s.closed = true
			return ErrUnreachable
		}
		s.last = time.Now()
		return f()
	})
}

// query is a command that changes nothing.
func (s *Session) query[T any](ctx context.Context, read func(*Server) T) (result T, err error) {
	err = s.command(ctx, "", func() error { result = read(s.server); return nil })
	return result, err
}

// change is a command that needs the lock.
func (s *Session) change(ctx context.Context, call string, f func(*Server) error) error {
	return s.command(ctx, call, func() error {
		if !s.locked {
			return database.ErrNotLocked
		}
		err := f(s.server)
		s.set.Logf("%s: %s %s: %v", s.client.Name, call, s.site, err)
		return err
	})
}

// Address returns the name of the site.
func (s *Session) Address() string { return string(s.site) }

func (s *Session) Ping(ctx context.Context) error {
	return s.command(ctx, "", func() error { return nil })
}

// Close ends the session at once only if the server can be told.
func (s *Session) Close() {
	_ = s.client.Do("", func() error {
		s.closed = s.closed || s.client.Reaches(s.site)
		return nil
	})
}

func (s *Session) Lock(ctx context.Context) error {
	return s.command(ctx, "lock", func() error {
		if holder := s.server.lock; holder != nil && holder != s && holder.alive() && !s.set.IgnoresLocks {
			return fmt.Errorf("%w: %s", database.ErrLocked, holder.client.Name)
		}
		s.server.lock, s.locked = s, true
		return nil
	})
}

func (s *Session) Unlock(ctx context.Context) error {
	return s.command(ctx, "", func() error {
		s.locked = false
		if s.server.lock == s {
			s.server.lock = nil
		}
		return nil
	})
}

func (s *Session) EndHolder(ctx context.Context) error {
	return s.command(ctx, "", func() error {
		if holder := s.server.lock; holder != nil && holder != s {
			holder.closed = true
		}
		return nil
	})
}

func (s *Session) Flush(ctx context.Context) error {
	return s.command(ctx, "", func() error {
		for s.server.DiskStuck && !s.server.DiskFull {
			if !s.client.Pause(ctx, retransmission) {
				return ErrUnreachable
			}
		}
		return nil
	})
}
