package cluster

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/hashicorp/memberlist"

	"github.com/scloudstack/pharos/policy"
)

// delegate implements the callbacks of memberlist. They run on memberlist's goroutines, partly
// under its lock, so they must not call memberlist.
type delegate struct{ g *Gossip }

// NodeMeta returns the metadata of this node.
func (d delegate) NodeMeta(limit int) []byte {
	b := d.g.ownMeta().encode()
	if len(b) > limit {
		d.g.log.Error("gossip metadata is too long and is not sent", "octets", len(b), "at_most", limit)
		return nil
	}
	return b
}

// NotifyMsg decodes and verifies a packet, and queues it for the node's loop.
func (d delegate) NotifyMsg(b []byte) { d.g.receive(append([]byte(nil), b...)) }

// GetBroadcasts returns nil: entries do not use memberlist's broadcasts.
func (d delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns nil: memberlist's push/pull carries only the membership.
func (d delegate) LocalState(bool) []byte { return nil }

// MergeRemoteState does nothing: see LocalState.
func (d delegate) MergeRemoteState([]byte, bool) {}

// NotifyAlive rejects a node that differs from the configuration.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	if err := d.g.checkNode(n); err != nil {
		d.g.logRejected(n.Name, addressOf(n), err)
		return err
	}
	return nil
}

// NotifyMerge rejects a join with nodes of another cluster or protocol, or with a second node that
// has this node's name. NotifyAlive checks single nodes.
func (d delegate) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		if n.State != memberlist.StateAlive {
			continue
		}
		if err := d.g.checkCluster(n); err != nil {
			d.g.logRejected(n.Name, addressOf(n), err)
			return err
		}
		if n.Name == string(d.g.self) && addressOf(n) != d.g.settings.Load().own.String() {
			err := fmt.Errorf("its name is that of this node: two nodes were started as %s", n.Name)
			d.g.logRejected(n.Name, addressOf(n), err)
			return err
		}
	}
	return nil
}

// NotifyConflict logs a second node with the same name; memberlist keeps the first node.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.g.logRejected(other.Name, addressOf(other), fmt.Errorf("a node of this name is at %s already", addressOf(existing)))
}

// NotifyJoin marks a node as up.
func (d delegate) NotifyJoin(n *memberlist.Node) { d.g.setAlive(n, true) }

// NotifyUpdate stores a node's new metadata.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.setAlive(n, true) }

// NotifyLeave marks a node as down.
func (d delegate) NotifyLeave(n *memberlist.Node) { d.g.setAlive(n, false) }

func addressOf(n *memberlist.Node) string {
	addr, ok := netip.AddrFromSlice(n.Addr)
	if !ok {
		return net.JoinHostPort(n.Addr.String(), strconv.Itoa(int(n.Port)))
	}
	return unmapped(netip.AddrPortFrom(addr, n.Port)).String()
}

func (g *Gossip) checkCluster(n *memberlist.Node) error {
	m, err := decodeMeta(n.Meta)
	switch {
	case err != nil:
		return fmt.Errorf("its metadata can't be read: %w", err)
	case m.cluster != g.cluster:
		return fmt.Errorf("it belongs to cluster %q, this node to %q", m.cluster, g.cluster)
	case !m.understood():
		return fmt.Errorf("it supports the protocol versions %d to %d, this node %d to %d", m.least, m.most, oldestProtocol, protocolVersion)
	}
	return nil
}

func (g *Gossip) checkNode(n *memberlist.Node) error {
	if err := g.checkCluster(n); err != nil {
		return err
	}
	s := g.settings.Load()
	member, known := s.members[policy.NodeID(n.Name)]
	meta, _ := decodeMeta(n.Meta)
	switch want := s.addrs[policy.NodeID(n.Name)]; {
	case !known:
		return fmt.Errorf("no node of this name is in the configuration")
	case addressOf(n) != want.String():
		return fmt.Errorf("the configuration has it at %s: two nodes may be started as %s", want, n.Name)
	case meta.key != keyPrint(member.PublicKey):
		return fmt.Errorf("its key does not match nodes.%s.public_key", n.Name)
	}
	if meta.site != member.Site {
		g.warnOnce("site "+n.Name, "gossip: a node and the configuration disagree about its site",
			"node", n.Name, "its_word", meta.site, "configured", member.Site)
	}
	return nil
}
