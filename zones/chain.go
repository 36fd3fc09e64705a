package zones

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/miekg/dns"
)

// chain holds the NSEC records and the signatures of a signed zone. Each name with an NSEC record
// has a node in the format of node.go, under its absolute name. Its first RRset is the NSEC record,
// with the type 0. The others are the signatures, each under the type that it covers.
//
// The NSEC record of a steered name lacks the types A and AAAA, and has no signature.
type chain struct {
	signer *Signer
	data   []byte
	index  index
	links  []link   // in canonical order
	keys   []byte   // sort keys of the links
	stored []stored // all signatures in data
}

// link is a name of the chain.
type link struct {
	node        uint32 // offset in data
	key, keyEnd uint32 // offsets in keys
}

// Signer returns the signer of a zone from Sign, or nil if the zone is not signed.
func (z *Zone) Signer() *Signer {
	if z == nil || z.chain == nil {
		return nil
	}
	return z.chain.signer
}

// Signatures returns the RRSIG records that cover an RRset of a signed zone. There are none for glue,
// for the NS records of a delegation, and for the addresses and the NSEC record of a steered name.
// It allocates nothing.
func (z *Zone) Signatures(owner []byte, typ uint16) RRset {
	off, ok := z.chain.index.get(z.chain.data, owner)
	if !ok || typ == 0 {
		return RRset{}
	}
	return signaturesOf(z.editedLink(nodeAt(z.chain.data, off)), typ)
}

func signaturesOf(n node, typ uint16) RRset {
	set, ok := n.find(typ)
	if !ok {
		return RRset{}
	}
	set.Owner, set.Type = n.rel, dns.TypeRRSIG
	return set
}

// Covering returns the NSEC record that matches or covers a name of a signed zone (RFC 4035
// §3.1.3), with its signatures. If its owner is steered, the record is incomplete and unsigned: use
// SteeredNSEC. It allocates nothing.
func (z *Zone) Covering(name []byte) (nsec, signatures RRset, steered bool) {
	c := z.chain
	off, exact := c.index.get(c.data, name)
	if !exact {
		rel, _ := below(name, z.apex)
		off = c.before(rel)
	}
	n := z.editedLink(nodeAt(c.data, off))
	nsec, _ = readSet(n.data)
	nsec.Owner, nsec.Type = n.rel, dns.TypeNSEC
	return nsec, signaturesOf(n, dns.TypeNSEC), n.flags&FlagSteered != 0
}

// before returns the offset of the last node before a relative name. No name is before the apex.
func (c *chain) before(rel []byte) uint32 {
	var buf [2 * maxName]byte
	key := appendKey(buf[:0], rel)
	follows := func(i int) bool { return bytes.Compare(c.keys[c.links[i].key:c.links[i].keyEnd], key) > 0 }
	if len(c.links) > 1 && follows(1) { // such as the wildcard below the apex, which most NXDOMAINs deny
		return c.links[0].node
	}
	return c.links[sort.Search(len(c.links), follows)-1].node
}

// SteeredNSEC returns the NSEC record of a steered name of a signed zone, for the address types that
// are answered now.
func (z *Zone) SteeredNSEC(owner []byte, ttl uint32, hasA, hasAAAA bool) RRset {
	nsec, _, _ := z.Covering(owner)
	types := []uint16{dns.TypeRRSIG, dns.TypeNSEC}
	static := z.Lookup(owner, typeANY)
	static.Each(func(s RRset) bool {
		types = append(types, s.Type)
		return true
	})
	if hasA {
		types = append(types, typeA)
	}
	if hasAAAA {
		types = append(types, typeAAAA)
	}
	slices.Sort(types)
	return NewRRset(nsec.Owner, dns.TypeNSEC, ttl, appendBitmap(slices.Clone(nextName(nsec)), types))
}

// nextName returns the next name in an NSEC record.
func nextName(nsec RRset) []byte {
	rdata := nsec.data[2:]
	end := 0
	for rdata[end] != 0 {
		end += 1 + int(rdata[end])
	}
	return rdata[:end+1]
}

// appendBitmap appends the type bit maps of an NSEC record (RFC 4034 §4.1.2). types must be sorted.
func appendBitmap(b []byte, types []uint16) []byte {
	window := -1 // offset of the last window
	for _, typ := range types {
		high, low := uint8(typ>>8), uint8(typ)
		if window < 0 || b[window] != high {
			window = len(b)
			b = append(b, high, 0)
		}
		for ; b[window+1] <= low/8; b[window+1]++ {
			b = append(b, 0)
		}
		b[len(b)-1] |= 0x80 >> (low % 8)
	}
	return b
}

// appendRecord appends rdata with its length.
func appendRecord(b, rdata []byte) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(rdata))), rdata...)
}
