package transfer

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// namesPerSlice is the number of names that are read between two pauses for queries.
const namesPerSlice = 256

// Content is a zone as it is answered now, except for its serial. It is immutable, and shares the
// static records with the zone.
type Content struct {
	zone    *zones.Zone
	static  [32]byte       // digest of the records of the base that do not depend on a revision
	steered []*steeredName // in canonical order
	digest  [32]byte
	answers uint64
}

// NewContent returns the content of a zone with the answers of a revision. previous may be nil. If it
// has the same base, only changed RRsets are built and signed. It fails if a steered name has no
// answer, as on a node that waits for peers.
func NewContent(z *zones.Zone, r *policy.Revision, previous *Content) (*Content, error) {
	if previous == nil || previous.zone.Base() != z.Base() {
		previous = staticContent(z.Base())
	}
	c := &Content{zone: z, static: previous.static, steered: slices.Clone(previous.steered)}
	digest := sha256.New()
	digest.Write(c.static[:])
	for _, owner := range z.Edited() {
		digest.Write(staticAt(z, owner))
		// The checksum of addresses that equal those of the file cancels out.
		c.answers ^= addressChecksum(owner, addressesAt(z, owner)) ^ addressChecksum(owner, addressesAt(z.Base(), owner))
	}
	for i, name := range c.steered {
		var a *policy.Answer
		if r != nil {
			a = r.Answers[name.text]
		}
		if a == nil || a.Fail && a.Last == nil {
			return nil, fmt.Errorf("%s has no answer yet", name.text)
		}
		if a != name.answer {
			c.steered[i] = name.with(z, a)
		}
		digest.Write(c.steered[i].digest[:])
		c.answers ^= c.steered[i].checksum
	}
	digest.Sum(c.digest[:0])
	return c, nil
}

// Digest returns a hash of all records and signatures, also of those that an override hides. It does
// not depend on the serial.
func (c *Content) Digest() [32]byte { return c.digest }

// Answers returns a checksum of the addresses of the steered and the overridden names, without their
// signatures; 0 if there are none.
func (c *Content) Answers() uint64 { return c.answers }

// SameExceptTexts reports whether two contents have the same zone and addresses, so that at most the
// TXT values of updates differ.
func (c *Content) SameExceptTexts(other *Content) bool {
	return c.static == other.static && c.answers == other.answers
}

// staticContent returns a content whose steered names have no answers.
func staticContent(z *zones.Zone) *Content {
	c := &Content{zone: z}
	digest := sha256.New()
	digest.Write(soaRecords(z, 0))
	walkStatic(z, func(owner []byte, static records, steered bool) bool {
		digest.Write(static)
		if steered {
			c.steered = append(c.steered, &steeredName{owner: slices.Clone(owner), text: zones.NameText(owner)})
		}
		return true
	})
	digest.Sum(c.static[:0])
	return c
}

// walkStatic calls f with each name in canonical order until f returns false. It omits the SOA
// record, and the addresses and NSEC records of steered names. The arguments are valid during the call.
func walkStatic(z *zones.Zone, f func(owner []byte, static records, steered bool) bool) {
	var static records
	names := 0
	z.Walk(func(owner []byte, sets []zones.RRset, flags zones.NodeFlags) bool {
		static = static[:0].addStatic(z, owner, sets, flags)
		if names++; names%namesPerSlice == 0 {
			zones.Pause()
		}
		return f(owner, static, flags&zones.FlagSteered != 0)
	})
}

// staticAt returns the records that walkStatic has for a name of the zone.
func staticAt(z *zones.Zone, owner []byte) records {
	sets, flags := z.RRsets(owner)
	return records(nil).addStatic(z, owner, sets, flags)
}

// addStatic appends the RRsets of a name with their signatures and its NSEC record.
func (r records) addStatic(z *zones.Zone, owner []byte, sets []zones.RRset, flags zones.NodeFlags) records {
	const withoutNSEC = zones.FlagEmpty | zones.FlagBelowCut | zones.FlagBelowDNAME | zones.FlagSteered
	signed := z.Signer() != nil
	for _, set := range sets {
		if set.Type == dns.TypeSOA {
			continue
		}
		if r = r.add(owner, set); signed {
			r = r.add(owner, z.Signatures(owner, set.Type))
		}
	}
	if signed && flags&withoutNSEC == 0 {
		nsec, signatures, _ := z.Covering(owner)
		r = r.add(owner, nsec).add(owner, signatures)
	}
	return r
}

// addressesAt returns the A and AAAA records of a name that is not steered.
func addressesAt(z *zones.Zone, owner []byte) records {
	a, _ := z.RRset(owner, dns.TypeA)
	aaaa, _ := z.RRset(owner, dns.TypeAAAA)
	return records(nil).add(owner, a).add(owner, aaaa)
}

func addressChecksum(owner []byte, addresses records) uint64 {
	sum := sha256.Sum256(slices.Concat(owner, addresses))
	return binary.BigEndian.Uint64(sum[:])
}

// names returns each name in canonical order with all its records but SOA. Both are valid until
// the next name.
func (c *Content) names(yield func(owner []byte, all records) bool) {
	rest := c.steered
	walkStatic(c.zone, func(owner []byte, all records, steered bool) bool {
		if steered {
			all, rest = append(all, rest[0].records()...), rest[1:]
		}
		return yield(owner, all)
	})
}

// soaRecords returns the SOA record with a serial, and then its signature if the zone is signed.
func soaRecords(z *zones.Zone, serial uint32) records {
	soa := z.SOA()
	rdata := slices.Clone(slices.Collect(soa.All())[0])
	binary.BigEndian.PutUint32(rdata[len(rdata)-20:], serial) // four timers follow
	return signedRecords(z, zones.NewRRset(z.Apex(), dns.TypeSOA, soa.TTL, rdata))
}

// signedRecords returns the records of a set, and then their signatures if the zone is signed.
func signedRecords(z *zones.Zone, set zones.RRset) records {
	r := records(nil).add(set.Owner, set)
	if signer := z.Signer(); signer != nil && set.Len() > 0 {
		r = r.add(set.Owner, signer.Sign(set))
	}
	return r
}

// steeredName has the records of a name that depend on a revision. It is immutable.
type steeredName struct {
	owner         []byte
	text          string
	answer        *policy.Answer
	a, aaaa, nsec steeredSet
	digest        [32]byte
	checksum      uint64 // of its name and addresses
}

// steeredSet is an RRset of a steered name.
type steeredSet struct{ plain, signed records }

// with returns another RRset, which is signed only if it differs from s.
func (s steeredSet) with(z *zones.Zone, set zones.RRset) steeredSet {
	if plain := records(nil).add(set.Owner, set); !bytes.Equal(plain, s.plain) {
		return steeredSet{plain, signedRecords(z, set)}
	}
	return s
}

func (n *steeredName) records() records {
	return slices.Concat(n.a.signed, n.aaaa.signed, n.nsec.signed)
}

// with returns the name with another answer.
func (n *steeredName) with(z *zones.Zone, a *policy.Answer) *steeredName {
	choice := a.Last
	if !a.Fail {
		choice = &a.Choices[0]
	}
	next := &steeredName{owner: n.owner, text: n.text, answer: a}
	next.a = n.a.with(z, zones.NewRRset(n.owner, dns.TypeA, a.FullTTL, heaviest(choice.A)...))
	next.aaaa = n.aaaa.with(z, zones.NewRRset(n.owner, dns.TypeAAAA, a.FullTTL, heaviest(choice.AAAA)...))
	if z.Signer() != nil {
		ttl := min(a.FullNegTTL, z.NegativeTTL())
		next.nsec = n.nsec.with(z, z.SteeredNSEC(n.owner, ttl, len(next.a.plain) > 0, len(next.aaaa.plain) > 0))
	}
	next.digest = sha256.Sum256(next.records())
	next.checksum = addressChecksum(n.owner, slices.Concat(next.a.plain, next.aaaa.plain))
	return next
}

// heaviest returns the addresses of the members with the highest weight, as rdata.
func heaviest(members []policy.Member) (rdatas [][]byte) {
	if len(members) == 0 {
		return nil
	}
	highest := slices.MaxFunc(members, func(a, b policy.Member) int { return cmp.Compare(a.Weight, b.Weight) }).Weight
	for _, m := range members {
		for _, address := range m.Addrs {
			if m.Weight == highest {
				rdatas = append(rdatas, address.AsSlice())
			}
		}
	}
	return rdatas
}
