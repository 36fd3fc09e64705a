package database

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/safeguard/supervise"
)

// Members has a connection to each server of a database. Its methods must not be called concurrently.
type Members struct {
	all  []*member
	stop context.CancelFunc
	ctx  context.Context // of all queries, which can outlast a call of Observe
}

// member is a server with its last observation.
type member struct {
	server  *Server
	pending chan observation // gets the result of the running query; nil if there is none
	last    observation
}

// observation is the result of a query.
type observation struct {
	Observed
	slow bool // the error came late, as it does from a lost site
}

// NewMembers returns the servers of these logins. They are usable until ctx ends.
func NewMembers(ctx context.Context, engine Engine, logins []Login) *Members {
	m := &Members{}
	m.ctx, m.stop = context.WithCancel(ctx)
	for _, login := range logins {
		m.all = append(m.all, &member{server: NewServer(engine, login)})
	}
	return m
}

// Observe asks all members whether they accept writes. It waits only
// once for a member at a lost site, and then asks that member in the background until it answers.
func (m *Members) Observe() []Observed {
	for _, s := range m.all {
		if len(s.pending) > 0 {
			s.wait()
		}
		if s.pending == nil {
			result := make(chan observation, 1)
			s.pending = result
			var seen observation
			supervise.Go(m.ctx, func() error { seen = s.server.observe(m.ctx); return nil }, func(panicked error) {
				if panicked != nil {
					seen.Err = panicked
				}
				result <- seen
			})
		}
	}
	var all []Observed
	for _, s := range m.all {
		if !s.last.slow {
			s.wait()
		}
		all = append(all, s.last.Observed)
	}
	return all
}

// Observe asks the servers of these logins once, like Members.Observe.
func Observe(ctx context.Context, engine Engine, logins []Login) []Observed {
	members := NewMembers(ctx, engine, logins)
	defer members.Close()
	return members.Observe()
}

func (s *member) wait() { s.last, s.pending = <-s.pending, nil }

// Close closes all connections.
func (m *Members) Close() {
	m.stop()
	for _, s := range m.all {
		if s.pending != nil {
			s.wait()
		}
		s.server.Close()
	}
}

// observe connects if there is no connection, and closes it after a failure.
func (s *Server) observe(ctx context.Context) observation {
	timeout := 2 * time.Second
	if s.session == nil {
		timeout = 5 * time.Second
	}
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var o observation
	var err error
	if s.session == nil {
		err = s.connect(ctx)
	}
	if err == nil {
		o.Observed, err = s.engine.protocol.observe(ctx, s.session)
	}
	if err != nil {
		s.Close()
		o = observation{Observed{Err: withoutTimeout(ctx, err)}, time.Since(start) > time.Second}
	}
	o.Name, o.Login = s.login.String(), s.login
	return o
}
