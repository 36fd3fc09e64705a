package config

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

// checkSigning returns the faults that make validating resolvers reject a zone now, and warnings about
// those that would do so later. loaded has the zones by name.
func (s *Settings) checkSigning(loaded map[string]*zones.Zone) (errs, warns []finding) {
	configured, signed := map[string]bool{}, map[string]bool{}
	for _, spec := range s.Zones {
		configured[spec.Name], signed[spec.Name] = true, spec.Signed()
	}
	for _, spec := range s.Zones {
		at := s.zonePositions[spec.Name]
		if z := loaded[spec.Name]; z != nil && spec.Signed() && s.Transfer.Zones[spec.Name] != nil && z.Expire() > zones.MinValidity {
			warns = append(warns, finding{at, fmt.Sprintf("the SOA record of %s has the expire time %s, expected at most %s: "+
				"a secondary that reaches no node would serve expired signatures", spec.Name, words.Exact(z.Expire()), words.Exact(zones.MinValidity))})
		}
		above, _ := dns.NextLabel(spec.Name, 0)
		name, _ := closestZone(configured, spec.Name[above:])
		if loaded[name] == nil || name == spec.Name {
			continue
		}
		switch fault := delegationFault(loaded[name], spec); {
		case fault == "":
		case signed[name]:
			errs = append(errs, finding{at, fmt.Sprintf("%s is below the signed zone %s, and %s", spec.Name, name, fault)})
		case isMissing(loaded[name], spec.Name[above:]):
			warns = append(warns, finding{at, fmt.Sprintf("%s does not exist, so strict resolvers deny %s below it: add NS records for that zone to the file of %s",
				spec.Name[above:], spec.Name, name)})
		default:
			warns = append(warns, finding{at, fmt.Sprintf("correct this before you sign %s: %s is below it, and %s", name, spec.Name, fault)})
		}
	}
	return errs, warns
}

// isMissing reports whether a zone answers a canonical name with NXDOMAIN, which also denies the names below it (RFC 8020).
func isMissing(z *zones.Zone, name string) bool {
	owner, _ := zones.NameToWire(name) // the name is canonical
	return z.Lookup(owner, dns.TypeNS).Kind == zones.NXDomain
}

// delegationFault returns why validating resolvers reject a child if its parent is signed, or "".
func delegationFault(parent *zones.Zone, child zones.Spec) string {
	apex, _ := zones.NameToWire(child.Name) // the name is canonical
	switch cut := parent.Lookup(apex, dns.TypeNS); {
	case cut.Kind != zones.Delegation:
		return "the parent has no NS records for it: validating resolvers reject its answers. Add them to the file of the parent"
	case len(cut.RRset.Owner) < len(apex): // a zone on other servers lies between them
		return ""
	}
	set, _ := parent.RRset(apex, dns.TypeDS)
	var records []*dns.DS
	for d := range set.All() {
		if len(d) >= 4 { // RFC 4034 §5.1
			records = append(records, &dns.DS{KeyTag: binary.BigEndian.Uint16(d), Algorithm: d[2], DigestType: d[3], Digest: hex.EncodeToString(d[4:])})
		}
	}
	return child.DSFault(records)
}
