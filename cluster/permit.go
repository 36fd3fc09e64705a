package cluster

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// A valid signature is no permission. An entry of a node without the role for its kind is rejected
// before the merge, so it never replaces another entry. See ADR 27.

// admits reports whether a received entry is permitted and within the quota. A rejection is not
// remembered: after a reload, the next exchange offers the entry again.
func (r *Replica) admits(s *Sealed, from, relay policy.NodeID, now time.Time) bool {
	err := r.checkPermission(s, relay)
	if err == nil {
		err = r.quota.check(s, r.entries.get(s.Entry.EntryKey()), r.cfg.AuditRecords, s.former != nil && r.cfg.Newcomer(now))
	}
	if err == nil {
		return true
	}
	r.denied++
	node := s.Entry.Stamp.Node
	if _, configured := r.cfg.Members[s.countBy]; configured {
		node = s.countBy
	}
	if now.Sub(r.deniedAt[node]).Abs() >= deniedInterval {
		r.deniedAt[node] = now
		r.note(Note{
			Kind: NoteDenied, Node: node, From: from, Key: s.Entry.EntryKey(),
			Title: fmt.Sprintf("entries signed by %s are rejected", node), Detail: policy.Printable(fmt.Sprintf("%s: %v", s, err)),
		})
	}
	return false
}

// deniedInterval is the shortest time between two notes about the rejected entries of a node.
const deniedInterval = time.Minute

// Denied returns the number of entries that were rejected for a missing role or a full quota.
func (r *Replica) Denied() uint64 { return r.denied }

// checkPermission returns nil if the author of an entry may write it. Stored entries outlast the
// role and the key of their author, so it is enough that its countersigner or relay may write it.
// If the author still has the role, any countersigner that is not exposed is enough: after the loss
// of the only node with a role, no other node has it.
func (r *Replica) checkPermission(s *Sealed, relay policy.NodeID) error {
	byAuthor := r.cfg.Members[s.Entry.Stamp.Node].Roles.MayWrite(s.Entry)
	switch {
	case r.mayVouch(relay, s):
		return nil
	case s.countSig == nil:
		return byAuthor
	}
	authorSuffices := byAuthor == nil && !r.exposed(s.countBy)
	permitted := r.mayVouch(s.countBy, s) || authorSuffices
	if permitted && r.ring.checkCounter(s) == nil {
		return nil
	}
	return fmt.Errorf("its countersigner %s may not write such entries", s.countBy)
}

// mayVouch reports whether a node is trusted to have checked an entry of another node.
func (r *Replica) mayVouch(node policy.NodeID, s *Sealed) bool {
	m, configured := r.cfg.Members[node]
	return configured && !m.Roles.Exposed && m.Roles.MayWrite(s.Entry) == nil
}

// forwards reports whether peers accept a stored entry from this node.
func (r *Replica) forwards(s *Sealed) bool {
	self := r.cfg.Self
	return (!r.exposed(self) || s.Entry.Stamp.Node == self) && r.checkPermission(s, self) == nil
}

// relay returns the sender of a message if it is authenticated, otherwise "".
func (m *Message) relay() policy.NodeID {
	if m.kind == typeEntries {
		return ""
	}
	return m.From
}

func (r *Replica) exposed(node policy.NodeID) bool { return r.cfg.Members[node].Roles.Exposed }

// dropRelayed removes everything but its own entries from the turn of an exposed node. It could
// otherwise remove a tombstone, and then send the order that the tombstone has ended.
func (r *Replica) dropRelayed(m *Message) {
	if !r.exposed(m.From) {
		return
	}
	var own []*Sealed
	for _, s := range m.entries {
		if s.Entry.Stamp.Node == m.From {
			own = append(own, s)
		}
	}
	m.entries, m.exchange.collected = own, nil
}
