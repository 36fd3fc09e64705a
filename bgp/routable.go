package bgp

import "net/netip"

// Routable returns the state of each VIP that is on this host and has a session of its address
// family. Peers have a route to no other VIP: the speaker does not offer graceful restart. Unlike
// Status, it is cheap enough to be called often.
func (s *Speaker) Routable() map[netip.Addr]State {
	s.mu.Lock()
	defer s.mu.Unlock()
	up := map[bool]bool{} // by Is4
	for _, p := range s.cfg.Peers {
		up[p.Address.Is4()] = up[p.Address.Is4()] || s.sessions.get(p.Address).up
	}
	list := map[netip.Addr]State{}
	for address, v := range s.vips {
		if up[address.Is4()] && v.listed && v.missing == nil {
			list[address] = v.state
		}
	}
	return list
}
