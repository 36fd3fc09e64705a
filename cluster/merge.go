package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// load merges an entry from the disk.
func (r *Replica) load(s *Sealed) {
	if err := s.checkRule(); err != nil {
		r.leaveOut(s, err)
		r.out.Forget = append(r.out.Forget, s.Entry.EntryKey()) // on disk, it would keep valid entries out
		return
	}
	if r.wasCut(s) {
		r.out.Forget = append(r.out.Forget, s.Entry.EntryKey())
		return
	}
	if held := r.entries.get(s.Entry.EntryKey()); held != nil && !s.Beats(held) {
		return
	}
	r.put(s)
}

// put stores an entry in place of the previous entry with its key.
func (r *Replica) put(s *Sealed) {
	key := s.Entry.EntryKey()
	if held := r.entries.get(key); held != nil {
		r.unindex(held)
	}
	r.entries.put(s)
	r.tree.add(itemOf(s))
	r.quota.add(s)
	r.authors[s.Entry.Stamp.Node]++
	if s.former != nil {
		r.former.add(s.Entry.Stamp.Node, s.former)
	}
	r.seq++
	delete(r.tombs, key)
	if s.Entry.Deleted {
		r.tombs[key] = r.seq
	}
	if s.Entry.Kind == policy.KindAudit && !s.later {
		r.applyCut(s)
	}
}

// unindex reverts the counts of put.
func (r *Replica) unindex(held *Sealed) {
	r.tree.remove(itemOf(held))
	r.quota.remove(held)
	r.authors[held.Entry.Stamp.Node]--
	if r.authors[held.Entry.Stamp.Node] == 0 {
		delete(r.authors, held.Entry.Stamp.Node)
	}
}

func (r *Replica) forget(key policy.EntryKey) {
	if held := r.entries.get(key); held != nil {
		r.unindex(held)
		r.entries.remove(key)
		delete(r.tombs, key)
		r.out.Forget = append(r.out.Forget, key)
	}
}

// mergeOwn merges entries that this node has sealed, and returns the winners. It drops audit records
// that retention has deleted: they come from a restored data folder.
func (r *Replica) mergeOwn(sealed []*Sealed) (taken []*Sealed) {
	for _, s := range sealed {
		if held := r.entries.get(s.Entry.EntryKey()); held != nil && !s.Beats(held) || r.wasCut(s) {
			continue
		}
		r.put(s)
		taken = append(taken, s)
		if s.Entry.Kind == policy.KindRevoke {
			r.addRevocation(s.Entry)
		}
	}
	return taken
}

// mergeReceived merges an entry from a packet, and reports whether it or a newer entry with its key
// is stored.
func (r *Replica) mergeReceived(m *Message, s *Sealed, now time.Time) bool {
	if m.unknown[s] {
		r.park(s, m.From)
		return false
	}
	return r.mergeEntry(s, m.From, m.relay(), now)
}

func (r *Replica) mergeEntry(s *Sealed, from, relay policy.NodeID, now time.Time) bool {
	key := s.Entry.EntryKey()
	if s.countSig != nil && r.ring.signer(s).Equal(r.ring.keys[s.Entry.Stamp.Node]) {
		s = s.signedWith(nil) // only a former key needs a countersignature
	}
	held := r.entries.get(key)
	switch {
	case held != nil && held.hash == s.hash:
		return true
	case !r.acceptsSigner(s, from, now), !r.passesRevocations(s, from): // it may be forged
		return false
	case !r.admits(s, from, relay, now), !r.withinLimits(s, from, now): // it breaks a rule or a limit
		return false
	case held != nil && !s.Beats(held):
		r.noteLoser(s, held, from)
		return true
	case r.collected.has(short(s.hash)):
		return true
	case !r.accepts(s, from):
		return false
	}
	if held != nil {
		r.noteLoser(held, s, from)
	}
	r.put(s)
	r.noteSkew(s, from, now)
	r.out.Keep = append(r.out.Keep, s)
	switch {
	case !s.understood():
	case s.Entry.Kind == policy.KindAudit:
		r.out.Audit = append(r.out.Audit, s.Entry)
	case s.Entry.Kind == policy.KindRevoke:
		r.addRevocation(s.Entry)
	default:
		r.out.Merged = append(r.out.Merged, s.Entry)
	}
	return true
}

func (r *Replica) accepts(s *Sealed, from policy.NodeID) bool {
	if r.cfg.Void(s.Entry) {
		return false
	}
	if s.later {
		return true
	}
	if s.Entry.Kind == policy.KindAudit {
		return r.acceptsRecord(s, from)
	}
	if r.cfg.Obsolete(s.Entry) {
		r.unwanted.add(itemOf(s))
		return false
	}
	return true
}

// noteLoser reports an entry that has lost against another entry with its key.
func (r *Replica) noteLoser(loser, winner *Sealed, from policy.NodeID) {
	a, b := loser.Entry.Stamp, winner.Entry.Stamp
	record := loser.Entry.Kind == policy.KindAudit
	if record {
		if slices.ContainsFunc(r.forks, func(s *Sealed) bool { return s.hash == loser.hash }) {
			return
		}
		r.keepFork(loser)
	}
	if record || a == b {
		r.note(Note{
			Kind: NoteFork, Node: a.Node, From: from, Key: loser.Entry.EntryKey(),
			Title:  fmt.Sprintf("%s and %s were both signed for one place", loser, winner),
			Detail: fmt.Sprintf("the folder of %s was set back, or its key is in use twice", a.Node),
		})
	}
	if loser.understood() && !record {
		r.out.Lost = append(r.out.Lost, loser.Entry)
	}
}

func (r *Replica) noteSkew(s *Sealed, from policy.NodeID, now time.Time) {
	if ahead := s.Entry.Stamp.Time().Sub(now); ahead > maxSkew {
		r.note(Note{
			Kind: NoteSkew, Node: s.Entry.Stamp.Node, From: from, Key: s.Entry.EntryKey(),
			Title: fmt.Sprintf("%s is stamped %s ahead of this node's clock", s, ahead.Round(time.Second)),
		})
	}
}

// noteRefused reports rejected entries, unless they are already stored with a valid signature: a peer
// may not have the author's new key yet, and send the entry with the former signature.
func (r *Replica) noteRefused(list []refusal) {
	for _, f := range list {
		if held := r.entries.get(f.note.Key); held == nil || held.hash != f.hash {
			r.note(f.note)
		}
	}
}

// replace swaps a stored entry for the same entry with another countersignature.
func (r *Replica) replace(old, new *Sealed) {
	r.tree.remove(itemOf(old))
	r.entries.put(new)
	r.tree.add(itemOf(new))
	r.quota.remove(old)
	r.quota.add(new)
}

// parking holds entries of unknown authors until the configuration has their keys.
type parking struct {
	list  []*Sealed
	bytes int
}

const (
	maxParked      = 1000
	maxParkedBytes = 1 << 20
)

// park keeps an entry of an unknown author until the configuration has its key. New entries of
// nodes that have left the configuration are rejected: peers already have their valid entries.
func (r *Replica) park(s *Sealed, from policy.NodeID) {
	it := itemOf(s)
	if r.holds(s) || r.unwanted.has(it.hash) {
		return
	}
	r.unwanted.add(it)
	if r.authors[s.Entry.Stamp.Node] > 0 { // the author has left the configuration
		r.note(Note{
			Kind: NoteRefused, Node: s.Entry.Stamp.Node, From: from, Key: s.Entry.EntryKey(),
			Title:  fmt.Sprintf("%s rejected", s),
			Detail: fmt.Sprintf("%s is no longer in the configuration, and no current node has countersigned it", s.Entry.Stamp.Node),
		})
		return
	}
	for len(r.parked.list) == maxParked || r.parked.bytes+len(s.leaf) > maxParkedBytes {
		r.parked.bytes -= len(r.parked.list[0].leaf)
		r.parked.list = r.parked.list[1:]
	}
	r.parked.list = append(r.parked.list, s)
	r.parked.bytes += len(s.leaf)
	r.note(Note{
		Kind: NoteParked, Node: s.Entry.Stamp.Node, From: from, Key: s.Entry.EntryKey(),
		Title: fmt.Sprintf("%s kept aside", s), Detail: fmt.Sprintf("%s is no node of the configuration", s.Entry.Stamp.Node),
	})
}

func (r *Replica) unpark(now time.Time) {
	list := r.parked.list
	r.parked = parking{}
	r.unwanted = newRecentEntries(cap(r.unwanted.ring)) // the new configuration may accept these entries
	for _, s := range list {
		switch err := r.ring.check(s, r.seen); err {
		case nil:
			r.mergeEntry(s, s.Entry.Stamp.Node, "", now)
		case errUnknownAuthor:
			r.parked.list = append(r.parked.list, s)
			r.parked.bytes += len(s.leaf)
			r.unwanted.add(itemOf(s))
		default:
			r.note(Note{Kind: NoteRefused, Node: s.Entry.Stamp.Node, Key: s.Entry.EntryKey(), Title: fmt.Sprintf("parked entry %s refused", s), Detail: err.Error()})
		}
	}
}

// Parked returns the number of parked entries, whose authors are unknown.
func (r *Replica) Parked() int { return len(r.parked.list) }

// recentEntries is a set of the hashes of the most recently added entries.
type recentEntries struct {
	places map[uint64]uint64 // entry hash → key hash
	ring   []uint64
	next   int
}

func newRecentEntries(size int) *recentEntries {
	return &recentEntries{places: map[uint64]uint64{}, ring: make([]uint64, 0, size)}
}

func (m *recentEntries) has(hash uint64) bool {
	_, ok := m.places[hash]
	return ok
}

func (m *recentEntries) add(it item) {
	if m.has(it.hash) {
		return
	}
	if len(m.ring) < cap(m.ring) {
		m.ring = append(m.ring, it.hash)
	} else {
		delete(m.places, m.ring[m.next])
		m.ring[m.next] = it.hash
		m.next = (m.next + 1) % len(m.ring)
	}
	m.places[it.hash] = it.key
}

// under returns the entries of the set under a prefix.
func (m *recentEntries) under(p prefix) (out []pair) {
	for hash, key := range m.places {
		if p.has(key) {
			out = append(out, pair{key, hash})
		}
	}
	slices.SortFunc(out, func(a, b pair) int { return cmp.Or(cmp.Compare(a.key, b.key), cmp.Compare(a.hash, b.hash)) })
	return out
}
