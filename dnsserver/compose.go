package dnsserver

import (
	"bytes"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// maxChain is the number of CNAMEs in an answer, including synthesized CNAMEs. The resolver follows
// the rest of a longer chain itself. Knot DNS has the same limit.
const maxChain = 5

// maxAdditional limits the names whose addresses an answer has in its additional section.
const maxAdditional = 32

// composer builds the answer to a question by RFC 1034 §4.3.2, also across zones. It builds every
// answer, either at compile time or on request.
type composer struct {
	msg message
	cur name // the name that a chain has come to
	out outcome

	dnssec bool  // the question has the DO bit
	proof  proof // the caller of compose must add it with prove

	seen    [maxChain]uint64 // hashes of the names that own a CNAME in the answer
	dnames  []uint64         // hashes of the names that own a DNAME in the answer
	targets [][]byte         // names whose addresses are in the additional section
	owner   [maxName + 1]byte

	uses func(name []byte) // gets the other names whose records an answer may have; may be nil
}

// outcome is how composing ended.
type outcome struct {
	rcode     int
	aa        bool
	truncated bool
	soa       bool // the last record is an SOA record
	end       ending
	matched   int  // see question
	expanded  bool // the proof has an NSEC record for a wildcard that matched

	// For endSteered, and where the last name was looked up in a zone at all.
	zone   *zoneAnswers
	result zones.Result
	at     *name // the name that the chain has come to
	hops   int
}

type ending uint8

const (
	endWhole   ending = iota // the message is complete
	endSteered               // at is steered: its addresses are still to be added
	endLeft                  // at, the target of the last CNAME, is in none of the zones
)

// compose answers a question that names a type which zones can hold. The
// records are in c.msg afterwards, limited to limit octets with the question.
func (c *composer) compose(v *view, q *name, qtype, qclass uint16, limit int) *outcome {
	c.msg.begin(q.bytes(), qtype, qclass, limit)
	c.out = outcome{aa: true, at: q}
	c.dnames = c.dnames[:0]
	c.proof.reset()
	for c.step(v, qtype) {
	}
	return &c.out
}

// release lets go of the zones that the last answer was made from.
func (c *composer) release() {
	clear(c.targets[:cap(c.targets)])
	c.out = outcome{}
	c.proof.reset()
}

// step adds the answer for the present name of the chain. It returns true if that is a CNAME to
// follow.
func (c *composer) step(v *view, qtype uint16) bool {
	o := &c.out
	z := v.find(o.at, qtype)
	if z == nil || z.zone == nil {
		switch {
		case o.hops > 0:
			o.end = endLeft
		case z == nil:
			o.rcode, o.aa = dns.RcodeRefused, false
		default:
			o.rcode, o.aa = dns.RcodeServerFailure, false
		}
		return false
	}
	o.zone = z
	n := o.at.bytes()
	o.result = z.zone.Lookup(n, qtype)
	r := &o.result
	if o.hops > 0 && c.uses != nil {
		c.uses(c.source(n))
	}
	if o.hops == 0 && (r.Wildcard || r.Kind == zones.DNAME) {
		o.matched = o.at.labelsBelow(r.Encloser)
	}
	if r.Wildcard && c.signs(z) {
		o.expanded = true
		c.proof.cover(c.origin(z), n)
	}
	if besideCNAME(qtype) && z.signer != nil && r.Kind != zones.Delegation && c.putNSEC(v, z, qtype) {
		return false
	}
	switch r.Kind {
	case zones.Success:
		if r.RRset.Type != dns.TypeDNAME || !slices.Contains(c.dnames, o.at.hash[0]) { // else it led here
			c.positive(z, n, r.RRset)
		}
	case zones.NoData:
		c.negative(z, v.negativeTTL(o))
	case zones.NXDomain:
		o.rcode = dns.RcodeNameError
		c.negative(z, z.zone.NegativeTTL())
	case zones.Delegation:
		o.aa = o.hops > 0
		c.referral(v, z, r.RRset)
	case zones.CNAME:
		if besideCNAME(qtype) {
			c.negative(z, z.zone.NegativeTTL())
			return false
		}
		return o.hops < maxChain && c.follow(r.RRset, nil)
	case zones.DNAME:
		return o.hops < maxChain && c.redirect(r.RRset, qtype)
	case zones.Steered:
		o.end = endSteered
	default:
		o.rcode, o.aa = dns.RcodeServerFailure, false
	}
	return false
}

// put adds an RRset of a zone that the answer is not whole without.
func (c *composer) put(s section, z *zoneAnswers, owner []byte, set zones.RRset) bool {
	if c.signs(z) {
		return c.putSigned(s, owner, signedSet{set, z.zone.Signatures(c.source(owner), set.Type)})
	}
	return c.putUnsigned(s, owner, set.TTL, set)
}

func (c *composer) putUnsigned(s section, owner []byte, ttl uint32, set zones.RRset) bool {
	if c.msg.set(s, owner, ttl, set) {
		return true
	}
	c.out.truncated = true
	return false
}

// positive adds the RRset that was asked for. A signed answer gets no additional addresses: each
// would need a signature, and resolvers ask for them anyway.
func (c *composer) positive(z *zoneAnswers, owner []byte, set zones.RRset) {
	switch {
	case set.Type == dns.TypeSOA && c.signs(z):
		c.putSignedSOA(z, set.TTL)
	case set.Type == dns.TypeSOA:
		c.putSOA(answerSection, z, set.TTL)
	case c.put(answerSection, z, owner, set) && !c.signs(z) && !c.out.expanded:
		c.additional(z, set)
	}
}

// negative adds the zone's SOA record. Its TTL limits the caching of the answer (RFC 2308 §3).
func (c *composer) negative(z *zoneAnswers, ttl uint32) {
	if c.signs(z) {
		c.proof.deny(c.origin(z), ttl, c.out.at.bytes(), c.out.result.Encloser)
	} else {
		c.putSOA(authoritySection, z, ttl)
	}
}

// absent ends an answer for a steered name that has no address of the type.
func (c *composer) absent(v *view, s *steered, qtype uint16) {
	switch {
	case !c.signs(s.zone):
		c.negative(s.zone, s.negTTL)
	case qtype == dns.TypeANY: // no NSEC record can deny all types
		c.putNSEC(v, s.zone, qtype)
	default:
		c.proof.deny(c.origin(s.zone), s.negTTL, c.out.at.bytes(), c.out.result.Encloser).without = qtype
	}
}

// putSOA adds the zone's SOA record with the serial that is served.
func (c *composer) putSOA(s section, z *zoneAnswers, ttl uint32) {
	c.out.soa = c.putUnsigned(s, z.apex, ttl, z.zone.SOA())
	if c.out.soa {
		z.putSerial(c.msg.buf)
	}
}

// follow adds a CNAME, which may be synthesized from a DNAME, and continues at its target.
func (c *composer) follow(set zones.RRset, synthesized []byte) bool {
	o := &c.out
	target := synthesized
	if target == nil {
		if !c.put(answerSection, o.zone, o.at.bytes(), set) {
			return false
		}
		set.Each(func(rdata []byte) bool { target = rdata; return false })
	} else if !c.msg.one(answerSection, o.at.bytes(), dns.TypeCNAME, set.TTL, target) {
		o.truncated = true
		return false
	}
	c.seen[o.hops] = o.at.hash[0]
	c.cur.set(target)
	o.at = &c.cur
	for _, h := range c.seen[:o.hops+1] {
		if h == c.cur.hash[0] {
			return false
		}
	}
	o.hops++
	return true
}

// redirect adds a DNAME, unless the answer has it already, and the CNAME synthesized from it, and
// goes to the target (RFC 6672 §3.2).
func (c *composer) redirect(set zones.RRset, qtype uint16) bool {
	o := &c.out
	n := o.at.bytes()
	keep := len(n) - len(set.Owner)
	if owner := o.at.hash[o.at.labelsBelow(set.Owner)]; !slices.Contains(c.dnames, owner) {
		if !c.put(answerSection, o.zone, set.Owner, set) {
			return false
		}
		c.dnames = append(c.dnames, owner)
	}
	var target []byte
	set.Each(func(rdata []byte) bool { target = rdata; return false })
	if keep+len(target) > maxName {
		o.rcode = dns.RcodeYXDomain
		return false
	}
	made := append(append(c.owner[:0], n[:keep]...), target...)
	// A target below the owner would lead to the same DNAME again and again.
	last := qtype == dns.TypeCNAME || bytes.HasSuffix(target, set.Owner)
	return c.follow(set, made) && !last
}

// referral names the servers of a delegated zone, with their addresses. Those
// below the cut can't be found otherwise, so the answer is not whole without
// them (RFC 9471).
func (c *composer) referral(v *view, z *zoneAnswers, ns zones.RRset) {
	if !c.putUnsigned(authoritySection, ns.Owner, ns.TTL, ns) || c.signs(z) && !c.putDS(z, ns.Owner) {
		return
	}
	c.prove(v) // before the additional section
	c.targets = c.targets[:0]
	for _, inside := range [...]bool{true, false} {
		ns.Each(func(target []byte) bool {
			if bytes.HasSuffix(target, ns.Owner) != inside || !c.once(target) {
				return true
			}
			for _, typ := range [...]uint16{dns.TypeA, dns.TypeAAAA} {
				set, ok := z.zone.RRset(target, typ)
				switch {
				case !ok:
				case !c.msg.set(additionalSection, target, set.TTL, set):
					c.out.truncated = c.out.truncated || inside
				case c.signs(z): // glue has no signatures, but other addresses of the zone do
					c.msg.set(additionalSection, target, set.TTL, z.zone.Signatures(target, typ))
				}
			}
			return true
		})
	}
}

// additional adds the addresses of the names that a set's records point to, as
// far as they are in this zone and there is room (RFC 1034 §4.3.2 step 6).
func (c *composer) additional(z *zoneAnswers, set zones.RRset) {
	skip := 0
	switch set.Type {
	case dns.TypeNS:
	case dns.TypeMX:
		skip = 2
	case dns.TypeSRV:
		skip = 6
	default:
		return
	}
	c.targets = c.targets[:0]
	set.Each(func(rdata []byte) bool {
		target := rdata[skip:]
		if !c.once(target) {
			return true
		}
		for _, typ := range [...]uint16{dns.TypeA, dns.TypeAAAA} {
			a, ok := z.zone.RRset(target, typ)
			if ok && set.Type != dns.TypeNS {
				// Glue is no data of this zone.
				f, _ := z.zone.Flags(target)
				ok = f&(zones.FlagBelowCut|zones.FlagDelegation|zones.FlagBelowDNAME) == 0
			}
			if ok {
				c.msg.set(additionalSection, target, a.TTL, a)
			}
		}
		return true
	})
}

// once reports whether a target is new and within the limit.
func (c *composer) once(target []byte) bool {
	if len(c.targets) == maxAdditional {
		return false
	}
	for _, t := range c.targets {
		if bytes.Equal(t, target) {
			return false
		}
	}
	c.targets = append(c.targets, target)
	if c.uses != nil {
		c.uses(target)
	}
	return true
}
