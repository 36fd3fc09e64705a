package dnsserver

import (
	"bytes"
	"encoding/binary"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// signedSet is an RRset with its RRSIG records.
type signedSet struct{ records, signatures zones.RRset }

// origin is a signed zone, and the place of its name in a message.
type origin struct {
	*zoneAnswers
	pointer uint16 // compression pointer; 0 if names must be written in full
}

// appendName appends a name, compressed if it is in the zone.
func (o origin) appendName(b, name []byte) []byte {
	at := 0
	for len(name)-at > len(o.apex) {
		at += 1 + int(name[at])
	}
	if o.pointer == 0 || !bytes.Equal(name[at:], o.apex) {
		return append(b, name...)
	}
	return binary.BigEndian.AppendUint16(append(b, name[:at]...), o.pointer)
}

// appendSet appends the records of an RRset whose rdata has no names to compress. The owner is in
// the form for the message.
func appendSet(b, owner []byte, ttl uint32, set *zones.RRset) []byte {
	for rdata := range set.Each {
		b = append(appendFields(append(b, owner...), set.Type, ttl, len(rdata)), rdata...)
	}
	return b
}

// appendFields appends the part of a record between its owner and its rdata.
func appendFields(b []byte, typ uint16, ttl uint32, length int) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(typ)<<48|dns.ClassINET<<32|uint64(ttl))
	return binary.BigEndian.AppendUint16(b, uint16(length))
}

// proof is the end of a signed answer: the SOA record of a negative answer, and the NSEC records
// that show which names or types do not exist (RFC 4035 §3.1.3). Failovers change both kinds of
// records, so compiled answers have no copies of them. The fast and the slow path both append a proof.
type proof struct {
	negative origin // the zero value if the answer is positive
	ttl      uint32 // of the SOA record

	links [maxChain + 2]link // one for each wildcard in a chain, and two for its end
	count int

	scratch name
	buf     [maxName + 2]byte
}

// link refers to an NSEC record.
type link struct {
	signedSet
	origin
	steered bool   // the record and its signatures are those of the view, not of the zone
	without uint16 // a type that the record of a steered name must not list; 0 if there is none
}

// find sets the link to the NSEC record at or before a name.
func (l *link) find(o origin, name []byte) {
	l.origin = o
	l.records, l.signatures, l.steered = o.zone.Covering(name)
}

// reset empties the proof, so that it keeps no zone in memory.
func (p *proof) reset() {
	clear(p.links[:p.count])
	p.negative, p.count = origin{}, 0
}

// cover adds the NSEC record at or before a name, unless the proof has it.
func (p *proof) cover(o origin, name []byte) *link {
	l := &p.links[p.count]
	l.find(o, name)
	for i := range p.count {
		if old := &p.links[i]; old.origin == o && bytes.Equal(old.records.Owner, l.records.Owner) {
			*l = link{}
			return old
		}
	}
	p.count++
	return l
}

// deny makes the answer negative. encloser is the closest encloser of the name. deny returns the
// NSEC record of the name, or that of the wildcard if the name does not exist.
func (p *proof) deny(o origin, ttl uint32, name, encloser []byte) *link {
	p.negative, p.ttl = o, ttl
	l := p.cover(o, name)
	if len(encloser) < len(name) {
		l = p.cover(o, p.wildcard(encloser))
	}
	return l
}

// wildcard returns the wildcard below a name. It is valid until the next call of a method.
func (p *proof) wildcard(encloser []byte) []byte {
	return append(append(p.buf[:0], 1, '*'), encloser...)
}

// flush appends the records and empties the proof. It returns their number. If they would take b
// past limit, it returns b unchanged and false: the answer is then truncated (RFC 4035 §3.1.1).
func (p *proof) flush(v *view, b []byte, limit int) (_ []byte, records int, ok bool) {
	whole := b
	if p.negative.zoneAnswers != nil {
		whole, records = p.negative.appendSOA(whole, p.ttl)
	}
	for i := range p.count {
		l := &p.links[i]
		set := p.resolve(v, l)
		owner := l.appendName(p.buf[:0], l.records.Owner)
		whole = appendSet(whole, owner, set.records.TTL, &set.records)
		whole = appendSet(whole, owner, set.records.TTL, &set.signatures)
		records += set.records.Len() + set.signatures.Len()
	}
	p.reset()
	if len(whole) > limit {
		return b, 0, false
	}
	return whole, records, true
}

// resolve returns the NSEC record of a link. That of a steered name depends on the view.
func (p *proof) resolve(v *view, l *link) *signedSet {
	if l.steered {
		p.scratch.set(l.records.Owner)
		if s, _ := v.lookup(&p.scratch); s != nil && s.zone == l.zoneAnswers {
			return s.signed.nsec(l.without)
		}
		if set := v.special.hidden[hiddenName{l.zoneAnswers, string(l.records.Owner)}]; set != nil {
			return set
		}
	}
	return &l.signedSet
}
