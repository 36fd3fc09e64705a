package cluster

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// collectTombstones removes tombstones that every configured node has, including those of lost
// sites, as completed exchanges have shown. No node can then restore the entry. Tombstones also
// have a minimum age, because a node's folder may be restored from an older copy. They are few: at
// most one for each object of an order.
func (r *Replica) collectTombstones(now time.Time) {
	if len(r.tombs) == 0 || !r.cfg.ClockTrusted(now) {
		return
	}
	through := r.seq
	for _, p := range r.peers {
		through = min(through, p.synced)
	}
	var over []*Sealed
	for key, seq := range r.tombs {
		s := r.entries.get(key)
		if seq <= through && now.Sub(s.Entry.Stamp.Time()) >= r.cfg.Tombstones && !r.cfg.Needed(s.Entry) {
			over = append(over, s)
		}
	}
	slices.SortFunc(over, func(a, b *Sealed) int { return a.Entry.Stamp.Compare(b.Entry.Stamp) })
	for _, s := range over {
		r.collect(s)
	}
}

func (r *Replica) collect(s *Sealed) {
	r.collected.add(itemOf(s))
	r.forget(s.Entry.EntryKey())
}

// dropCollected removes the tombstones that a peer has collected. It keeps recent tombstones: a
// hostile peer could otherwise send the orders of other nodes again, right after their end.
func (r *Replica) dropCollected(hashes []uint64, now time.Time) {
	if len(hashes) == 0 {
		return
	}
	for key := range r.tombs {
		if s := r.entries.get(key); slices.Contains(hashes, short(s.hash)) && r.stale(s, now) {
			r.collect(s)
		}
	}
}

// Unseen returns the operator orders in aside, the former entries of a readmitted node, that its
// peers do not have. They are reported to operators, not restored.
func (r *Replica) Unseen(aside []*Sealed) []policy.Entry {
	var out []policy.Entry
	for _, s := range aside {
		e := s.Entry
		isOrder := e.Author != machine && e.Kind != policy.KindAudit && !s.later
		if !isOrder || e.Stamp.Node != r.cfg.Self {
			continue
		}
		held := r.entries.get(e.EntryKey())
		superseded := held != nil && (held.Entry.Replaces.Compare(e.Stamp) >= 0 || held.Entry.Ends == e.Stamp)
		if superseded || r.holds(s) {
			continue
		}
		out = append(out, e)
	}
	slices.SortFunc(out, func(a, b policy.Entry) int { return a.Stamp.Compare(b.Stamp) })
	return out
}

// machine is the author of automatic changes.
const machine = "machine"
