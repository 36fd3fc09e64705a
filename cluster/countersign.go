package cluster

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Entries outlive the key of their author. Once the configuration no longer lists that key, each node
// countersigns its stored entries: it states that they arrived in time. The countersignature never
// replaces the author's signature, and it counts only for a former key of the author (ADR 28).

// formerKeys has the keys that nodes had in earlier configurations, and may have current keys too.
type formerKeys map[policy.NodeID][]ed25519.PublicKey

func (f formerKeys) has(node policy.NodeID, key ed25519.PublicKey) bool {
	return slices.ContainsFunc(f[node], func(k ed25519.PublicKey) bool { return k.Equal(key) })
}

func (f formerKeys) add(node policy.NodeID, keys ...ed25519.PublicKey) {
	for _, key := range keys {
		if !f.has(node, key) {
			f[node] = append(f[node], key)
		}
	}
}

// signedWith returns a copy of the entry without a countersignature. former is the key of its
// signature, or nil if that is the current key of its author.
func (s *Sealed) signedWith(former ed25519.PublicKey) *Sealed {
	c := *s
	c.former, c.countBy, c.countSig, c.Entry.Countersigner = former, "", nil, ""
	return &c
}

// signer returns the key that signed a stored entry.
func (k *Keyring) signer(s *Sealed) ed25519.PublicKey {
	if s.former != nil {
		return s.former
	}
	return k.keys[s.Entry.Stamp.Node]
}

// vouched returns an entry that is signed with key, in the form that peers accept.
func (r *Replica) vouched(s *Sealed, key ed25519.PublicKey) *Sealed {
	if key.Equal(r.ring.keys[s.Entry.Stamp.Node]) {
		return s.signedWith(nil)
	}
	return s.signedWith(key).countersign(r.cfg.Cluster, r.cfg.Self, r.cfg.Key)
}

// acceptsSigner reports whether a received entry is signed with the current or a former key of its
// author. A node without any history learns former keys from its peers.
func (r *Replica) acceptsSigner(s *Sealed, from policy.NodeID, now time.Time) bool {
	author := s.Entry.Stamp.Node
	knownKey := s.former == nil || r.former.has(author, s.former)
	if knownKey {
		return true
	}
	// A node must not sign for another node with its own key. But it may have kept that key in a rename.
	_, configured := r.ring.keys[author]
	keyOfOther := configured && r.ring.lists(s.former)
	if r.cfg.Newcomer(now) && !keyOfOther {
		return true
	}
	detail := fmt.Sprintf("it is forged, unless %s had that key only while %s was away. In that case, reset the data folder of %[2]s", author, r.cfg.Self)
	if keyOfOther {
		detail = fmt.Sprintf("it is forged, unless %s has passed its key to another node. In that case, give that node a new key, then reset the data folder of %s",
			author, r.cfg.Self)
	}
	r.note(Note{
		Kind: NoteRefused, Node: s.countBy, From: from, Key: s.Entry.EntryKey(),
		Title: fmt.Sprintf("%s, countersigned by %s, refused", s, s.countBy), Detail: detail,
	})
	return false
}

// loadSigned loads the entries on disk that have the signature of a current or former key.
func (r *Replica) loadSigned(stored []*Sealed) error {
	var unlisted []policy.Entry
	for _, s := range stored {
		err := r.ring.check(s, r.seen)
		if err == nil && (s.former == nil || !r.ring.lists(s.former)) {
			r.load(s)
			continue
		}
		author := s.Entry.Stamp.Node
		if key := r.findSigner(s, slices.Concat([]ed25519.PublicKey{s.former}, r.former[author])); key != nil {
			r.loadAndKeep(r.vouched(s, key))
		} else if author == r.cfg.Self && !s.later && r.findSigner(s, r.cfg.Unlisted) != nil {
			unlisted = append(unlisted, s.Entry)
		} else {
			r.leaveOut(s, err)
		}
	}
	sealed, err := seal(r.cfg.Cluster, r.cfg.Key, unlisted)
	for _, s := range sealed {
		r.loadAndKeep(s)
	}
	return err
}

// loadAndKeep loads an entry with a new signature, and replaces it on disk.
func (r *Replica) loadAndKeep(s *Sealed) {
	r.load(s)
	if r.holds(s) {
		r.out.Keep = append(r.out.Keep, s)
	}
}

// findSigner returns the key that has signed an entry, or nil if it is none of keys.
func (r *Replica) findSigner(s *Sealed, keys []ed25519.PublicKey) ed25519.PublicKey {
	for _, key := range keys {
		if len(key) == ed25519.PublicKeySize && r.ring.signedBy(key, s, r.seen) {
			return key
		}
	}
	return nil
}

// vouchAgain updates the countersignatures after the keys of authors or countersigners have changed.
func (r *Replica) vouchAgain(old *Keyring) {
	changed := func(n policy.NodeID) bool { return !old.keys[n].Equal(r.ring.keys[n]) }
	var list []*Sealed
	for it := range r.tree.under(prefix{}) {
		if s := it.sealed; changed(s.Entry.Stamp.Node) || changed(s.countBy) {
			list = append(list, s)
		}
	}
	for _, s := range list {
		v := r.vouched(s, old.signer(s))
		r.replace(s, v)
		r.out.Keep = append(r.out.Keep, v)
		if v.understood() && v.Entry.Kind != policy.KindAudit {
			r.out.Countersigned = append(r.out.Countersigned, v.Entry)
		}
	}
}
