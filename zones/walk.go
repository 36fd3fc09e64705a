package zones

import "bytes"

// Walk calls f with every owner name in canonical order (RFC 4034 §6.1), including empty
// non-terminals and occluded names, until f returns false. It omits the static addresses of steered
// names. owner and sets are valid only during the call; the rdata remains valid.
func (z *Zone) Walk(f func(owner []byte, sets []RRset, flags NodeFlags) bool) {
	var (
		sets  []RRset
		key   []byte
		owner []byte
		extra [][]byte // names that only the overlay has
	)
	if z.overlay != nil {
		extra = z.overlay.keys
	}
	// visitExtra visits the names in extra that sort before a key, or all of them if rest is true.
	visitExtra := func(before []byte, rest bool) bool {
		for len(extra) > 0 && (rest || bytes.Compare(extra[0], before) < 0) {
			owner = appendRel(owner[:0], extra[0])
			s, _ := z.spot(owner)
			if isWildcard(owner) {
				s.flags |= FlagWildcard
			}
			owner = append(owner, z.apex...)
			extra = extra[1:]
			if !f(owner, nil, s.flags) {
				return false
			}
		}
		return true
	}
	for d := z.data; len(d) > 0; {
		n := nodeAt(d, 0)
		flags := n.flags
		if z.overlay != nil {
			key = appendKey(key[:0], n.rel)
			if !visitExtra(key, false) {
				return
			}
			if z.overlay.names[string(n.rel)] {
				flags = flags&^FlagEmpty | FlagSteered
			}
		}
		owner = append(append(owner[:0], n.rel...), z.apex...)
		d = n.skip()
		sets = spot{z.edited(n), flags}.appendSets(sets[:0], owner)
		if !f(owner, sets, flags) {
			return
		}
	}
	visitExtra(nil, true)
}

// RRsets returns the RRsets and the flags that Walk has for a name of the zone.
func (z *Zone) RRsets(owner []byte) ([]RRset, NodeFlags) {
	rel, _ := below(owner, z.apex)
	s, _ := z.spot(rel)
	return s.appendSets(nil, owner), s.flags
}

// appendSets appends the RRsets of a name, except the static addresses of a steered name.
func (s spot) appendSets(sets []RRset, owner []byte) []RRset {
	d := s.data
	for range s.sets {
		var set RRset
		set, d = readSet(d)
		set.Owner = owner
		if s.flags&FlagSteered == 0 || !isAddress(set.Type) {
			sets = append(sets, set)
		}
	}
	return sets
}
