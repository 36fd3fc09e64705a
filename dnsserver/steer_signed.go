package dnsserver

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/scloudstack/pharos/zones"
)

// signedName has the NSEC records of a steered name in a signed zone. The signatures of its
// addresses are in their families.
type signedName struct {
	all     signedSet    // lists each family that some client gets
	without [2]signedSet // by family: for clients that get no address of it
	made    signatures
}

// nsec returns the NSEC record of the name. It does not list a type that the client lacks.
func (n *signedName) nsec(lacking uint16) *signedSet {
	if fam := slices.Index(familyType[:], lacking); fam >= 0 {
		return &n.without[fam]
	}
	return &n.all
}

// signatures has the RRSIG records of the RRsets of one name, by type, TTL and rdata.
type signatures map[string]zones.RRset

// nameSigner signs each distinct RRset of a steered name once.
type nameSigner struct {
	signer, oldSigner *zones.Signer
	old, made         signatures
}

func (n *nameSigner) sign(set zones.RRset) zones.RRset {
	key := string(appendSet(nil, nil, set.TTL, &set))
	sigs, ok := n.made[key]
	if !ok {
		if sigs, ok = n.old[key]; !ok || !n.signer.SignsLike(n.oldSigner, set.Owner, set.Type) {
			sigs = n.signer.Sign(set)
		}
		n.made[key] = sigs
	}
	return sigs
}

// sign signs all RRsets that the name can be answered with. Those that old has too keep their
// signatures. old is the previous form of the name, or nil.
func (s *steered) sign(old *steered) {
	n := &nameSigner{signer: s.zone.signer, made: signatures{}}
	if old != nil && old.signed != nil {
		n.old, n.oldSigner = old.signed.made, old.zone.signer
	}
	// While a name fails, its NSEC record lists both families. Resolvers would otherwise turn the
	// failure into a cached NODATA (RFC 8198).
	some, lacking := [2]bool{s.fail, s.fail}, [2]bool{}
	for i := 0; i < len(s.choices) && !s.fail; i++ {
		for fam := range s.choices[i] {
			f := &s.choices[i][fam]
			f.signatures = make([]zones.RRset, len(f.sites))
			for _, m := range f.runs() {
				if m.count == 0 {
					lacking[fam] = true
					continue
				}
				some[fam] = true
				f.signatures[m.first] = n.sign(zones.NewRRset(s.wire, familyType[fam], s.from.FullTTL, f.addresses(m)...))
			}
		}
	}
	s.signed = &signedName{all: s.signNSEC(n, some), made: n.made}
	for fam := range lacking {
		if listed := some; lacking[fam] {
			listed[fam] = false
			s.signed.without[fam] = s.signNSEC(n, listed)
		}
	}
}

// hasDecision reports whether the name has an answer that may stay while the next one is signed. It has
// none while the node waits for peers.
func (s *steered) hasDecision() bool { return s.from != nil && (!s.from.Fail || s.from.Last != nil) }

// signPending signs the answers that Set has left unsigned, and serves them together. Set goes on
// meanwhile, so that a failover of many names delays no other change.
func (s *Server) signPending() {
	v := s.view.Load()
	v.signUnsigned(s.newYield())
	s.serveSigned(v)
}

// signUnsigned signs the answers in unsigned, which no query reads yet.
func (v *view) signUnsigned(yield func()) {
	for i, next := range v.unsigned {
		next.sign(v.steered[i])
		yield()
	}
}

// serveSigned puts the answers that v has signed into the present view.
func (s *Server) serveSigned(v *view) {
	s.setting.Lock()
	defer s.setting.Unlock()
	w := *s.view.Load()
	if !w.special.sameNumbers(v.special) { // Set has asked for another call
		return
	}
	w.steered, w.unsigned = slices.Clone(w.steered), maps.Clone(w.unsigned)
	for i, next := range v.unsigned {
		served, former := w.steered[i], v.steered[i]
		unchanged := served.from == former.from && served.zone.base == former.zone.base
		if unchanged && w.unsigned[i] != nil { // also if a newer answer waits: changes may never pause
			w.steered[i] = next.in(served.zone)
		}
		if w.unsigned[i] == next {
			delete(w.unsigned, i)
		}
	}
	w.linkSteered()
	s.view.Store(&w)
}

// signNSEC returns the name's NSEC record with some families. Its TTL is lowered like that of a
// NODATA, but the signature has the full TTL.
func (s *steered) signNSEC(n *nameSigner, listed [2]bool) signedSet {
	ttl := s.zone.negTTL
	if s.from != nil {
		ttl = min(ttl, s.from.FullNegTTL)
	}
	set := s.zone.zone.SteeredNSEC(s.wire, ttl, listed[dns4], listed[dns6])
	sigs := n.sign(set)
	set.TTL = s.negTTL
	return signedSet{set, sigs}
}

// runs returns the runs of records that are answered together. A run may be empty.
func (f *family) runs() []member {
	if f.total == 0 {
		return []member{{count: len(f.sites)}}
	}
	return f.members
}

// The layout of a record in a family.
const (
	recordTTLAt   = 6
	recordRdataAt = 12
)

// addresses returns the rdata of a run.
func (f *family) addresses(m member) (rdata [][]byte) {
	for record := range slices.Chunk(f.records[m.first*f.size:][:m.count*f.size], f.size) {
		rdata = append(rdata, record[recordRdataAt:])
	}
	return rdata
}

// appendSignatures appends the RRSIG records of a selection, with the TTL of its addresses.
func (f *family) appendSignatures(b []byte, s selection, owner uint16) (_ []byte, records int) {
	sigs, pointer := &f.signatures[s.first], [...]byte{byte(owner >> 8), byte(owner)}
	return appendSet(b, pointer[:], binary.BigEndian.Uint32(f.records[recordTTLAt:]), sigs), sigs.Len()
}
