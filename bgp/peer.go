package bgp

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"
)

// peer is a router that the server connects to.
type peer struct {
	Peer
	from  netip.Addr // this node's address in the session; invalid without a route to the router
	bfd   *detector  // nil without BFD
	ended time.Time  // start of the last BGP session that BFD ended
	added time.Time  // with its present settings
}

// configure adds, changes and removes peers. A changed setting restarts the session, because most
// are negotiated at its start. Only BFD changes while the session stays up. Sessions that are up
// restart one at a time, so that a route stays: while s.postponed is set, configure must be repeated.
func (s *server) configure(peers []Peer) error {
	var errs []error
	s.postponed = false
	for address := range s.peers {
		if !slices.ContainsFunc(peers, func(p Peer) bool { return p.Address == address }) {
			errs = append(errs, s.removePeer(address))
			s.sessions.remove(address)
		}
	}
	var down, up []Peer
	for _, p := range peers {
		if s.sessions.get(p.Address).up {
			up = append(up, p)
		} else {
			down = append(down, p)
		}
	}
	for _, p := range append(down, up...) { // those that are down may carry the route next
		if is := s.peers[p.Address]; is != nil && is.restartsFor(p) && s.awaitsOther(p.Address, time.Now()) {
			s.postponed = true
		} else if err := s.configurePeer(p); err != nil {
			errs = append(errs, fmt.Errorf("BGP peer %s: %w", p.Address, err))
		}
	}
	return errors.Join(errs...)
}

func (s *server) configurePeer(p Peer) error {
	is := s.peers[p.Address]
	if is == nil {
		s.sessions.add(p.Address)
	} else {
		is.BFD = p.BFD
	}
	var from netip.Addr
	if is != nil && is.Peer == p && is.from.IsValid() && s.sessions.get(p.Address).up {
		from = is.from // a change of the host's routes must not end a session that works
	} else if from = p.Source; !from.IsValid() {
		from = facing(p.Address, s.address)
	}
	if is != nil && (is.Peer != p || is.from != from) {
		if err := s.removePeer(p.Address); err != nil {
			return err
		}
		is = nil
	}
	if is == nil {
		is = &peer{Peer: p, from: from, added: time.Now()}
		if err := s.addNeighbor(is); err != nil {
			return err
		}
		s.peers[p.Address] = is
	}
	switch {
	case p.BFD == 0 || !from.IsValid():
		is.stopBFD()
	case is.bfd == nil:
		is.bfd = startDetector(from, p, s.sessions)
	default:
		is.bfd.setInterval(p.BFD)
	}
	return nil
}

func (s *server) removePeer(address netip.Addr) error {
	err := s.deleteNeighbor(address)
	s.peers[address].stopBFD()
	delete(s.peers, address)
	return err
}

func (p *peer) stopBFD() {
	if p.bfd != nil {
		p.bfd.stop()
		p.bfd = nil
	}
}

// followBFD ends each BGP session during which BFD has failed.
func (s *server) followBFD() {
	for address, p := range s.peers {
		session := s.sessions.get(address)
		if p.bfd == nil || !session.up || p.ended.Equal(session.since) {
			continue
		}
		if bfd, _ := p.bfd.state(); bfd.failed.After(session.since) && s.resetNeighbor(address, "BFD down") == nil {
			p.ended = session.since
		}
	}
}

// facing returns the address of this host that faces a router; invalid without a route to it. Among
// several addresses in one network, it prefers the node's own.
func facing(router, own netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(router, bfdPort))) // sends nothing
	if err != nil {
		return netip.Addr{}
	}
	defer func() { _ = conn.Close() }()
	chosen := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	addresses, _ := net.InterfaceAddrs()
	for _, a := range addresses {
		if network, ok := a.(*net.IPNet); ok && network.IP.Equal(own.AsSlice()) && network.Contains(chosen.AsSlice()) {
			return own
		}
	}
	return chosen
}
