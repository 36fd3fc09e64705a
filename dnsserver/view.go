package dnsserver

import (
	"cmp"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// view is the data for all answers at a point in time. It never changes; two views share their
// common parts.
type view struct {
	set      *settings
	counters *counters
	data     Data
	zones    []*zoneAnswers // those of data, then the failed zones
	index    zoneIndex
	special  *specials
	steered  []*steered       // by number; see specials
	direct   []*steered       // of a steered name's slot in special
	unsigned map[int]*steered // replace those in steered once they are signed; see Server.signPending
	groups   *classifier
	ahead    map[*zones.Zone]*zoneAnswers // compiled and not served yet; see Server.Prepare
}

// find returns the deepest zone that a name is in, or nil. A question for DS at
// a zone's apex belongs to the parent zone (RFC 4035 §3.1.4.1).
func (v *view) find(n *name, qtype uint16) *zoneAnswers {
	z, _ := v.index.find(n, qtype)
	return z
}

// zoneIndex finds zones by name: an open-addressed table like that of a zone.
type zoneIndex struct {
	slots  []uint64 // upper half of the hash; index + 1, or 0 for a free slot
	zones  []*zoneAnswers
	nested []bool // another zone lies below
	depths [2]uint64
	top    int // labels of the deepest zone's name
}

func (x *zoneIndex) build(zs []*zoneAnswers) {
	x.zones = zs
	x.nested = make([]bool, len(zs))
	x.slots = make([]uint64, 2*len(zs)+1)
	var n name
	for i, z := range zs {
		n.set(z.apex)
		x.depths[n.labels/64] |= 1 << (n.labels % 64)
		x.top = max(x.top, n.labels)
		at := (n.hash[0] >> 32) * uint64(len(x.slots)) >> 32
		for x.slots[at] != 0 {
			if at++; at == uint64(len(x.slots)) {
				at = 0
			}
		}
		x.slots[at] = n.hash[0]&^0xFFFFFFFF | uint64(i+1)
	}
	for _, z := range zs {
		n.set(z.apex)
		for skip := 1; skip <= n.labels; skip++ {
			if i, ok := x.get(&n, skip); ok {
				x.nested[i] = true
			}
		}
	}
}

func (x *zoneIndex) get(n *name, skip int) (i int, ok bool) {
	h := n.hash[skip]
	for at := (h >> 32) * uint64(len(x.slots)) >> 32; ; {
		s := x.slots[at]
		if s == 0 {
			return 0, false
		}
		if s>>32 == h>>32 {
			i := int(uint32(s)) - 1
			if string(x.zones[i].apex) == string(n.suffix(skip)) {
				return i, true
			}
		}
		if at++; at == uint64(len(x.slots)) {
			at = 0
		}
	}
}

// find returns the zone and whether another zone lies below it.
func (x *zoneIndex) find(n *name, qtype uint16) (z *zoneAnswers, nested bool) {
	for skip := max(0, n.labels-x.top); skip <= n.labels; skip++ {
		depth := n.labels - skip
		if x.depths[depth/64]&(1<<(depth%64)) == 0 {
			continue
		}
		i, ok := x.get(n, skip)
		if !ok {
			continue
		}
		if skip == 0 && qtype == dns.TypeDS {
			z, nested = x.zones[i], x.nested[i]
			continue
		}
		return x.zones[i], x.nested[i]
	}
	return z, nested
}

// specials are the names whose answers depend on more than their zone: steered names, and aliases
// of them or of names in other zones. They change only with the zones; decisions only change the
// answers of steered names.
type specials struct {
	slots   []uint64  // like zoneIndex
	entries []special // the steered names first, by number
	names   []string  // theirs, canonical

	// hidden has the NSEC records of steered names that a deeper zone hides. They get no decision,
	// but remain in the chain of their own zone.
	hidden map[hiddenName]*signedSet
}

type hiddenName struct {
	zone *zoneAnswers
	wire string
}

// sameNumbers reports whether the steered names have the same numbers in other, which may be nil.
func (x *specials) sameNumbers(other *specials) bool {
	return x == other || other != nil && slices.Equal(x.names, other.names)
}

// hide signs the NSEC record of a steered name that a deeper zone hides, if its zone is signed.
func (x *specials) hide(z *zoneAnswers, wire []byte) {
	if z.signer != nil {
		nsec := z.zone.SteeredNSEC(wire, z.negTTL, false, false)
		x.hidden[hiddenName{z, string(wire)}] = &signedSet{nsec, z.signer.Sign(nsec)}
	}
}

// special is a name in specials.
type special struct {
	wire  []byte
	zone  *zoneAnswers // of the steered name; nil: composed each time
	alias *alias       // nil: it is the steered name itself
	end   int          // the steered name's number
	away  bool         // another zone has the rest of its types
}

// alias is the CNAMEs that lead to a steered name.
type alias struct {
	chain  []byte
	count  uint16
	owner  uint16 // the name that owns the addresses, as a compression pointer
	absent answer // the same CNAMEs and the SOA record, for NODATA
	ttlAt  int    // of the SOA record, in the records of absent

	signed *alias // the same for the DO bit; nil if it is composed each time
	apex   uint16 // with signatures, instead of absent: the zone of the steered name, as a compression pointer
}

// variant returns the alias for a question with or without the DO bit.
func (a *alias) variant(do bool) *alias {
	if do {
		return a.signed
	}
	return a
}

func (x *specials) start(h uint64) uint64 { return (h >> 32) * uint64(len(x.slots)) >> 32 }

func (x *specials) get(h uint64, wire []byte) *special {
	if len(x.entries) == 0 {
		return nil
	}
	for at := x.start(h); ; {
		s := x.slots[at]
		if s == 0 {
			return nil
		}
		if s>>32 == h>>32 {
			if e := &x.entries[uint32(s)-1]; string(e.wire) == string(wire) {
				return e
			}
		}
		if at++; at == uint64(len(x.slots)) {
			at = 0
		}
	}
}

// lookup is get, by a shorter way to a steered name.
func (v *view) lookup(n *name) (*steered, *special) {
	x := v.special
	if len(x.entries) == 0 {
		return nil, nil
	}
	h := n.hash[0]
	for at := x.start(h); ; {
		s := x.slots[at]
		if s == 0 {
			return nil, nil
		}
		if s>>32 == h>>32 {
			if d := v.direct[at]; d != nil {
				if string(d.wire) == string(n.bytes()) {
					return d, nil
				}
			} else if e := &x.entries[uint32(s)-1]; string(e.wire) == string(n.bytes()) {
				return nil, e
			}
		}
		if at++; at == uint64(len(x.slots)) {
			at = 0
		}
	}
}

// warmSteered is table.warm for steered names.
func (v *view) warmSteered(hashes []uint64) (sum byte) {
	if len(v.direct) == 0 {
		return 0
	}
	var all [batch]*steered
	for i, h := range hashes {
		at := v.special.start(h)
		all[i] = v.direct[at]
		sum += byte(v.special.slots[at])
	}
	for _, s := range all[:len(hashes)] {
		if s != nil {
			sum += s.room[0] + byte(s.turn)
		}
	}
	return sum
}

// star returns the special that is the wildcard below a name's ancestor.
func (x *specials) star(n *name, skip int) *special {
	if len(x.entries) == 0 {
		return nil
	}
	var buf [maxName + 2]byte
	wire := append(append(buf[:0], 1, '*'), n.suffix(skip)...)
	return x.get(wildcardHash(n.hash[skip]), wire)
}

// settle finds the specials of a view with complete zones.
func (v *view) settle() *specials {
	x := &specials{hidden: map[hiddenName]*signedSet{}}
	var n name
	var c composer
	for _, z := range v.zones {
		for _, wire := range z.steered {
			n.set(wire)
			if v.find(&n, dns.TypeA) != z {
				x.hide(z, wire)
				continue
			}
			x.entries = append(x.entries, special{wire: wire, zone: z, end: len(x.names)})
			x.names = append(x.names, zones.NameText(wire))
		}
	}
	x.fill()
	v.special = x
	var aliases []special
	for _, z := range v.zones {
		for _, l := range z.loose {
			if a, ok := v.settleAlias(&c, &n, z, l); ok {
				aliases = append(aliases, a)
			}
		}
	}
	x.entries = append(x.entries, aliases...)
	x.fill()
	return x
}

func (x *specials) fill() {
	x.slots = make([]uint64, 2*len(x.entries)+1)
	var n name
	for i := range x.entries {
		n.set(x.entries[i].wire)
		at := x.start(n.hash[0])
		for x.slots[at] != 0 {
			if at++; at == uint64(len(x.slots)) {
				at = 0
			}
		}
		x.slots[at] = n.hash[0]&^0xFFFFFFFF | uint64(i+1)
	}
}

// settleAlias follows a loose alias through all zones. ok is false where its
// own zone was right already.
func (v *view) settleAlias(c *composer, n *name, z *zoneAnswers, l loose) (s special, ok bool) {
	if l.target != nil {
		n.set(l.target)
		if v.find(n, dns.TypeA) == nil {
			return s, false
		}
	}
	n.set(l.name)
	if v.find(n, dns.TypeA) != z {
		return s, false // a deeper zone has the name
	}
	s.wire, s.away = l.name, l.target != nil
	if isStar := l.name[0] == 1 && l.name[1] == '*'; isStar {
		return s, true
	}
	var end *special
	s.alias, end = v.composeAlias(c, n, false)
	if end != nil {
		s.zone, s.end = end.zone, end.end
		s.alias.signed, _ = v.composeAlias(c, n, true)
	}
	return s, true
}

// composeAlias returns the chain from a name to a steered name, with or without signatures. It
// returns nil if the chain ends elsewhere, or must be composed each time.
func (v *view) composeAlias(c *composer, n *name, dnssec bool) (*alias, *special) {
	c.dnssec = dnssec
	o := c.compose(v, n, dns.TypeA, dns.ClassINET, maxMessage)
	if o.end != endSteered || o.expanded {
		return nil, nil
	}
	end := v.steeredAt(o)
	owner, found := c.msg.find(o.at.bytes())
	if end == nil || !found {
		return nil, nil
	}
	a := &alias{chain: slices.Clone(c.msg.buf[c.msg.start:]), count: c.msg.count[answerSection], owner: 0xC000 | owner}
	if c.signs(end.zone) {
		a.apex = c.origin(end.zone).pointer
		return a, end
	}
	a.ttlAt = len(a.chain) + 6
	if len(end.zone.apex) == 1 {
		a.ttlAt-- // the root is written, not pointed at
	}
	c.negative(end.zone, end.zone.negTTL)
	a.absent = c.encode()
	return a, end
}

// steeredAt returns the special that a composed chain ended at.
func (v *view) steeredAt(o *outcome) *special {
	if !o.result.Wildcard {
		return v.special.get(o.at.hash[0], o.at.bytes())
	}
	var n name
	n.set(o.result.Encloser)
	return v.special.star(&n, 0)
}

// negativeTTL returns the TTL of a NODATA answer at the end of a composed chain. At a steered name
// it is that of the decision for every type, so that the zone's own negative TTL does not outlast
// the decision.
func (v *view) negativeTTL(o *outcome) uint32 {
	if len(v.steered) > 0 {
		if sp := v.steeredAt(o); sp != nil && sp.alias == nil && sp.zone == o.zone {
			return v.steered[sp.end].negTTL
		}
	}
	return o.zone.negTTL
}

// next returns the following view. It compiles only new data, and calls yield regularly.
func (v *view) next(d Data, yield func()) *view {
	w := &view{set: v.set, counters: v.counters, data: d}
	sameFiles := slices.EqualFunc(d.Zones, v.data.Zones, sameBase)
	if sameFiles { // the prepared zones are still to come
		w.ahead = v.ahead
	}
	sameNames := sameFiles && slices.Equal(d.Failed, v.data.Failed) && v.special != nil
	if sameNames && slices.Equal(d.Zones, v.data.Zones) {
		w.zones, w.index, w.special = v.zones, v.index, v.special
	} else {
		w.zones = v.compileZones(d, yield)
		w.index.build(w.zones)
		if sameNames {
			w.special = v.special.in(w.zones)
		} else {
			w.special = w.settle()
		}
	}
	w.setSerials()
	var answers map[string]*policy.Answer
	var groups []policy.Group
	if d.Revision != nil {
		answers, groups = d.Revision.Answers, d.Revision.Groups
	}
	regrouped := !sameGroups(groups, v.data.Revision)
	w.steered, w.unsigned = v.compileAnswers(w.special, answers, regrouped)
	w.linkSteered()
	w.groups = v.groups
	if w.groups == nil || regrouped {
		w.groups = newClassifier(groups)
	}
	return w
}

// linkSteered fills direct.
func (v *view) linkSteered() {
	v.direct = make([]*steered, len(v.special.slots))
	for at, s := range v.special.slots {
		if number := int(uint32(s)) - 1; number >= 0 && number < len(v.steered) {
			v.direct[at] = v.steered[number]
		}
	}
}

func (v *view) compileZones(d Data, yield func()) []*zoneAnswers {
	old := make(map[*zones.Zone]*zoneAnswers, len(v.zones))
	for _, z := range v.zones {
		if z.zone != nil {
			old[z.zone] = z
			old[z.base.zone] = z.base
		}
	}
	zs := make([]*zoneAnswers, 0, len(d.Zones)+len(d.Failed))
	seen := make(map[string]bool, cap(zs))
	for _, z := range d.Zones {
		if seen[z.Name()] {
			continue
		}
		seen[z.Name()] = true
		c := cmp.Or(old[z], old[z.Base()], v.ahead[z.Base()])
		if c == nil {
			c = compileZone(z.Base(), yield)
		}
		if c.zone != z {
			c = c.withEdits(z, yield)
		}
		zs = append(zs, c)
	}
	for _, f := range d.Failed {
		if apex, err := zones.NameToWire(f); err == nil && !seen[f] {
			seen[f] = true
			zs = append(zs, failedZone(apex))
		}
	}
	return zs
}

// maxSignedAtOnce is the number of changed names that Set signs itself. That takes about 5 ms.
const maxSignedAtOnce = 32

// compileAnswers keeps the compiled form of each Answer that the view has under the same name already.
// If many signed names have changed, they keep their former answers, and unsigned has the new ones.
// That is not possible if the client groups have changed too.
func (v *view) compileAnswers(x *specials, answers map[string]*policy.Answer, regrouped bool) (all []*steered, unsigned map[int]*steered) {
	old := func(i int) *steered {
		if i < len(v.steered) {
			return v.steered[i]
		}
		return nil
	}
	sameNumbers := x.sameNumbers(v.special)
	if !sameNumbers {
		was := make(map[string]*steered, len(v.steered))
		for i, s := range v.steered {
			was[v.special.names[i]] = s
		}
		old = func(i int) *steered { return was[x.names[i]] }
	}
	all, unsigned = make([]*steered, len(x.names)), map[int]*steered{}
	var changed []int
	for i, n := range x.names {
		a, at, s := answers[n], &x.entries[i], old(i)
		sameZone := s != nil && s.zone.base == at.zone.base // edits change no steered record
		if sameZone {
			s = s.in(at.zone)
		}
		switch pending := v.unsigned[i]; {
		case sameZone && s.from == a:
			all[i] = s
		case sameZone && sameNumbers && pending != nil && pending.from == a:
			all[i], unsigned[i] = s, pending
		case sameZone && at.zone.signer != nil && s.hasDecision():
			all[i], unsigned[i], changed = s, compileSteered(at.wire, at.zone, a, v.counters), append(changed, i)
		default:
			all[i] = compileSteered(at.wire, at.zone, a, v.counters)
			if at.zone.signer != nil {
				all[i].sign(s)
			}
		}
	}
	if len(changed) <= maxSignedAtOnce || regrouped {
		for _, i := range changed {
			unsigned[i].sign(all[i])
			all[i] = unsigned[i]
			delete(unsigned, i)
		}
	}
	return all, unsigned
}

func sameGroups(groups []policy.Group, old *policy.Revision) bool {
	if old == nil {
		return len(groups) == 0
	}
	return slices.EqualFunc(groups, old.Groups, func(a, b policy.Group) bool {
		return a.Site == b.Site && slices.Equal(a.Prefixes, b.Prefixes)
	})
}
