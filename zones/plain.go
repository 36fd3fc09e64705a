package zones

import (
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
)

// Plain describes a name in presentation form that is not steered. It returns the zero value for a
// name outside the zone.
func (z *Zone) Plain(name string) policy.PlainName {
	owner, err := NameToWire(name)
	if err != nil {
		return policy.PlainName{}
	}
	r := z.Lookup(owner, typeA)
	if r.Kind == Outside {
		return policy.PlainName{}
	}
	p := policy.PlainName{Zone: z.name, Hints: z.TypeWithAddressHint(name) != ""}
	for _, typ := range []uint16{typeA, typeAAAA} {
		set, _ := z.RRset(owner, typ) // it also finds glue
		for rdata := range set.All() {
			address, _ := netip.AddrFromSlice(rdata)
			p.Addresses = append(p.Addresses, address)
			p.TTL = max(p.TTL, set.TTL)
		}
	}
	switch {
	case len(p.Addresses) > 0:
	case r.Wildcard:
		p.Wildcard = wildcardBelow(r.Encloser)
	case r.Kind == Delegation, r.Kind == DNAME:
		p.Cut = NameText(r.RRset.Owner)
	case r.Kind == CNAME:
		p.Alias = NameText(slices.Collect(r.RRset.All())[0])
	}
	return p
}

// wildcardBelow returns the wildcard below a name, in presentation form.
func wildcardBelow(name []byte) string { return NameText(append([]byte{1, '*'}, name...)) }

// TypeWithAddressHint returns the type of a record at name that has address hints, or "" if there
// is none.
func (z *Zone) TypeWithAddressHint(name string) string {
	owner, err := NameToWire(name)
	if err != nil {
		return ""
	}
	for _, typ := range []uint16{dns.TypeHTTPS, dns.TypeSVCB} {
		set, ok := z.RRset(owner, typ)
		if ok && slices.ContainsFunc(slices.Collect(set.All()), hasAddressHint) {
			return dns.TypeToString[typ]
		}
	}
	return ""
}

// hasAddressHint reports whether the data of an SVCB record has the parameter ipv4hint or ipv6hint.
// The data has a priority, an uncompressed name and the parameters (RFC 9460, section 2.2).
func hasAddressHint(rdata []byte) bool {
	if len(rdata) < 3 {
		return false
	}
	rest := rdata[2:]
	for len(rest) > 0 && rest[0] != 0 {
		rest = rest[min(len(rest), 1+int(rest[0])):]
	}
	for rest = rest[min(len(rest), 1):]; len(rest) >= 4; {
		key := dns.SVCBKey(uint16(rest[0])<<8 | uint16(rest[1]))
		if slices.Contains([]dns.SVCBKey{dns.SVCB_IPV4HINT, dns.SVCB_IPV6HINT}, key) {
			return true
		}
		size := 4 + int(rest[2])<<8 + int(rest[3])
		rest = rest[min(len(rest), size):]
	}
	return false
}
