package cluster

import (
	"errors"
	"net/netip"

	"github.com/scloudstack/pharos/policy"
)

var errBlocked = errors.New("blocked by a drill")

// blockList selects the nodes whose messages are dropped in both directions. Entries and votes are
// signed, so they are dropped by the name of their author. The packets of memberlist are not
// signed: they are dropped by address, so that the membership loses the nodes too. A blockList
// never changes; nil blocks no node.
type blockList struct {
	nodes map[policy.NodeID]bool
	addrs map[netip.AddrPort]bool // of the nodes
	hosts map[netip.Addr]bool     // addresses that only blocked nodes have; all their ports are blocked
}

func (b *blockList) hasNode(node policy.NodeID) bool { return b != nil && b.nodes[node] }

// hasAddr reports whether packets from or to an address are dropped. Streams and NAT change the
// port, so it may differ from the configured port.
func (b *blockList) hasAddr(addr netip.AddrPort) bool {
	return b != nil && (b.addrs[unmapped(addr)] || b.hosts[addr.Addr().Unmap()])
}

func newBlockList(members map[policy.NodeID]Member, self policy.NodeID, sites []policy.SiteID) *blockList {
	b := &blockList{nodes: map[policy.NodeID]bool{}, addrs: map[netip.AddrPort]bool{}, hosts: map[netip.Addr]bool{}}
	for _, site := range sites {
		for id, m := range members {
			if m.Site != site || id == self {
				continue
			}
			b.nodes[id] = true
			if addr, err := netip.ParseAddrPort(m.Address); err == nil {
				b.addrs[unmapped(addr)], b.hosts[addr.Addr().Unmap()] = true, true
			}
		}
	}
	if len(b.nodes) == 0 {
		return nil
	}
	for id, m := range members {
		if addr, err := netip.ParseAddrPort(m.Address); err == nil && !b.nodes[id] {
			delete(b.hosts, addr.Addr().Unmap())
		}
	}
	return b
}

// unmapped converts an IPv4-mapped IPv6 address, as dual-stack sockets report it, to IPv4.
func unmapped(addr netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
}
