package bgp

import (
	"net/netip"
	"time"
)

// maxReceived is the number of routes from a peer above which an alarm is due: the speaker needs
// none, and each takes memory.
const maxReceived = 10_000

// Status is the state of a speaker.
type Status struct {
	Peers []PeerStatus // in the order of their addresses
	VIPs  []VIPStatus  // in the order of their addresses
}

// sessionFor reports whether a session carries routes to an address: a session of the same address family is up. If none is,
// since is the end of the last session.
func (s Status) sessionFor(vip netip.Addr) (up bool, since time.Time) {
	for _, p := range s.Peers {
		if p.Address.Is4() == vip.Is4() {
			up, since = up || p.Up, latest(since, p.Since)
		}
	}
	return up, since
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// PeerStatus is the state of the session with a peer.
type PeerStatus struct {
	Address netip.Addr `json:"address"`
	ASN     uint32     `json:"asn"`
	Source  netip.Addr `json:"source,omitzero"` // this node's address in the session; invalid without a route to the router

	Up        bool      `json:"up"`                   // the session is established, with the address family of the peer
	Since     time.Time `json:"since"`                // the session is up or down since then
	State     string    `json:"state"`                // name from RFC 4271 in lower case: "established", "active" ...
	LastError string    `json:"last_error,omitempty"` // why the session is down, or was the last time; empty if it never was
	BFD       string    `json:"bfd,omitempty"`        // "up", "init" or "down"; empty without BFD
	BFDError  string    `json:"bfd_error,omitempty"`  // why this node can't use the port of BFD

	// FlappingSince is the first end of a session that keeps ending; zero once it has been up for 30 s.
	FlappingSince time.Time `json:"flapping_since,omitzero"`

	RoutesSent     int `json:"routes_sent"`
	RoutesReceived int `json:"routes_received"` // all of them are rejected; see maxReceived
}

// VIPStatus is the state of a VIP on this node.
type VIPStatus struct {
	Address netip.Addr
	State   State     // of the route at the peers; Withdrawn without a session of its address family
	Since   time.Time // of the last change of State
	Leaving bool      // the route must go, so that a low preference is only a step of its withdrawal
	NoPeer  bool      // the route is ready, but no session of its address family is up
	Error   string    // why the address is not on the host, and the command to run; empty if it is
}
