package bgp

import (
	"net/netip"
	"slices"
	"time"
)

const defaultRestartLimit = 15 * time.Second

// restartsFor reports whether new settings of a peer need a new session.
func (p Peer) restartsFor(next Peer) bool {
	p.BFD = next.BFD
	return p != next
}

// awaitsOther reports whether a session must stay up, because the router of another session that has
// just started may not have the routes yet.
func (s *server) awaitsOther(address netip.Addr, now time.Time) bool {
	for other, p := range s.peers {
		is := s.sessions.get(other)
		settled := is.up && is.since.After(p.added) && now.Sub(is.since) >= settle
		if other != address && !settled && now.Sub(p.added) < s.restartLimit {
			return s.sessions.get(address).up
		}
	}
	return false
}

// Interrupts reports whether Reconfigure would end all working sessions of an address family at the
// same time.
func (s *Speaker) Interrupts(next Config) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	sameServer := s.cfg.ASN == next.ASN && s.cfg.Address == next.Address
	return slices.ContainsFunc([]bool{true, false}, func(is4 bool) bool {
		var up, kept, unchanged int
		for _, p := range s.cfg.Peers {
			if p.Address.Is4() != is4 || !s.sessions.get(p.Address).up {
				continue
			}
			up++
			if i := slices.IndexFunc(next.Peers, func(q Peer) bool { return q.Address == p.Address }); i >= 0 && sameServer {
				if kept++; !p.restartsFor(next.Peers[i]) {
					unchanged++
				}
			}
		}
		return up > 0 && kept < 2 && unchanged == 0
	})
}
