package zones

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
)

// overlay holds the names that WithNames adds to a zone.
type overlay struct {
	names  map[string]bool // by relative wire name: true if steered, false for an empty non-terminal
	keys   [][]byte        // sort keys of the names that have no node in the zone, in canonical order
	hidden []string
}

// WithNames returns a zone that shares z's data and steers exactly these names, which are in
// presentation form and may be wildcards. The names and their ancestors exist, and their A and AAAA
// records come from steering. All other records stay. The result is not signed.
//
// Its error lists all names that are outside the zone, at or below a delegation, below a DNAME, or
// at a CNAME.
func (z *Zone) WithNames(names ...string) (*Zone, error) {
	c := *z
	c.overlay, c.chain = nil, nil
	if len(names) == 0 {
		return &c, nil
	}
	o := &overlay{names: map[string]bool{}}
	var errs []error
	for _, name := range names {
		rel, err := c.writable(name, "steered")
		if err != nil {
			errs = append(errs, err)
			continue
		}
		o.names[string(rel)] = true
		if s, _ := c.spot(rel); hasAddress(s.node) {
			o.hidden = append(o.hidden, NameText(c.absolute(rel)))
		}
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	for _, rel := range slices.Collect(maps.Keys(o.names)) {
		for rel != "" {
			rel = rel[1+int(rel[0]):]
			if _, exists := c.spot([]byte(rel)); !exists && !o.names[rel] {
				o.names[rel] = false
			}
		}
	}
	for rel := range o.names {
		if _, exists := c.spot([]byte(rel)); !exists {
			o.keys = append(o.keys, appendKey(nil, []byte(rel)))
		}
	}
	slices.SortFunc(o.keys, bytes.Compare)
	slices.Sort(o.hidden)
	c.overlay = o
	return &c, nil
}

// Relevant returns the warnings about a zone's file that remain if these names are steered: the host of
// an MX or SRV record then needs no address in the zone.
func (z *Zone) Relevant(warnings policy.Problems, steered []string) policy.Problems {
	if z == nil || !slices.ContainsFunc(warnings, func(p policy.Problem) bool { return p.Host != "" }) {
		return warnings
	}
	laid, err := z.WithNames(steered...)
	if err != nil {
		return warnings // the caller reports names that can't be steered
	}
	return slices.DeleteFunc(slices.Clone(warnings), func(p policy.Problem) bool {
		host, err := NameToWire(p.Host)
		return err == nil && laid.Lookup(host, typeA).Kind == Steered
	})
}

// writable returns the relative name, or the reason why the name can have no records of its own.
// verb continues "can't be".
func (z *Zone) writable(name, verb string) ([]byte, error) {
	wire, err := NameToWire(name)
	if err != nil {
		return nil, err
	}
	rel, ok := below(wire, z.apex)
	if !ok {
		return nil, fmt.Errorf("%s is not in the zone %s", name, z.name)
	}
	// Any type except DS finds a zone cut at or above the name. A matching wildcard is allowed.
	r := z.Lookup(wire, typeA)
	switch {
	case r.Kind == Delegation && !r.Wildcard:
		return nil, fmt.Errorf("%s can't be %s: the zone delegates %s", name, verb, NameText(r.RRset.Owner))
	case r.Kind == DNAME:
		return nil, fmt.Errorf("%s can't be %s: it is below the DNAME record of %s", name, verb, NameText(r.RRset.Owner))
	case r.Kind == CNAME && !r.Wildcard:
		return nil, fmt.Errorf("%s can't be %s: the zone has a CNAME record there", name, verb)
	}
	return rel, nil
}

func hasAddress(n node) bool {
	_, a := n.find(typeA)
	_, aaaa := n.find(typeAAAA)
	return a || aaaa
}

// Hidden lists the steered names that have static A or AAAA records in the
// zone, which steering hides.
func (z *Zone) Hidden() []string {
	if z.overlay == nil {
		return nil
	}
	return slices.Clone(z.overlay.hidden)
}

// HiddenWildcard describes a wildcard that would answer a steered name without steering.
type HiddenWildcard struct {
	Wildcard string // "" if there is none
	// Top is the highest name that exists only because of steering: the steered name, or an ancestor.
	// The wildcard answers neither Top nor the names below it (RFC 4592 §2.2.2).
	Top string
	// Types are those of the wildcard's records, except addresses and CNAME.
	Types []string
}

// WildcardHiddenBy returns the wildcard that a name of WithNames hides, which may be steered too.
func (z *Zone) WildcardHiddenBy(name string) HiddenWildcard {
	top, err := z.writable(name, "steered")
	if err != nil {
		return HiddenWildcard{}
	}
	self := string(top)
	for len(top) > 0 {
		_, inFile := z.index.get(z.data, top)
		steeredAncestor := string(top) != self && z.overlay.names[string(top)]
		if inFile || steeredAncestor {
			break
		}
		parent := top[1+int(top[0]):]
		star := append([]byte{1, '*'}, parent...)
		if s, exists := z.spot(star); exists && !bytes.Equal(star, top) {
			return HiddenWildcard{NameText(z.absolute(star)), NameText(z.absolute(top)), otherTypes(s.node)}
		}
		top = parent
	}
	return HiddenWildcard{}
}

// otherTypes returns the names of the types at a node that do not lead to an address.
func otherTypes(n node) (types []string) {
	(&Result{node: n, steered: true}).Each(func(set RRset) bool {
		if set.Type != typeCNAME {
			types = append(types, dns.Type(set.Type).String())
		}
		return true
	})
	return types
}

// absolute appends the apex to a relative name.
func (z *Zone) absolute(rel []byte) []byte {
	return append(append(make([]byte, 0, len(rel)+len(z.apex)), rel...), z.apex...)
}

// steeredNames returns the names of WithNames, in no order.
func (z *Zone) steeredNames() (names []string) {
	if z.overlay == nil {
		return nil
	}
	for rel, steered := range z.overlay.names {
		if steered {
			names = append(names, NameText(z.absolute([]byte(rel))))
		}
	}
	return names
}
