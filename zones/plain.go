package zones

import (
	"net/netip"
	"slices"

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
	_, hints := z.HintFor(NameText(owner))
	p := policy.PlainName{Zone: z.name, Hints: hints}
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
