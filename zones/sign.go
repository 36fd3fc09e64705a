package zones

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/miekg/dns"
)

// maxKeyTTL limits the TTL of DNSKEY, CDS and CDNSKEY records, which otherwise is that of the SOA
// record. A rollover waits for it.
const maxKeyTTL = 3600

// madeBySigner reports whether records of a type in a zone file are replaced or dropped when the
// zone is signed.
func madeBySigner(typ uint16, apex bool) bool {
	switch typ {
	case dns.TypeRRSIG, dns.TypeNSEC, dns.TypeNSEC3, dns.TypeNSEC3PARAM:
		return true
	case dns.TypeCDS, dns.TypeCDNSKEY, dns.TypeZONEMD: // a digest would not match the signed zone (RFC 8976)
		return apex
	}
	return false
}

// Sign returns the signed form of a zone that already has its steered names. It has DNSKEY, CDS and
// CDNSKEY records, an NSEC chain, and signatures for all but the steered RRsets (RFC 4035 §2). Its
// digest and its number of records remain those of the file.
//
// Signatures in reusable, which may be nil, are not computed again. They never change the result.
func (z *Zone) Sign(signer *Signer, reusable Signatures, opt Options) *Zone {
	pace := newPacer(opt.Yield)
	signed := z.withKeys(signer.keys, pace)
	b := chainBuilder{chain: &chain{signer: signer}, reusable: reusable, ttl: z.negTTL, pace: pace}
	b.reserve(signed)
	// An NSEC record needs the next name, so each name is added when the walk reaches the next.
	var (
		owner []byte
		sets  []RRset
		flags NodeFlags
	)
	signed.Walk(func(next []byte, nextSets []RRset, nextFlags NodeFlags) bool {
		if inChain(nextFlags) {
			if owner != nil {
				b.add(owner, sets, flags, next)
			}
			owner, sets, flags = append(owner[:0], next...), append(sets[:0], nextSets...), nextFlags
		}
		return true
	})
	b.add(owner, sets, flags, z.apex)
	signed.chain = b.chain
	return signed
}

// inChain reports whether a name has an NSEC record (RFC 4035 §2.3).
func inChain(flags NodeFlags) bool { return flags&(FlagEmpty|FlagBelowCut|FlagBelowDNAME) == 0 }

// withKeys returns a copy of the zone that has the records of the keys at its apex.
func (z *Zone) withKeys(keys []*Key, pace *pacer) *Zone {
	c := *z
	c.data, c.index = make([]byte, 0, len(z.data)+512), newIndex(len(z.index.slots)*4/5+1)
	var sets []RRset
	for d := z.data; len(d) > 0; pace.tick() {
		n := nodeAt(d, 0)
		apex := n.flags&FlagApex != 0
		sets, d = sets[:0], n.data
		for range n.sets {
			var s RRset
			if s, d = readSet(d); !madeBySigner(s.Type, apex) && (!apex || s.Type != dns.TypeDNSKEY) {
				sets = append(sets, s)
			}
		}
		if apex {
			sets = append(sets, z.keySets(keys)...)
			slices.SortFunc(sets, func(a, b RRset) int { return cmp.Compare(a.Type, b.Type) })
		}
		c.index.add(n.rel, uint32(len(c.data)))
		c.data = appendNode(c.data, n.rel, n.flags, sets)
	}
	return &c
}

// keySets returns the DNSKEY RRset, which includes the keys in the zone file (RFC 8901), and the CDS
// and CDNSKEY records of the first key (RFC 7344).
func (z *Zone) keySets(keys []*Key) []RRset {
	inFile, _ := z.RRset(z.apex, dns.TypeDNSKEY)
	published := slices.Collect(inFile.All())
	for _, k := range keys {
		published = append(published, k.rdata)
	}
	first := keys[0]
	digest := sha256.Sum256(slices.Concat(z.apex, first.rdata)) // RFC 4034 §5.1.4
	ds := append(binary.BigEndian.AppendUint16(nil, first.tag), first.DNSKEY.Algorithm, dns.SHA256)
	ttl := min(z.SOA().TTL, maxKeyTTL)
	return []RRset{
		NewRRset(z.apex, dns.TypeDNSKEY, ttl, published...),
		NewRRset(z.apex, dns.TypeCDS, ttl, append(ds, digest[:]...)),
		NewRRset(z.apex, dns.TypeCDNSKEY, ttl, first.rdata),
	}
}

// chainBuilder appends the names of a zone to a chain, in canonical order.
type chainBuilder struct {
	*chain
	reusable Signatures
	ttl      uint32 // of NSEC records (RFC 9077)
	pace     *pacer

	// Buffers, so that reused signatures allocate nothing.
	types         []uint16
	nsec, message []byte
}

// reserve allocates the chain at once: growing it would copy megabytes without a pause.
func (b *chainBuilder) reserve(z *Zone) {
	names, signatures, octets := 0, 3*len(b.signer.keys), 0
	z.Walk(func(owner []byte, sets []RRset, flags NodeFlags) bool {
		b.pace.tick()
		if inChain(flags) {
			names, signatures, octets = names+1, signatures+len(sets)+1, octets+len(owner)
		}
		return true
	})
	const perName, perSignature = 24, 29 + signatureSize // octets besides names, for usual types
	b.data = make([]byte, 0, 2*octets+names*perName+signatures*(perSignature+len(z.apex)))
	b.keys = make([]byte, 0, octets-names*len(z.apex))
	b.links, b.stored, b.index = make([]link, 0, names), make([]stored, 0, signatures), newIndex(names)
}

// add appends a name with its NSEC record and its signatures. It modifies sets.
func (b *chainBuilder) add(owner []byte, sets []RRset, flags NodeFlags, next []byte) {
	b.types = append(b.types[:0], dns.TypeRRSIG, dns.TypeNSEC)
	if flags&FlagDelegation != 0 { // the NS records are listed but not signed, glue is neither
		b.types = append(b.types, typeNS)
		sets = slices.DeleteFunc(sets, func(s RRset) bool { return s.Type != typeDS })
	}
	for _, s := range sets {
		b.types = append(b.types, s.Type)
	}
	slices.Sort(b.types)
	b.nsec = appendBitmap(append(append(b.nsec[:0], 0, 0), next...), b.types)
	binary.BigEndian.PutUint16(b.nsec, uint16(len(b.nsec)-2))
	steered := flags&FlagSteered != 0

	l := link{node: uint32(len(b.data)), key: uint32(len(b.keys))}
	b.keys = appendKey(b.keys, owner[:len(owner)-len(b.signer.apex)])
	l.keyEnd = uint32(len(b.keys))
	b.links = append(b.links, l)
	b.index.add(owner, l.node)

	count := len(sets) + 2
	if steered {
		count--
	}
	b.data = appendNodeHead(b.data, owner, flags, count)
	b.data = append(appendSetHead(b.data, 0, b.ttl, 1, len(b.nsec)), b.nsec...)
	for _, typ := range b.types {
		switch {
		case typ == dns.TypeNSEC && !steered:
			b.sign(owner, RRset{Type: typ, TTL: b.ttl, count: 1, data: b.nsec})
		case len(sets) > 0 && sets[0].Type == typ:
			b.sign(owner, sets[0])
			sets = sets[1:]
		}
	}
}

// sign appends the signatures of an RRset.
func (b *chainBuilder) sign(owner []byte, set RRset) {
	set.Owner = owner
	keys := b.signer.keysFor(set.Type)
	if len(keys) > 1 { // records in canonical order
		keys = slices.SortedFunc(slices.Values(keys), func(x, y *Key) int {
			return bytes.Compare(b.signer.appendHead(nil, x, set), b.signer.appendHead(nil, y, set))
		})
	}
	for i, k := range keys {
		b.message = b.signer.appendHead(b.message[:0], k, set)
		head := len(b.message)
		b.message = appendCanonical(b.message, set)
		size := len(b.message)
		b.message = append(b.message, k.rdata...) // key tags are not unique
		sum := sha256.Sum256(b.message)
		id := signatureID(sum[:])
		signature := b.reusable.get(id)
		b.pace.tick()
		if signature == nil {
			signature = k.sign(b.message[:size])
			b.pace.check()
		}
		if i == 0 {
			b.data = appendSetHead(b.data, set.Type, set.TTL, len(keys), len(keys)*(2+head+signatureSize))
		}
		b.data = binary.BigEndian.AppendUint16(b.data, uint16(head+signatureSize))
		b.data = append(b.data, b.message[:head]...)
		b.stored = append(b.stored, stored{id, uint32(len(b.data))})
		b.data = append(b.data, signature...)
	}
}
