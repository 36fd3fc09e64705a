package zones

import (
	"bytes"
	"cmp"
	"sort"

	"github.com/miekg/dns"
)

// All checks follow the checkers of named, knotd and nsd. A zone that all three reject is rejected.
// A zone that any of them loads is loaded, with a warning if another server rejects it or warns.
// These are always rejected: several SOA records, an SOA record below the apex, no NS record at the
// apex, signed zones without dnssec, and text that a server silently misreads.

// signedApex are the types that every signed zone has at its apex, and an unsigned zone has not
// (RFC 4035 §2, RFC 5155 §4). DS, CDS and CDNSKEY records are valid in unsigned zones too.
var signedApex = map[uint16]bool{
	dns.TypeRRSIG: true, dns.TypeDNSKEY: true, dns.TypeNSEC: true, dns.TypeNSEC3PARAM: true,
}

const signedZone = "the zone is signed with DNSSEC (%s record of %s), but its configuration has no dnssec: " +
	"validating resolvers would reject its answers. Add dnssec with the zone's key (docs/dnssec.md)"

// checker checks each owner's records before the zone is laid out.
type checker struct {
	b *builder
}

func (c *checker) errorf(h chunkRecord, format string, args ...any) {
	c.b.report.errorf(h.place(), format, args...)
}

func (c *checker) warnf(h chunkRecord, format string, args ...any) {
	c.b.report.warnf(h.place(), format, args...)
}

// ownerText returns a record's owner in presentation form.
func (b *builder) ownerText(h chunkRecord) string {
	return NameText(append(appendRel(nil, h.key()), b.apex...))
}

func (c *checker) duplicate(h, first chunkRecord) {
	c.warnf(h, "%s record of %s stands twice, first in line %d: it counts once", typeText(h.typ()), c.b.ownerText(h), first.place().line)
}

// check checks the combination of records at a name.
func (c *checker) check(g *group, rel []byte, flags NodeFlags) {
	var cname, dname, ns, ds, other, old *groupSet
	for i := range g.sets {
		s := &g.sets[i]
		switch s.typ {
		case typeCNAME:
			cname = s
			continue
		case typeDNAME:
			dname = s
		case typeNS:
			ns = s
		case typeDS:
			ds = s
		case typeSOA:
			c.checkSOA(s, flags)
		case dns.TypeRRSIG, dns.TypeNSEC: // allowed beside a CNAME (RFC 4035 §2.5)
			continue
		case dns.TypeSIG, dns.TypeNXT, dns.TypeKEY: // formerly allowed (RFC 2535 §2.3.5)
			old = s
			continue
		}
		other = s
		c.checkSet(s, rel, flags)
	}
	for _, s := range []*groupSet{cname, dname} {
		if s != nil && len(s.recs) > 1 {
			c.errorf(s.recs[1], "another %s record of %s: expected one", typeText(s.typ), c.b.ownerText(s.recs[0]))
		}
	}
	switch {
	case cname != nil && other != nil:
		c.errorf(cname.recs[0], "CNAME record of %s, which has %s records (line %d): expected no other data beside a CNAME (RFC 1034 §3.6.2)",
			c.b.ownerText(cname.recs[0]), typeText(other.typ), other.recs[0].place().line)
	case cname != nil && old != nil:
		c.warnf(cname.recs[0], "CNAME record of %s beside %s records, which Knot and NSD refuse", c.b.ownerText(cname.recs[0]), typeText(old.typ))
	case dname != nil && ns != nil && flags&FlagApex == 0:
		c.warnf(dname.recs[0], "DNAME record of %s beside NS records, which Knot refuses (RFC 6672 §2.3)", c.b.ownerText(dname.recs[0]))
	case ds != nil && ns == nil:
		c.warnf(ds.recs[0], "DS record of %s without NS records, which named refuses: expected it at a delegation (RFC 4035 §2.4)", c.b.ownerText(ds.recs[0]))
	}
	c.checkNode(g, rel, flags)
	c.checkFinalDots(g, rel, cname)
}

// checkFinalDots warns of an owner or an alias target that has the name of the zone twice. cname
// is nil if the owner has no such record.
func (c *checker) checkFinalDots(g *group, rel []byte, cname *groupSet) {
	const text = "%s has the name of the zone twice: is a final dot missing?"
	labels := c.b.apex[:len(c.b.apex)-1]
	if len(labels) == 0 {
		return // the root zone
	}
	if _, twice := below(rel, labels); twice {
		first := g.sets[0].recs[0]
		c.warnf(first, text, c.b.ownerText(first))
	}
	if cname == nil {
		return
	}
	target := cname.recs[0].rdata()
	relTarget, _ := below(target, c.b.apex)
	if _, twice := below(relTarget, labels); twice {
		c.warnf(cname.recs[0], text, NameText(target))
	}
}

// checkNode warns of a name below a DNAME record, and of an asterisk inside a name.
func (c *checker) checkNode(g *group, rel []byte, flags NodeFlags) {
	first := g.sets[0].recs[0]
	if flags&FlagBelowDNAME != 0 {
		c.warnf(first, "%s is below a DNAME record: it is never answered, and Knot and NSD refuse it (RFC 6672 §2.4)", c.b.ownerText(first))
	}
	for i := 0; i < len(rel); i += 1 + int(rel[i]) {
		if i > 0 && isWildcard(rel[i:]) {
			c.warnf(first, "%s has an asterisk inside: that is no wildcard (RFC 4592 §2.1.1)", c.b.ownerText(first))
			break
		}
	}
}

func (c *checker) checkSOA(s *groupSet, flags NodeFlags) {
	if flags&FlagApex == 0 {
		c.errorf(s.recs[0], "SOA record of %s: expected it at %s only", c.b.ownerText(s.recs[0]), NameText(c.b.apex))
	} else if len(s.recs) > 1 {
		c.errorf(s.recs[1], "another SOA record of %s: expected one", NameText(c.b.apex))
	}
}

// maxAnswer is the room for one RRset in a message of 65,535 bytes, beside the header, the
// question and EDNS.
const maxAnswer = 65535 - 1024

// checkSet warns of unusual properties of an RRset.
func (c *checker) checkSet(s *groupSet, rel []byte, flags NodeFlags) {
	h := s.recs[0]
	if size := s.size + 10*len(s.recs); size > maxAnswer { // owner (a pointer), type, class, TTL, length and rdata
		c.warnf(h, "%d %s records of %s, which take up to %d octets of an answer: one holds %d, and what does not fit is answered with no record (TC), over TCP too",
			len(s.recs), typeText(s.typ), c.b.ownerText(h), size, maxAnswer)
	}
	switch s.typ {
	case typeA, typeAAAA, dns.TypeMX:
		if !isHostname(rel, true) {
			c.warnf(h, "%s record of %s: expected a host name of letters, digits and hyphens (RFC 1123 §2.1)", typeText(s.typ), c.b.ownerText(h))
		}
	case typeNS:
		if flags&(FlagWildcard|FlagApex) == FlagWildcard {
			c.warnf(h, "NS record of the wildcard %s, which named refuses (RFC 4592 §4.2)", c.b.ownerText(h))
		}
	case dns.TypeCDS, dns.TypeCDNSKEY:
		if flags&FlagApex != 0 && !deletesDS(s.typ, h.rdata()) {
			c.warnf(h, "%s record of %s: the parent may publish a DS record for it (RFC 7344), and validating resolvers would then reject the unsigned zone",
				typeText(s.typ), c.b.ownerText(h))
		}
	case dns.TypeDNSKEY:
		for _, h := range s.recs {
			if d := h.rdata(); flags&FlagApex != 0 && c.b.algorithm != 0 && len(d) > 3 && d[3] != c.b.algorithm {
				c.errorf(h, "DNSKEY record with algorithm %d, expected %d like the keys in dnssec: every published algorithm must sign the zone (RFC 4035 §2.2)",
					d[3], c.b.algorithm)
			}
		}
	case dns.TypeHTTPS, dns.TypeSVCB:
		for _, h := range s.recs {
			if isAliasWithParameters(h.rdata()) {
				c.warnf(h, "%s record of %s with the priority 0 and parameters, which clients ignore and named refuses: expected a higher priority (RFC 9460 §2.4.2)",
					typeText(s.typ), c.b.ownerText(h))
			}
		}
	case typeDS:
		if flags&FlagApex != 0 {
			c.warnf(h, "DS record of %s, which named refuses: expected it in the parent zone", c.b.ownerText(h))
		}
		for _, h := range s.recs {
			if d := h.rdata(); len(d) > 4 {
				if want := map[uint8]int{1: 20, 2: 32, 4: 48}[d[3]]; want != 0 && len(d)-4 != want {
					c.warnf(h, "DS record of %s with a digest of %d octets, which named and Knot refuse: expected %d", c.b.ownerText(h), len(d)-4, want)
				}
			}
		}
	}
}

// deletesDS reports whether a CDS or CDNSKEY record asks the parent to delete the DS record: its algorithm is 0 (RFC 8078 §4).
func deletesDS(typ uint16, rdata []byte) bool {
	algorithm := 2
	if typ == dns.TypeCDNSKEY {
		algorithm = 3
	}
	return len(rdata) > algorithm && rdata[algorithm] == 0
}

// isHostname reports whether a name has only letters, digits and hyphens, and no hyphen at the
// start or end of a label. An owner may be a wildcard.
func isHostname(name []byte, owner bool) bool {
	if owner && isWildcard(name) {
		name = name[2:]
	}
	for len(name) > 0 && name[0] > 0 {
		n := 1 + int(name[0])
		label := name[1:n]
		for _, c := range label {
			if letter := 'a' <= c && c <= 'z'; !letter && !isDigit(c) && c != '-' {
				return false
			}
		}
		if label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
		name = name[n:]
	}
	return true
}

// checkApex requires an SOA and an NS record at the apex.
func (b *builder) checkApex() {
	var soa, ns bool
	for _, at := range b.at {
		h := b.recordAt(at)
		if h.keyLen() > 0 {
			break
		}
		soa = soa || h.typ() == typeSOA
		ns = ns || h.typ() == typeNS
	}
	if !soa {
		b.report.errorf(place{}, "no SOA record: expected one at %s", NameText(b.apex))
	}
	if !ns {
		b.report.errorf(place{}, "no NS record at %s: expected at least one", NameText(b.apex))
	}
}

// checkTargets checks the targets of NS, MX and SRV records that are inside the zone.
func (b *builder) checkTargets(z *Zone) {
	t := targets{b: b, z: z, hosts: map[string]bool{}}
	z.Walk(func(owner []byte, sets []RRset, flags NodeFlags) bool {
		b.pace.tick()
		if flags&(FlagBelowCut|FlagBelowDNAME) != 0 {
			return true
		}
		for _, s := range sets {
			skip := map[uint16]int{typeNS: 0, dns.TypeMX: 2, dns.TypeSRV: 6}
			at, ok := skip[s.Type]
			if !ok {
				continue
			}
			for rdata := range s.All() {
				if len(rdata) > at {
					t.check(s, flags, rdata, rdata[at:])
				}
			}
		}
		return true
	})
}

type targets struct {
	b     *builder
	z     *Zone
	hosts map[string]bool // targets of MX and SRV records that already have a warning
}

// check checks a target, which is in canonical wire form.
func (t targets) check(s RRset, flags NodeFlags, rdata, target []byte) {
	at := func() place { return t.b.find(s, rdata) }
	name := func() string {
		return typeText(s.Type) + " record of " + NameText(s.Owner) + " with " + NameText(target)
	}
	if !isHostname(target, false) {
		t.b.report.warnf(at(), "%s: expected a host name of letters, digits and hyphens (RFC 1123 §2.1)", name())
	}
	fault, fatal := t.fault(s.Type, target)
	switch {
	case fault == "", len(t.b.report.warnings) > maxProblems && !fatal:
	case fatal && flags&FlagApex != 0:
		t.b.report.errorf(at(), "%s, %s", name(), fault)
	case s.Type == typeNS:
		t.b.report.warnf(at(), "%s, %s", name(), fault)
	default:
		if host := NameText(target); !t.hosts[host] { // once, for a zone with many MX records
			t.hosts[host] = true
			t.b.report.warn(located{at(), name() + ", " + fault, host})
		}
	}
}

// fault returns why a target has no address; "" if it has an address or is in another zone. A fatal
// fault is an error for the zone's own name servers.
func (t targets) fault(typ uint16, target []byte) (text string, fatal bool) {
	r := t.z.Lookup(target, typeA)
	aaaa := t.z.Lookup(target, typeAAAA)
	switch {
	case r.Kind == Outside, r.Kind == Success, aaaa.Kind == Success:
		return "", false
	case r.Kind == CNAME:
		return "which is an alias: expected a name with addresses (RFC 2181 §10.3)", false
	case r.Kind == DNAME:
		return "which is below the DNAME record of " + NameText(r.RRset.Owner) + ": expected a name with addresses", typ == typeNS
	case r.Kind == Delegation:
		_, a := t.z.RRset(target, typeA)
		_, b := t.z.RRset(target, typeAAAA)
		if typ == typeNS && !a && !b {
			return "without glue: expected its A or AAAA record here", false
		}
		return "", false
	}
	return "which has no A or AAAA record in the zone", false
}

// find returns the file and line of a record of the zone.
func (b *builder) find(s RRset, rdata []byte) place {
	rel, _ := below(s.Owner, b.apex)
	key := appendKey(nil, rel)
	i := sort.Search(len(b.at), func(i int) bool {
		h := b.recordAt(b.at[i])
		return cmp.Or(bytes.Compare(h.key(), key), cmp.Compare(h.typ(), s.Type), bytes.Compare(h.rdata(), rdata)) >= 0
	})
	if i == len(b.at) {
		return place{}
	}
	return b.recordAt(b.at[i]).place()
}
