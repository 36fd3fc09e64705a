package decide

import (
	"time"

	"github.com/scloudstack/pharos/policy"
)

// maxSkew is the largest difference by which another node's stamp can advance this node's clock.
const maxSkew = time.Minute

// newStamp returns the stamp for a new entry. It is later than all stamps that this node has made
// or observed. It is also later than the stored or reserved stamp of the key, however far ahead
// that is. Other keys do not inherit the stamps from a time when the clock was ahead.
func (s *State) newStamp(key policy.EntryKey, now time.Time) policy.Stamp {
	st := policy.Stamp{Wall: now.UnixMilli(), Node: s.ix.cfg.Self}
	if st.Compare(s.clock) <= 0 && s.clock.Wall <= now.Add(maxSkew).UnixMilli() {
		st = s.clock.Next(s.ix.cfg.Self)
	}
	s.clock = st
	for _, e := range []policy.Stamp{s.entries[key].Stamp, s.reservedStamps[key]} {
		if st.Compare(e) <= 0 {
			st = e.Next(s.ix.cfg.Self)
		}
	}
	return st
}

// Stamp returns an entry with the stamp that a new version of it must have. The caller stores it like
// an order: see PreviewOrder.
func (s *State) Stamp(e policy.Entry, now time.Time) policy.Entry {
	e.Replaces = s.entries[e.EntryKey()].Stamp
	e.Stamp = s.newStamp(e.EntryKey(), now)
	return e
}

// reserveStamps records the stamps of orders that are being written to disk.
func (st *step) reserveStamps(list []policy.Entry) {
	for _, e := range list {
		st.observeStamp(e.Stamp, st.now)
		st.reservedStamps[e.EntryKey()] = e.Stamp
	}
}

// releaseStamps removes the reservations of orders that are stored.
func (st *step) releaseStamps(list []policy.Entry) {
	for _, e := range list {
		if st.reservedStamps[e.EntryKey()] == e.Stamp {
			delete(st.reservedStamps, e.EntryKey())
		}
	}
}

// observeStamp advances the hybrid logical clock, unless st is too far ahead.
func (s *State) observeStamp(st policy.Stamp, now time.Time) {
	if st.Compare(s.clock) > 0 && st.Wall <= now.Add(maxSkew).UnixMilli() {
		s.clock = st
	}
}
