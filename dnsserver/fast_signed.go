package dnsserver

import (
	"encoding/binary"

	"github.com/miekg/dns"
)

// This file has the parts of the fast path that differ for the DO bit in a signed zone.

// signs reports whether the answer from a zone gets signatures.
func (q *question) signs(z *zoneAnswers) bool { return q.do && z.signer != nil }

// origin returns the zone of the question, whose name ends with that of the zone.
func (q *question) origin(z *zoneAnswers) origin {
	if z.labels == 0 {
		return origin{z, 0}
	}
	return origin{z, toQuestion + uint16(q.name.len-len(z.apex))}
}

// copySigned is copy for the answer a of the entry e in a table of signed answers.
func (r *responder) copySigned(v *view, z *zoneAnswers, buf []byte, e entry, a answer, delta int) (n int, ok bool) {
	q := &r.q
	if q.qtype == dns.TypeSOA && q.name.labels == z.labels {
		return r.signedSOA(v, z, buf), true
	}
	if n, ok = r.place(buf, a, delta); !ok {
		return 0, false
	}
	if q.matched > 0 {
		r.proof.cover(q.origin(z), q.name.bytes())
	}
	if a[0]&answerDenied != 0 {
		end, _ := e.answer(deniedName)
		r.proof.deny(q.origin(z), z.negTTL, end, end)
	}
	return r.prove(v, buf, n, a[0]>>2&flagAA, int(a[0]&0xF)), true
}

// signedSOA answers with the SOA record of the zone.
func (r *responder) signedSOA(v *view, z *zoneAnswers, buf []byte) int {
	q := &r.q
	clear(buf[6:headerLen])
	b, records := q.origin(z).appendSOA(buf[:q.end], z.soa.Load().ttl)
	if len(b) > q.limit {
		return r.finish(v, buf, q.end, flagAA|flagTC, dns.RcodeSuccess)
	}
	binary.BigEndian.PutUint16(buf[6:], uint16(records))
	return r.finish(v, buf, len(b), flagAA, dns.RcodeSuccess)
}

// deny answers that the name or the type of the question does not exist. See link for without.
func (r *responder) deny(v *view, z *zoneAnswers, buf []byte, rcode int, ttl uint32, without uint16) int {
	q := &r.q
	r.proof.deny(q.origin(z), ttl, q.name.bytes(), q.name.suffix(q.matched)).without = without
	clear(buf[6:headerLen])
	return r.prove(v, buf, q.end, flagAA, rcode)
}

// denySteered is absent for a signed zone.
func (r *responder) denySteered(v *view, s *steered, a *alias, buf []byte) (n int, ok bool) {
	q := &r.q
	if a == nil {
		return r.deny(v, s.zone, buf, dns.RcodeSuccess, s.negTTL, q.qtype), true
	}
	if n = q.end + len(a.chain); n > q.limit {
		return 0, false
	}
	copy(buf[q.end:], a.chain)
	clear(buf[6:headerLen])
	binary.BigEndian.PutUint16(buf[6:], a.count)
	r.proof.deny(origin{s.zone, a.apex}, s.negTTL, s.wire, s.wire).without = q.qtype
	return r.prove(v, buf, n, flagAA, dns.RcodeSuccess), true
}

// prove appends the proof to buf[:n], and finishes the answer.
func (r *responder) prove(v *view, buf []byte, n int, flags byte, rcode int) int {
	if r.proof.count > 0 {
		r.q.expanded = r.proof.negative.zoneAnswers == nil
		b, records, ok := r.proof.flush(v, buf[:n], r.q.limit)
		if n = len(b); !ok {
			flags |= flagTC
		}
		binary.BigEndian.PutUint16(buf[8:], uint16(records))
	}
	return r.finish(v, buf, n, flags, rcode)
}
