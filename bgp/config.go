package bgp

import (
	"hash/fnv"
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Config contains the settings of a speaker.
type Config struct {
	ASN uint32 // of this node

	// Address is this node's address in the cluster. It gives the BGP identifier.
	Address netip.Addr

	// Listen is the address of the host to which NAT translates Address; invalid: Address. Sessions
	// prefer it as their source. It can't be changed.
	Listen netip.Addr

	Peers []Peer // with distinct addresses

	// RestartLimit is the longest time for which a session that starts delays the restart of another;
	// 0: 15 s. It can't be changed.
	RestartLimit time.Duration

	// AddressFile records the VIP addresses that the speaker added to the host, so that it also
	// removes them after a crash. Empty: a crash leaves them on the host.
	AddressFile string
}

// Peer is a core router.
type Peer struct {
	Address  netip.Addr
	Source   netip.Addr    // of the session, and next hop of its routes; invalid: the address that faces the router
	ASN      uint32        // differs from Config.ASN: only eBGP is supported
	Password string        // of TCP-MD5 (RFC 2385); empty: none
	Hold     time.Duration // hold time, in whole seconds from 3 s up; 0: 9 s
	BFD      time.Duration // BFD interval; three missing packets end the session; 0: no BFD
	Multihop bool          // the router is not in a network of this host
}

const defaultHold = 9 * time.Second

// routerID returns the BGP identifier: four bytes that no other node of the same ASN may have
// (RFC 6286). An address that can't be an identifier is hashed until it can.
func (c Config) routerID() netip.Addr {
	id, h := c.Address, fnv.New32a()
	for !isHostAddress(id) {
		_, _ = h.Write(id.AsSlice())
		id = netip.AddrFrom4([4]byte(h.Sum(nil)))
	}
	return id
}

// isHostAddress reports whether an address is that of a host in IPv4. Routers that follow RFC 4271,
// section 6.2, reject other identifiers.
func isHostAddress(a netip.Addr) bool {
	if !a.Is4() {
		return false
	}
	const firstMulticast = 224
	network := a.As4()[0]
	return network != 0 && network < firstMulticast && !a.IsLoopback()
}

// State is the state of a VIP on this node. In all states, its address is on the host.
type State = policy.RouteState

const (
	Withdrawn     = policy.RouteWithdrawn
	LowPreference = policy.RouteLowPreference
	Announced     = policy.RouteAnnounced
)

// Route is the state that a VIP must have.
type Route struct {
	VIP   netip.Addr
	State State
	// Working is the number of services that still work on a VIP with low preference. Among such
	// routes, the routers prefer the highest number.
	Working int
}
