package databasetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
)

// database.Control documents the methods in this file.

func (s *Session) Inspect(ctx context.Context) (database.Condition, error) {
	return s.query(ctx, func(m *Server) database.Condition {
		c := database.Condition{
			Writable: !m.Fenced && (m.Source == "" || s.set.Engine.WritableReplicas), Open: m.Writable(), DiskFull: m.DiskFull, Obstacles: m.Obstacles, Follows: string(m.Source),
			State: s.set.replicaState(s.site),
		}
		if m.Source == "" {
			c.State = s.set.primaryState(s.site)
		}
		if s.set.Engine.PromotesLate {
			c.Name = string(s.site)
		}
		if s.set.Engine.PromotesLate && c.Stopped != "" { // PostgreSQL names its source only while it streams
			c.Follows = ""
		}
		return c
	})
}

func (s *Session) InspectRole(ctx context.Context) (database.Condition, error) { return s.Inspect(ctx) }

func (s *Set) replicaState(site policy.SiteID) database.State {
	m := s.Servers[site]
	at := s.position(m, m.Log[:max(0, len(m.Log)-m.errants)])
	state := database.State{Role: database.Replica, ReadOnly: true, Received: at, Applied: at, Stopped: s.ReplicationFault(site)}
	if !s.Engine.PromotesLate {
		state.Written = s.Position(site)
	}
	if m.Blocked {
		state.Applied = s.position(m, nil)
	}
	if m.relay != nil {
		state.Received, state.Stopped = s.position(m, m.relay), "duplicate entry"
	}
	return state
}

func (s *Set) primaryState(site policy.SiteID) database.State {
	m, replica := s.Servers[site], s.partner(site)
	state := database.State{Role: database.Primary, ReadOnly: m.Fenced, Written: s.Position(site), Required: m.Required}
	linked := replica != "" && s.Servers[replica].Source == site && s.ReplicationFault(replica) == ""
	if m.Third {
		linked, replica = true, "third"
	}
	switch written, counts := state.Written.(database.GTIDs); {
	case counts:
		state.Waiting = linked && m.Required > 0
		if m.DiskStuck && len(written) > 0 {
			written[0].Sequence++ // the position includes the transaction that it can't write
		}
	case linked:
		confirmed := database.WAL{Timeline: 1 + m.branch, LSN: uint64(m.confirmed) * recordSize}
		state.Standbys = []database.Standby{{Name: string(replica), Sync: m.Required > 0, Confirmed: confirmed}}
	}
	return state
}

func (s *Session) Pair(ctx context.Context) (database.PairState, error) {
	return s.query(ctx, func(m *Server) database.PairState {
		p := database.PairState{Waits: m.Required > 0, Waiting: min(1, m.waiting), Started: s.started(), Identity: fmt.Sprint(m.Foreign)}
		if !s.set.Engine.PromotesLate {
			p.Confirmed, p.Own = fmt.Sprint(m.confirmed), fmt.Sprint(m.Errant, m.own)
			p.Replicated = fmt.Sprint(len(m.Log) - m.own)
		} else {
			p.Boot, p.Resumed, p.Segment = fmt.Sprint(m.Boots), m.resumed, uint64(max(1, s.set.Segment))*recordSize
		}
		return p
	})
}

func (s *Session) Check(ctx context.Context) (database.PairState, database.Condition, error) {
	pair, err := s.Pair(ctx)
	if err != nil {
		return pair, database.Condition{}, err
	}
	c, err := s.InspectRole(ctx)
	return pair, c, err
}

func (s *Session) started() string {
	if s.set.Engine.PromotesLate {
		return ""
	}
	return fmt.Sprint(s.server.Boots, "/", s.server.reconnects)
}

func (s *Session) Fence(ctx context.Context) (int, error) {
	return 1, s.change(ctx, "fence", func(m *Server) error {
		if m.FenceError != nil {
			return m.FenceError
		}
		m.Unfenced, m.waiting = false, 0
		return s.setFence(true)
	})
}

func (s *Session) Open(ctx context.Context) error {
	return s.change(ctx, "open", func(*Server) error { return s.setFence(false) })
}

func (s *Session) setFence(fenced bool) error {
	m := s.server
	if m.Source != "" && !fenced {
		return errors.New("a replica must not accept writes")
	}
	m.Fenced = fenced
	if m.Source == "" {
		s.set.Commit(s.site, false)
	}
	return nil
}

func (s *Session) Adopt(ctx context.Context, swapped time.Time, reached string) error {
	return s.change(ctx, "adopt", func(m *Server) error {
		m.Adopted = reached
		if m.Started.Before(swapped) {
			return errors.New("it still has its former data")
		}
		s.set.MakePrimary(s.site)
		return nil
	})
}

func (s *Session) Follow(ctx context.Context, primary string) error {
	return s.change(ctx, "follow", func(m *Server) error {
		set, source := s.set, policy.SiteID(primary)
		if m.Source == "" && set.Engine.PromotesLate {
			return database.ErrRebuild
		}
		if former := set.Servers[m.Source]; former != nil && former.Checkpoints {
			former.Checkpoints = false
			set.Commit(m.Source, false)
		}
		if !set.Engine.PromotesLate && (m.Source != source || set.ReplicationFault(s.site) != "") {
			m.Fenced, m.Required, m.reconnects = true, 0, m.reconnects+1
		}
		m.Source, m.Unfenced, m.waiting = source, false, 0
		switch fault := set.ReplicationFault(s.site); {
		case !set.accepts(source, m.Log), fault == lacksLog && !set.Engine.PromotesLate:
			return database.ErrRebuild
		case fault != "":
			return errors.New(fault)
		}
		return nil
	})
}

func (s *Session) Repoint(ctx context.Context, primary string) error { return s.Follow(ctx, primary) }

func (s *Session) Relay(ctx context.Context) error {
	return s.change(ctx, "relay", func(*Server) error { return nil })
}

func (s *Session) Unblock(ctx context.Context) error {
	return s.change(ctx, "unblock", func(m *Server) error {
		m.Blocked = false
		return nil
	})
}

func (s *Session) Discard(ctx context.Context) error {
	return s.change(ctx, "discard", func(m *Server) error {
		m.relay, m.StallsUntil = nil, time.Now().Add(time.Minute)
		return nil
	})
}

func (s *Session) Promote(ctx context.Context) error { return s.promote(ctx, 0) }

func (s *Session) PromoteWaiting(ctx context.Context) error { return s.promote(ctx, 1) }

func (s *Session) promote(ctx context.Context, required int) error {
	return s.change(ctx, "promote", func(m *Server) error {
		if m.Source == "" || m.PromotionError != nil {
			return m.PromotionError
		}
		m.Required, m.InPair = required, m.InPair || required > 0
		if delay := s.client.Delay("pending"); s.set.Engine.PromotesLate && delay > 0 {
			m.promotesAt = time.Now().Add(delay)
		}
		if !m.promotesAt.IsZero() {
			return database.ErrPending
		}
		s.set.MakePrimary(s.site)
		return nil
	})
}

func (s *Session) Protect(ctx context.Context, replicas ...database.State) error {
	return s.change(ctx, "protect", func(m *Server) error {
		m.Required = min(1, len(replicas))
		return nil
	})
}

func (s *Session) WaitFor(ctx context.Context, _ database.State) error {
	return s.change(ctx, "protect", func(m *Server) error {
		m.Required, m.InPair = 1, true
		return nil
	})
}

func (s *Session) StopWaiting(ctx context.Context) error { return s.Protect(ctx) }

func (s *Session) PrepareReplica(ctx context.Context, _ string) (started string, err error) {
	err = s.change(ctx, "prepare", func(m *Server) error {
		m.reconnects++
		m.InPair, started = true, s.started()
		if s.set.Engine.PromotesLate {
			m.Required = 1
		} else {
			m.Fenced = true
		}
		return nil
	})
	return started, err
}

func (s *Session) NeedsRebuild(ctx context.Context, replica database.State) (bool, error) {
	return s.query(ctx, func(*Server) bool { return replica.Stopped == diverged || replica.Stopped == lacksLog })
}

func (s *Session) History(ctx context.Context) (database.Position, error) {
	return s.query(ctx, func(m *Server) database.Position { return m.Log })
}

func (s *Session) Errant(ctx context.Context, history database.Position) (found string, err error) {
	err = s.command(ctx, "", func() error {
		m := s.server
		if m.Unsearchable > 0 {
			m.Unsearchable--
			return errors.New("no response in time")
		}
		if m.Errant {
			found = "up to 7-3-1"
		}
		for _, number := range m.Log {
			w := s.set.Written[number]
			own := m.Source == "" || w.origin.server == s.set.origin(s.site).server
			if _, has := slices.BinarySearch(history.(Log), number); !has && own && w.Acknowledged {
				found = "up to N"
			}
		}
		return nil
	})
	return found, err
}

func (s *Session) Forgot(ctx context.Context, history database.Position) (bool, error) {
	return s.query(ctx, func(*Server) bool { return s.set.forgot(s.site, history.(Log)) })
}

func (s *Session) ErrantSince(ctx context.Context, position string) (string, error) {
	history, err := s.query(ctx, func(m *Server) Log {
		log := m.Log
		for len(log) > 0 && s.set.position(m, log).String() != position {
			log = log[:len(log)-1]
		}
		return log
	})
	found, failed := s.Errant(ctx, history)
	return found, cmp.Or(err, failed)
}

func (s *Session) Review(ctx context.Context) (database.Review, error) {
	return s.query(ctx, func(m *Server) database.Review { return m.Review })
}

func (s *Session) Events(ctx context.Context) (database.Events, error) {
	return s.query(ctx, func(m *Server) database.Events { return m.Events })
}

func (s *Session) AdoptEvent(ctx context.Context, name string, enabled bool) error {
	return s.change(ctx, "adopt", func(m *Server) error {
		e := &m.Events
		e.Replicated = slices.DeleteFunc(slices.Clone(e.Replicated), func(n string) bool { return n == name })
		if enabled {
			e.Enabled = append(e.Enabled, name)
		} else {
			e.Disabled = append(e.Disabled, name)
		}
		return nil
	})
}

func (s *Session) NoteEvents(ctx context.Context, states map[string]bool) error {
	return s.command(ctx, "", func() error { s.server.Events.Noted = states; return nil })
}
