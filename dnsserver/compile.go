package dnsserver

import (
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

// zoneAnswers is the compiled form of a zone. It depends on no other zone and no decision, so it is
// valid as long as the zone's pointer is the same.
type zoneAnswers struct {
	zone   *zones.Zone // nil: every question fails
	apex   []byte
	labels int
	table  table
	signer *zones.Signer             // nil if the zone is not signed
	signed table                     // the answers with signatures, for the DO bit
	soa    atomic.Pointer[soaRecord] // the only field that changes after compiling

	// missing is the answer for names and types that are not there. It holds
	// the SOA record alone, for a question that is the apex.
	missing answer
	ttlAt   int    // of the SOA record, in the records of missing
	negTTL  uint32 // its value
	clash   []uint64

	steered [][]byte // names whose addresses a decision gives
	loose   []loose  // names with a CNAME that leads to a steered name or out of the zone

	base         *zoneAnswers // of zone.Base()
	dependencies []dependency // of the entries in table; only in the base
}

// answers returns the table for questions with or without the DO bit.
func (z *zoneAnswers) answers(do bool) *table {
	if do && z.signer != nil {
		return &z.signed
	}
	return &z.table
}

// loose is an alias whose answer depends on other zones.
type loose struct {
	name   []byte
	target []byte // where the chain leaves the zone; nil: it ends at a steered name
}

// compiler compiles a zone.
type compiler struct {
	composer
	z    *zoneAnswers
	lone *view // sees nothing but the zone
	name name
	buf  []byte // the entry
	star bool   // it is a wildcard's

	stars []star
	used  []uint32 // the other names in the answers of the entry; see dependency
}

// star is the name that a wildcard lies below.
type star struct {
	hash uint64
	rel  string
}

// unlistedType is a type that no zone contains. Its answer is used for every type that a name
// lacks.
const unlistedType = 0xFF00 - 1

// compileZone makes a zone without edits ready. yield is called every so often.
func compileZone(zone *zones.Zone, yield func()) *zoneAnswers {
	c := newCompiler(zone)
	z := c.z
	z.base = z
	c.uses = c.noteUse
	c.compileTable(yield)
	c.uses = nil // signed answers have no further names
	if z.signer != nil {
		c.dnssec = true
		c.compileTable(yield)
	}
	return z
}

// newCompiler returns the compiler of a zone whose tables are still empty.
func newCompiler(zone *zones.Zone) *compiler {
	z := &zoneAnswers{zone: zone, apex: zone.Apex(), signer: zone.Signer(), negTTL: zone.NegativeTTL()}
	z.setSerial(zone.Serial())
	c := &compiler{z: z}
	c.name.set(z.apex)
	z.labels = c.name.labels
	c.lone = &view{special: &specials{}}
	c.lone.index.build([]*zoneAnswers{z})
	c.msg.track = true
	c.compileMissing()
	return c
}

// compileTable compiles all names of the zone, with signatures if c.dnssec is set.
func (c *compiler) compileTable(yield func()) {
	t := c.z.answers(c.dnssec)
	t.yield, c.stars = yield, nil
	t.resize(c.z.zone.Records()*4/3 + 8)
	c.z.zone.Walk(func(owner []byte, sets []zones.RRset, flags zones.NodeFlags) bool {
		if hasEntry(flags) {
			c.node(owner, sets, flags)
			if place, ok := t.add(c.name.hash[0], c.buf); ok {
				c.keepDependencies(place)
			}
		}
		yield()
		return true
	})
	for _, s := range c.stars {
		if parent := t.get(s.hash, []byte(s.rel)); parent != nil {
			parent.setFlag(hasStar)
		}
	}
	t.trim()
	t.yield = nil
}

// hasEntry reports whether a name is in the tables. Glue and occluded names are not.
func hasEntry(flags zones.NodeFlags) bool {
	return flags&(zones.FlagBelowCut|zones.FlagBelowDNAME) == 0
}

// failedZone answers SERVFAIL to everything below its name.
func failedZone(apex []byte) *zoneAnswers {
	var n name
	n.set(apex)
	return &zoneAnswers{apex: apex, labels: n.labels}
}

func (c *compiler) compileMissing() {
	z := c.z
	c.msg.begin(z.apex, dns.TypeSOA, dns.ClassINET, maxMessage)
	c.negative(z, z.negTTL)
	c.out = outcome{aa: true, zone: z}
	z.missing = c.template(nil, z.labels)
	z.ttlAt = wireNameLen(z.apex)
	if z.ttlAt > 1 {
		z.ttlAt = 2 // a pointer
	}
	z.ttlAt += 4
	for w := c.msg.written; len(w) > 0; w = w[wireNameLen(w):] {
		if h, ok := below(w, z.apex, z.labels); ok {
			z.clash = append(z.clash, h)
		}
	}
}

// below returns the hash of the ancestor of n that lies one label below apex.
func below(n, apex []byte, apexLabels int) (h uint64, ok bool) {
	var w name
	w.parse(n, 0, len(n))
	if skip := w.labels - apexLabels; skip > 0 && string(w.suffix(skip)) == string(apex) {
		return w.hash[skip-1], true
	}
	return 0, false
}

// node compiles the entry of a name into c.buf.
func (c *compiler) node(owner []byte, sets []zones.RRset, flags zones.NodeFlags) {
	z := c.z
	c.name.set(owner)
	rel := owner[:len(owner)-len(z.apex)]
	head := append(append(c.buf[:0], byte(len(rel))), rel...)
	c.buf = append(head, 0, 0, 0)
	c.star = len(rel) > 1 && rel[0] == 1 && rel[1] == '*'
	c.msg.track = c.star || flags&zones.FlagDelegation != 0
	e := entry(c.buf)
	if c.star {
		c.stars = append(c.stars, star{c.name.hash[1], string(rel[2:])})
	}
	if flags&zones.FlagSteered != 0 {
		e.setFlag(isLoose)
		if !c.dnssec { // both tables have the same names
			z.steered = append(z.steered, append([]byte(nil), owner...))
		}
	}
	switch {
	case flags&zones.FlagDelegation != 0 && c.star:
		e.setFlag(isSlow | isCut)
	case flags&zones.FlagDelegation != 0:
		e.setFlag(isCut)
		c.exact(dns.TypeDS, dns.TypeDS)
		c.compose(c.lone, &c.name, dns.TypeA, dns.ClassINET, maxMessage)
		c.list(inTable, c.template(nil, c.name.labels))
	case slices.ContainsFunc(sets, func(s zones.RRset) bool { return s.Type == dns.TypeCNAME }):
		c.alias(sets)
	default:
		for _, s := range sets {
			c.plain(owner, s)
		}
		switch steered := flags&zones.FlagSteered != 0; {
		case !c.negativeClashes():
		case steered: // its TTL is the decision's
			c.list(inTable, nil)
		default:
			c.exact(unlistedType, inTable)
		}
	}
	e = entry(c.buf)
	if flags&zones.FlagHasDNAME != 0 {
		e.setFlag(isDNAME)
	}
	if len(e) > maxEntry {
		c.buf = append(c.buf[:len(head)], e.flags()|isSlow, 0, 0)
	}
}

// negativeClashes says whether the shared negative answer can't be used.
func (c *compiler) negativeClashes() bool {
	skip := c.name.labels - c.z.labels
	return !c.dnssec && skip > 0 && slices.Contains(c.z.clash, c.name.hash[skip-1])
}

// plain adds an answer that consists of a single RRset of the name.
func (c *compiler) plain(owner []byte, s zones.RRset) {
	c.msg.begin(owner, s.Type, dns.ClassINET, maxMessage)
	c.out = outcome{aa: true, zone: c.z}
	c.proof.reset()
	c.positive(c.z, owner, s)
	c.add(s.Type)
}

// exact adds the answer composed for typ as the answer to the type as.
func (c *compiler) exact(typ, as uint16) {
	if o := c.compose(c.lone, &c.name, typ, dns.ClassINET, maxMessage); c.denied() {
		c.list(deniedName, o.at.bytes())
	}
	c.add(as)
}

// add adds the answer just composed.
func (c *compiler) add(as uint16) {
	switch {
	case !c.star:
		c.list(as, c.encode())
	case c.dnssec && c.msg.count[authoritySection] > 0:
		c.list(as, nil) // a referral: the proof for the wildcard belongs before its glue
	default:
		c.list(as, c.template(c.name.bytes(), c.name.labels-1))
	}
}

// alias adds the answers of a name with a CNAME: for each type at the end of
// the chain, and for all others.
func (c *compiler) alias(sets []zones.RRset) {
	entry(c.buf).setFlag(isAlias)
	for _, s := range sets {
		c.plain(c.name.bytes(), s)
	}
	o := c.compose(c.lone, &c.name, dns.TypeA, dns.ClassINET, maxMessage)
	var types []uint16
	switch {
	case o.end == endLeft:
		c.loosen(append([]byte(nil), o.at.bytes()...))
	case o.result.Kind == zones.Delegation:
		types = append(types, dns.TypeDS)
	case o.result.Kind == zones.Success, o.result.Kind == zones.NoData, o.result.Kind == zones.Steered:
		if o.end == endSteered {
			c.loosen(nil)
			c.list(dns.TypeA, nil)
			c.list(dns.TypeAAAA, nil)
		}
		atApex := string(o.at.bytes()) == string(c.z.apex)
		if atApex {
			c.list(dns.TypeDS, nil) // the parent's, if that is served
		}
		o.result.Each(func(s zones.RRset) bool {
			if s.Type != dns.TypeCNAME && !(atApex && s.Type == dns.TypeDS) {
				types = append(types, s.Type)
			}
			return true
		})
	}
	for _, t := range types {
		c.exact(t, t)
	}
	c.exact(unlistedType, inTable)
}

func (c *compiler) loosen(target []byte) {
	entry(c.buf).setFlag(isLoose)
	if !c.dnssec {
		c.z.loose = append(c.z.loose, loose{append([]byte(nil), c.name.bytes()...), target})
	}
}

// denied reports whether the composed answer is negative and signed.
func (c *composer) denied() bool { return c.proof.negative.zoneAnswers != nil }

// encode turns the composed message into an answer. It returns nil if the message is too large, has a
// signed SOA record, or needs another proof than that of a NODATA.
func (c *composer) encode() answer {
	m := &c.msg
	if c.out.truncated || len(m.buf) > maxMessage-1024 {
		return nil
	}
	if o := &c.out; o.expanded || o.soa && c.signs(o.zone) || c.denied() && o.rcode != dns.RcodeSuccess {
		return nil
	}
	meta := byte(c.out.rcode)
	if c.out.aa {
		meta |= answerAA
	}
	if c.out.soa {
		meta |= answerSOA
	}
	if c.denied() {
		meta |= answerDenied
	}
	a := make(answer, answerHead, answerHead+len(m.buf)-m.start)
	a[0] = meta
	for i, n := range m.count {
		binary.BigEndian.PutUint16(a[3+2*i:], n)
	}
	return append(a, m.buf[m.start:]...)
}

// template encodes the composed message for longer questions that share its question's last base
// labels. self is a wildcard's own name, which stands for the name in the question.
func (c *compiler) template(self []byte, base int) answer {
	m := &c.msg
	a := c.encode()
	if a == nil || len(m.buf) > 0x3000 {
		return nil // pointers could no longer reach
	}
	var relocs []uint16
	for _, at := range m.pointers {
		if self == nil || binary.BigEndian.Uint16(m.buf[at:]) != toQuestion {
			relocs = append(relocs, at-uint16(m.start))
		}
	}
	var clashes []uint32
	ancestor := c.name.suffix(c.name.labels - base)
	for rest := m.written; len(rest) > 0; {
		w := rest[:wireNameLen(rest)]
		rest = rest[len(w):]
		if h, ok := below(w, ancestor, base); ok {
			if self != nil && h == c.name.hash[0] {
				return nil // the wildcard, or below it
			}
			clashes = append(clashes, uint32(h>>32))
		}
	}
	if len(relocs) > 255 || len(clashes) > 255 {
		return nil
	}
	a[1], a[2] = byte(len(relocs)), byte(len(clashes))
	for _, r := range relocs {
		a = binary.LittleEndian.AppendUint16(a, r)
	}
	for _, h := range clashes {
		a = binary.LittleEndian.AppendUint32(a, h)
	}
	return a
}

// list adds an answer to the entry.
func (c *compiler) list(typ uint16, a answer) {
	if len(a) > 0xFFFF {
		a = nil
	}
	c.buf = binary.LittleEndian.AppendUint16(c.buf, typ)
	c.buf = binary.LittleEndian.AppendUint16(c.buf, uint16(len(a)))
	c.buf = append(c.buf, a...)
	n := c.buf[2+int(c.buf[0]):]
	binary.LittleEndian.PutUint16(n, binary.LittleEndian.Uint16(n)+1)
}
