package zones

import (
	"cmp"
	"errors"
	"slices"

	"github.com/miekg/dns"
)

// Placeholder is the text of the TXT record that a name for updates always has. So the name exists
// before its first update: no resolver caches its absence, and the chain of NSEC records stays.
const Placeholder = "placeholder"

// WithPlaceholders returns a copy of a zone from a file, with the TXT record Placeholder at names in
// presentation form. All their TXT records have a TTL of 1 s. The digest remains that of the file.
//
// The copy lacks the names that are outside the zone, at or below a delegation, below a DNAME, or at
// a CNAME. The error lists them.
func (z *Zone) WithPlaceholders(names ...string) (*Zone, error) {
	nodes := map[string][]RRset{}
	var errs []error
	for _, name := range names {
		rel, err := z.updatable(name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		owner := z.absolute(rel)
		sets, _ := z.RRsets(owner)
		sets = withTexts(sets, owner, Placeholder)
		slices.SortFunc(sets, func(a, b RRset) int { return cmp.Compare(a.Type, b.Type) })
		nodes[string(rel)] = sets
	}
	if len(nodes) == 0 {
		return z, errors.Join(errs...)
	}
	return z.withNodes(nodes), errors.Join(errs...)
}

func (z *Zone) updatable(name string) (rel []byte, err error) { return z.writable(name, "updated") }

// CheckPlaceholder returns the error of WithPlaceholders for a name. Otherwise it returns the wildcard
// that answers the name now, or "" if there is none. With the placeholder, the wildcard no longer
// answers top and the names below it (RFC 4592 §2.2.2).
func (z *Zone) CheckPlaceholder(name string) (wildcard, top string, err error) {
	rel, err := z.updatable(name)
	if err != nil {
		return "", "", err
	}
	owner := z.absolute(rel)
	r := z.Lookup(owner, dns.TypeTXT)
	if !r.Wildcard {
		return "", "", nil
	}
	for len(owner)-1-int(owner[0]) > len(r.Encloser) {
		owner = owner[1+int(owner[0]):]
	}
	return wildcardBelow(r.Encloser), NameText(owner), nil
}
