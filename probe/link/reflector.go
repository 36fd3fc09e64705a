package link

import (
	"net/netip"
	"time"
)

const (
	maxSessions   = 4096
	sessionSample = 8
	// sessionIdle is the time without a request after which a session is replaced first.
	sessionIdle = time.Minute
)

// reflector answers the requests of other nodes, each with a packet of the same size. Only the
// goroutine that reads its socket uses it.
type reflector struct {
	sessions map[reflectorKey]*reflectorSession
	leaving  [256]reflected // by the number of the packet
}

// reflectorKey identifies a session. It has no port, because a session uses several.
type reflectorKey struct {
	from netip.Addr
	id   uint16
}

type reflectorSession struct {
	reflection
	used time.Time
}

// reflected is a reply whose transmit time is expected.
type reflected struct {
	number  uint32
	session *reflectorSession
	count   uint32
}

// answer answers a request. It ignores packets from the port of a reflector, because two reflectors
// would answer each other forever.
func (r *reflector) answer(from *socket, p packet, now time.Time) {
	if len(p.data) < baseSize || p.from.Port() == from.port() {
		return
	}
	s := r.session(reflectorKey{p.from.Addr(), sessionID(p.data)}, now)
	count := s.count
	s.reflect(p.data, p.ttl, p.at, time.Now().UnixNano())
	// Without the follow-up, the sender marks its result as one with userspace timestamps.
	if number, err := from.send(p.data, p.from); err == nil && !p.userspace {
		r.leaving[number%uint32(len(r.leaving))] = reflected{number, s, count}
	}
}

// session returns the session of a request. A new session always gets a place: STAMP has no
// authentication, so forged requests could otherwise keep a restarted node from measuring.
func (r *reflector) session(key reflectorKey, now time.Time) *reflectorSession {
	s := r.sessions[key]
	if s == nil {
		if len(r.sessions) >= maxSessions {
			delete(r.sessions, r.leastUsed(now))
		}
		s = &reflectorSession{}
		r.sessions[key] = s
	}
	s.used = now
	return s
}

// leastUsed returns an idle session, or else the session with the fewest requests, of a random sample.
func (r *reflector) leastUsed(now time.Time) (least reflectorKey) {
	sampled := 0
	for key, s := range r.sessions {
		if now.Sub(s.used) > sessionIdle {
			return key
		}
		if sampled == 0 || s.count < r.sessions[least].count {
			least = key
		}
		if sampled++; sampled == sessionSample {
			break
		}
	}
	return least
}

// left records the transmit time of a reply, for the next reply of its session.
func (r *reflector) left(number uint32, at int64) {
	if l := r.leaving[number%uint32(len(r.leaving))]; l.session != nil && l.number == number {
		l.session.followed, l.session.sent = l.count, at
	}
}
