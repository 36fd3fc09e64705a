package cluster

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"sync"

	"github.com/scloudstack/pharos/policy"
)

// Channel identifies the part of a node for which a direct message is meant.
type Channel uint8

// maxDirect limits a direct message. It is sent on a stream if it does not fit into a datagram.
const maxDirect = 1 << 20

var errNoVoter = errors.New("only nodes with the role plan exchange direct messages")

// Direct signs and checks messages from one node with the role plan to another. They can be lost or
// reordered, and arrive at most once between two starts of the recipient. They bypass the replica, so
// a busy decision does not delay them. They have counters of their own, so their number never makes
// a late vote count as a replay.
// Direct is safe for concurrent use.
//
// The body of their packets is: channel (1) · message (string).
type Direct struct {
	self policy.NodeID

	mu          sync.Mutex // guards the fields below
	key         ed25519.PrivateKey
	ring        *Keyring
	incarnation uint64                   // that of the replica
	counters    map[policy.NodeID]uint64 // by recipient
	windows     map[string]*window       // by the public key of the sender
}

// Direct returns the direct messages of this node. It follows the configuration of the replica.
func (r *Replica) Direct() *Direct { return r.direct }

// AdoptDirect takes over the direct messages of a replica that this one replaces, because their users keep them.
func (r *Replica) AdoptDirect(former *Replica) {
	r.direct = former.direct
	r.updateDirect()
}

func newDirect(self policy.NodeID) *Direct {
	return &Direct{self: self, counters: map[policy.NodeID]uint64{}, windows: map[string]*window{}}
}

// updateDirect passes the keys and the incarnation to the direct messages.
func (r *Replica) updateDirect() {
	d := r.direct
	d.mu.Lock()
	defer d.mu.Unlock()
	d.key, d.ring, d.incarnation = r.cfg.Key, r.ring, r.incarnation
}

// Packet returns the packet with a message to a node, for Gossip.Send.
func (d *Direct) Packet(to policy.NodeID, channel Channel, message []byte) (Packet, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case !d.ring.voters[d.self] || !d.ring.voters[to]:
		return Packet{}, fmt.Errorf("message to %q: %w", to, errNoVoter)
	case len(message) > maxDirect:
		return Packet{}, fmt.Errorf("message to %q: found %d octets, expected at most %d", to, len(message), maxDirect)
	}
	d.counters[to]++
	body := putBytes([]byte{byte(channel)}, message)
	data := d.ring.signedPacket(d.key, typeDirect, d.self, to, newest{d.incarnation, d.counters[to]}, body)
	return Packet{To: to, Reliable: len(data) > datagram, Data: data}, nil
}

// accepts reports whether a decoded message is new.
func (d *Direct) accepts(m *Message) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	key := string(m.ring.keys[m.From])
	if d.windows[key] == nil {
		d.windows[key] = &window{}
	}
	return d.windows[key].check(m.incarnation, m.counter) == fresh
}

// readDirect reads the body of a direct message, and checks the roles of both nodes.
func (m *Message) readDirect(r *reader) {
	m.channel, m.value = Channel(r.u8("channel")), r.bytes(maxDirect, "message")
	if r.err == nil && (!m.ring.voters[m.From] || !m.ring.voters[m.to]) {
		r.fail("%w", errNoVoter)
	}
}
