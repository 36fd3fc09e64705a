package dnsserver

import (
	"bytes"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// This file has the parts of the composer for signed zones (RFC 4035 §3.1).

// signs reports whether the records of a zone get their signatures.
func (c *composer) signs(z *zoneAnswers) bool { return c.dnssec && z.signer != nil }

// origin returns a zone whose name is in the message.
func (c *composer) origin(z *zoneAnswers) origin {
	if at, ok := c.msg.find(z.apex); ok {
		return origin{z, 0xC000 | at}
	}
	return origin{z, 0}
}

// source returns the name that has the records of owner in the zone: owner, or the matching wildcard.
func (c *composer) source(owner []byte) []byte {
	if r := &c.out.result; r.Wildcard {
		return c.proof.wildcard(r.Encloser)
	}
	return owner
}

// putSigned adds an RRset with its signatures, or neither.
func (c *composer) putSigned(s section, owner []byte, set signedSet) bool {
	k, count := c.msg.mark(), c.msg.count
	if c.msg.set(s, owner, set.records.TTL, set.records) && c.msg.set(s, owner, set.records.TTL, set.signatures) {
		return true
	}
	c.msg.reset(k)
	c.msg.count, c.out.truncated = count, true
	return false
}

// putSignedSOA answers with the SOA record.
func (c *composer) putSignedSOA(z *zoneAnswers, ttl uint32) {
	b, records := c.origin(z).appendSOA(c.msg.buf, ttl)
	c.out.soa = len(b) <= c.msg.limit
	if c.out.soa {
		c.msg.buf = b
		c.msg.count[answerSection] += uint16(records)
	} else {
		c.out.truncated = true
	}
}

// putNSEC answers a question for NSEC, RRSIG or ANY from the NSEC record of the present name. One
// signature is enough for RRSIG, like one RRset for ANY (RFC 8482 §7). It returns false if the
// name has no NSEC record.
func (c *composer) putNSEC(v *view, z *zoneAnswers, qtype uint16) bool {
	owner := c.out.at.bytes()
	source := c.source(owner)
	var l link
	l.find(origin{zoneAnswers: z}, source)
	if !bytes.Equal(l.records.Owner, source) {
		return false
	}
	set := *c.proof.resolve(v, &l)
	switch {
	case qtype == dns.TypeRRSIG:
		set.signatures.TTL = set.records.TTL
		set = signedSet{records: set.signatures}
	case !c.dnssec:
		set.signatures = zones.RRset{}
	}
	c.putSigned(answerSection, owner, set)
	return true
}

// putDS adds the DS records of a delegation, or the proof that there are none (RFC 4035 §3.1.4).
func (c *composer) putDS(z *zoneAnswers, cut []byte) bool {
	if ds, ok := z.zone.RRset(cut, dns.TypeDS); ok {
		return c.put(authoritySection, z, cut, ds)
	}
	if c.out.expanded { // the proof for a wildcard may have the same record
		c.proof.cover(c.origin(z), cut)
		return true
	}
	// Not as a proof, whose compression pointers can't be moved for names below the cut.
	nsec, signatures, _ := z.zone.Covering(cut)
	return c.putSigned(authoritySection, cut, signedSet{nsec, signatures})
}

// prove adds the proof that the answer has collected.
func (c *composer) prove(v *view) {
	if c.out.truncated {
		c.proof.reset()
	}
	b, records, ok := c.proof.flush(v, c.msg.buf, c.msg.limit)
	c.msg.buf = b
	c.msg.count[authoritySection] += uint16(records)
	c.out.truncated = c.out.truncated || !ok
}
