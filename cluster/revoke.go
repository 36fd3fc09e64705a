package cluster

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A revocation discards the entries that a key has signed. Its whole content is in the key of its
// entry, so that no later entry can weaken it. Audit records stay as evidence (ADR 28).

// revocations has the earliest revoked stamp of each key, in ms since 1970.
type revocations map[string]int64

// add reports whether a revocation covers more than those before it.
func (v revocations) add(e policy.Entry) bool {
	if r, err := policy.ParseRevocation(e.Key); err == nil {
		if since, ok := v[string(r.Key)]; !ok || r.Since.UnixMilli() < since {
			v[string(r.Key)] = r.Since.UnixMilli()
			return true
		}
	}
	return false
}

// cover reports whether an entry is signed with a revoked key. Only former keys can be revoked.
func (v revocations) cover(s *Sealed) bool {
	since, revoked := v[string(s.former)]
	return revoked && s.Entry.Stamp.Wall >= since
}

func (v revocations) discard(s *Sealed) bool {
	return v.cover(s) && s.Entry.Kind != policy.KindAudit && s.Entry.Kind != policy.KindRevoke
}

// checkRevocation returns an error if an entry is a revocation that must not be stored.
func (r *Replica) checkRevocation(e policy.Entry) error {
	if e.Kind != policy.KindRevoke {
		return nil
	}
	revocation, err := policy.ParseRevocation(e.Key)
	switch {
	case err != nil:
		return err
	case r.ring.lists(revocation.Key):
		return fmt.Errorf("the configuration on %s still lists the revoked key of %s: if that node was stolen, remove the key and reload", r.cfg.Self, revocation.Node)
	}
	return nil
}

// passesRevocations reports whether a received entry is neither revoked nor an invalid revocation.
func (r *Replica) passesRevocations(s *Sealed, from policy.NodeID) bool {
	err := r.checkRevocation(s.Entry)
	if err == nil && !r.revoked.discard(s) {
		return true
	}
	if err != nil {
		r.refuse(s, from, err)
	}
	r.unwanted.add(itemOf(s)) // until the next reload
	return false
}

// addRevocation keeps out covered entries at once. finishRevocations discards the stored entries.
func (r *Replica) addRevocation(e policy.Entry) { r.revoking = r.revoked.add(e) || r.revoking }

// finishRevocations applies the revocations of a batch together, because that reads all entries.
func (r *Replica) finishRevocations() {
	if r.revoking {
		r.applyRevocations()
	}
}

// applyRevocations reads the stored revocations, and discards the entries that they cover. It also
// discards the revocation of a key that the configuration lists again.
func (r *Replica) applyRevocations() {
	r.revoked, r.revoking = revocations{}, false
	var list []*Sealed
	for s := range r.Entries(policy.KindRevoke) {
		if r.checkRevocation(s.Entry) == nil {
			r.revoked.add(s.Entry)
		} else {
			list = append(list, s)
		}
	}
	for it := range r.tree.under(prefix{}) {
		if r.revoked.discard(it.sealed) {
			list = append(list, it.sealed)
		}
	}
	r.discard(words.Each(list, func(s *Sealed) policy.EntryKey { return s.Entry.EntryKey() }))
}

// Discard removes entries that Config.Void rejects now. The next exchange restores the entries that
// they have replaced.
func (r *Replica) Discard(keys []policy.EntryKey) Out {
	r.discard(keys)
	return r.done()
}

func (r *Replica) discard(keys []policy.EntryKey) {
	if len(keys) == 0 {
		return
	}
	gone := map[policy.EntryKey]bool{}
	for _, key := range keys {
		gone[key] = true
		r.forget(key)
		r.out.Discarded = append(r.out.Discarded, key)
	}
	// The same call may have merged these entries.
	isGone := func(e policy.Entry) bool { return gone[e.EntryKey()] }
	r.out.Keep = slices.DeleteFunc(r.out.Keep, func(s *Sealed) bool { return isGone(s.Entry) })
	r.out.Merged, r.out.Lost = slices.DeleteFunc(r.out.Merged, isGone), slices.DeleteFunc(r.out.Lost, isGone)
	r.out.Countersigned = slices.DeleteFunc(r.out.Countersigned, isGone)
	r.unwanted = newRecentEntries(cap(r.unwanted.ring)) // discarded orders may have made entries obsolete
}

// lastRevocation returns the time of the newest revocation, or zero. It ignores stamps in the future,
// with which a thief could stop all direct messages for good.
func (r *Replica) lastRevocation(now time.Time) (last time.Time) {
	for _, s := range r.entries[policy.KindRevoke] {
		if at := s.Entry.Stamp.Time(); at.After(last) && at.Sub(now) <= maxSkew {
			last = at
		}
	}
	return last
}

// RevokeEffect is the effect of revoking the former keys of a node.
type RevokeEffect struct {
	Revocations []policy.Revocation
	Discarded   []policy.Entry // sorted by stamp
	Kept        []policy.Entry // revocations and earlier entries with these keys, sorted by stamp
}

// PreviewRevoke returns the effect of revoking the keys of a node that the configuration no longer
// lists. A zero since covers all entries. It changes nothing.
func (r *Replica) PreviewRevoke(node policy.NodeID, since time.Time) (RevokeEffect, error) {
	var effect RevokeEffect
	keys := slices.DeleteFunc(slices.Clone(r.former[node]), r.ring.lists)
	switch {
	case len(keys) > 0:
	case r.former[node] != nil:
		return effect, fmt.Errorf("the configuration still lists the key of %s: remove the node or replace its public_key, run pharos reload on every node, then revoke it", node)
	default:
		return effect, fmt.Errorf("no configuration on %s has listed a node %q: check the name, or use a node that ran together with it", r.cfg.Self, node)
	}
	revoked, all := revocations{}, revocations{}
	for _, key := range keys {
		effect.Revocations = append(effect.Revocations, policy.Revocation{Node: node, Key: key, Since: since})
		revoked[string(key)], all[string(key)] = since.UnixMilli(), time.Time{}.UnixMilli()
	}
	for s := range r.Entries() {
		if revoked.discard(s) {
			effect.Discarded = append(effect.Discarded, s.Entry)
		} else if all.cover(s) && s.Entry.Kind != policy.KindAudit {
			effect.Kept = append(effect.Kept, s.Entry)
		}
	}
	byStamp := func(a, b policy.Entry) int { return a.Stamp.Compare(b.Stamp) }
	slices.SortFunc(effect.Discarded, byStamp)
	slices.SortFunc(effect.Kept, byStamp)
	return effect, nil
}

// Revoked reports whether a revocation covers an audit record. It covers every deletion of records
// by its key, because the thief chooses the stamp.
func (r *Replica) Revoked(s *Sealed) bool {
	if _, revoked := r.revoked[string(s.former)]; !revoked || r.revoked.cover(s) {
		return revoked
	}
	rec, _ := decodeRecord(s.Entry)
	return rec.Cut != nil
}

// AuditEntries returns the audit records, with Revoked set, in no order.
func (r *Replica) AuditEntries() []policy.Entry {
	var list []policy.Entry
	for s := range r.Entries(policy.KindAudit) {
		e := s.Entry
		e.Revoked = r.Revoked(s)
		list = append(list, e)
	}
	return list
}

// lists reports whether any configured node has a key.
func (k *Keyring) lists(key ed25519.PublicKey) bool {
	for _, listed := range k.keys {
		if listed.Equal(key) {
			return true
		}
	}
	return false
}
