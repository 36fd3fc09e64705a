package bgp

import (
	"log/slog"
	"net/netip"
	"sync"
	"time"
)

// sessions holds the history of the session with each peer.
type sessions struct {
	log  *slog.Logger
	wake func() // called after the start and the end of a session
	mu   sync.Mutex
	all  map[netip.Addr]*session
}

type session struct {
	up    bool
	since time.Time // of the last change of up
	fault fault     // the last fault

	// A series of ends lasts until the session stays up for sessionAlarmAfter.
	ends              int
	firstEnd, lastEnd time.Time
}

// flapEnds is the number of ends in a series that is more than a restart and a reload.
const flapEnds = 3

// countEnd records the end of the session, which is still up.
func (s *session) countEnd(at time.Time) {
	if s.ends == 0 || s.stable(at) {
		s.ends, s.firstEnd = 0, at
	}
	s.ends++
	s.lastEnd = at
}

func (s *session) stable(now time.Time) bool { return s.up && now.Sub(s.since) >= sessionAlarmAfter }

// flappingSince returns the first end of a session that has kept ending for sessionAlarmAfter; zero
// if it has not, or is stable again.
func (s *session) flappingSince(now time.Time) time.Time {
	lasts := s.ends >= flapEnds && s.lastEnd.Sub(s.firstEnd) >= sessionAlarmAfter
	if !lasts || s.stable(now) {
		return time.Time{}
	}
	return s.firstEnd
}

// fault is the reason why a session ended or could not start.
type fault struct {
	text string
	// vague is true if the router closed the connection without a reason. Many routers do so for a
	// while after they named a reason.
	vague bool
}

func (s *sessions) add(peer netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all[peer] = &session{since: time.Now()}
}

func (s *sessions) remove(peer netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, peer)
}

// get returns a copy of a session's history; empty if the peer was removed.
func (s *sessions) get(peer netip.Addr) session {
	s.mu.Lock()
	defer s.mu.Unlock()
	if is := s.all[peer]; is != nil {
		return *is
	}
	return session{}
}

// changed records that a session started or ended. Without a reason the last fault is the reason.
func (s *sessions) changed(peer netip.Addr, up bool, reason string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	is := s.all[peer]
	if is == nil || is.up == up {
		return
	}
	if !up {
		is.countEnd(at)
	}
	is.up, is.since = up, at
	s.wake()
	if reason != "" {
		is.fault = fault{text: reason}
	}
	if up {
		s.log.Info("BGP session established", "peer", peer)
	} else {
		s.log.Warn("BGP session down", "peer", peer, "error", is.fault.text)
	}
}

// failed records a fault.
func (s *sessions) failed(peer netip.Addr, f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	is := s.all[peer]
	if is == nil {
		return
	}
	if lessPrecise := f.vague && is.fault.text != ""; lessPrecise || f == is.fault {
		return
	}
	is.fault = f
	if !is.up {
		s.log.Warn("no BGP session", "peer", peer, "error", f.text)
	}
}
