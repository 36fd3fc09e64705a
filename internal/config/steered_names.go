package config

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

// SteeredNames returns the names of all services by zone. A name belongs to the closest enclosing
// zone. Zones without steered names are missing.
func (s *Settings) SteeredNames() map[string][]string {
	configured := make(map[string]bool, len(s.Zones))
	for _, z := range s.Zones {
		configured[z.Name] = true
	}
	in := make(map[string][]string)
	for _, service := range s.Policy.Services {
		for _, name := range service.Names {
			if zone, ok := closestZone(configured, name); ok {
				in[zone] = append(in[zone], name)
			}
		}
	}
	return in
}

// closestZone returns the closest enclosing zone of a canonical name.
func closestZone(zones map[string]bool, name string) (zone string, ok bool) {
	for rest := name; rest != ""; {
		if zones[rest] {
			return rest, true
		}
		next, end := dns.NextLabel(rest, 0)
		if end {
			break
		}
		rest = rest[next:]
	}
	return ".", zones["."]
}

// CheckZones compares the steered names with the loaded zones. It rejects a name with a CNAME
// record, a name below a delegation, and a name for which HTTPS or SVCB records have address hints:
// clients would use these instead of the steered addresses. It also rejects a signed zone whose records
// for a configured zone below it are missing or wrong, and a name of dns.updates that can't have TXT records.
//
// The error has the type policy.Problems, with the position of each name. Zones that are not in
// loaded, because they failed to load, are not checked.
func CheckZones(s *Settings, loaded []*zones.Zone) (policy.Problems, error) {
	byName := make(map[string]*zones.Zone, len(loaded))
	for _, z := range loaded {
		if z != nil {
			byName[z.Name()] = z
		}
	}
	errs, warns := s.checkSigning(byName)
	textErrs, textWarns := s.checkTextNames(byName)
	errs, warns = append(errs, textErrs...), append(warns, textWarns...)
	for _, hidden := range s.checkSubzones(byName) {
		warns = append(warns, hidden...)
	}
	for _, z := range byName {
		hints, bypasses := s.checkBindings(z)
		errs, warns = append(errs, hints...), append(warns, bypasses...)
	}
	for zone, names := range s.SteeredNames() {
		z := byName[zone]
		if z == nil {
			continue
		}
		for _, name := range names {
			at := s.steeredNames[name].at
			steered, err := z.WithNames(name)
			if err != nil {
				errs = append(errs, finding{at, err.Error()})
				continue
			}
			if len(steered.Hidden()) > 0 {
				warns = append(warns, finding{at, fmt.Sprintf("%s is steered: its A and AAAA records in the zone %s are ignored", name, zone)})
			}
		}
		warns = append(warns, s.checkWildcards(z, names)...)
		warns = append(warns, s.checkNotified(z, byName)...)
	}
	if len(errs) > 0 {
		return sortFindings(warns), sortFindings(errs)
	}
	return sortFindings(warns), nil
}

// steeredBinding is an HTTPS or SVCB record with the name of a service that gives its target the addresses; "" if there is none.
type steeredBinding struct {
	zones.Binding
	steered string
}

// bindings returns the HTTPS and SVCB records of a zone. Their targets may be steered in another zone.
func (s *Settings) bindings(z *zones.Zone) []steeredBinding {
	if len(z.Bindings()) == 0 {
		return nil
	}
	if withNames, err := z.WithNames(s.SteeredNames()[z.Name()]...); err == nil { // CheckZones reports the error
		z = withNames
	}
	return words.Each(z.Bindings(), func(b zones.Binding) steeredBinding { return steeredBinding{b, s.steeredSource(z, b.Target)} })
}

// steeredSource returns the steered name to which a name leads through the aliases and wildcards of a zone, or "".
func (s *Settings) steeredSource(z *zones.Zone, name string) string {
	const maxAliases = 8
	for range maxAliases {
		if _, steered := s.steeredNames[name]; steered || name == "" {
			return name
		}
		plain := z.Plain(name)
		name = cmp.Or(plain.Alias, plain.Wildcard)
	}
	return ""
}

// hint returns the fault of a record whose address hints bypass the steering.
func (b steeredBinding) hint(z *zones.Zone) (_ policy.Fault, found bool) {
	record := fmt.Sprintf("its %s record", b.Type)
	if b.Owner != b.steered {
		record = fmt.Sprintf("the %s record of %s", b.Type, b.Owner)
	}
	return policy.Fault{
		Title:  fmt.Sprintf("%s is steered, but %s in the zone %s has address hints", b.steered, record, z.Name()),
		Effect: "clients would use these instead: remove ipv4hint and ipv6hint",
	}, b.steered != "" && b.Hints
}

// AddressHints returns a fault for each name of a zone whose records have address hints for a steered name.
func (s *Settings) AddressHints(z *zones.Zone) (faults []policy.Fault) {
	for _, b := range s.bindings(z) {
		if f, found := b.hint(z); found && !slices.Contains(faults, f) {
			faults = append(faults, f)
		}
	}
	return faults
}

// checkBindings rejects the AddressHints of a zone. It warns of a record that sends the clients of a steered name to
// fixed addresses.
func (s *Settings) checkBindings(z *zones.Zone) (errs, warns []finding) {
	for _, b := range s.bindings(z) {
		if f, found := b.hint(z); found {
			errs = append(errs, finding{s.steeredNames[b.steered].at, f.Headline()})
		}
		owner, ofSteered := s.steeredNames[b.Owner]
		if !ofSteered || b.steered != "" {
			continue
		}
		if fixed := b.Hints || len(z.Plain(b.Target).Addresses) > 0; fixed {
			const text = "%s is steered, but its %s record sends clients to %s, whose addresses do not fail over: steer that name too, or use the target \".\""
			warns = append(warns, finding{owner.at, fmt.Sprintf(text, b.Owner, b.Type, b.Target)})
		}
	}
	return slices.Compact(errs), slices.Compact(warns)
}

// checkWildcards warns of steered names that take the answers of a wildcard from other names, or
// from other types. The zone file does not show that cause.
func (s *Settings) checkWildcards(z *zones.Zone, names []string) (warns []finding) {
	steered, err := z.WithNames(names...)
	if err != nil {
		return nil // CheckZones reports the error
	}
	for _, name := range names {
		hidden := steered.WildcardHiddenBy(name)
		var text string
		switch {
		case hidden.Wildcard == "":
			continue
		case name == "*."+hidden.Top:
			text = fmt.Sprintf("%s hides the wildcard %s, so that %s has no address: give that name records of its own", name, hidden.Wildcard, hidden.Top)
		case name != hidden.Top:
			text = fmt.Sprintf("%s hides the wildcard %s, so that %s and the other names below it have no address: give them records of their own", name, hidden.Wildcard, hidden.Top)
		case len(hidden.Types) > 0:
			text = fmt.Sprintf("%s is steered, so it no longer gets the %s records of the wildcard %s: give it records of its own", name, words.And(hidden.Types), hidden.Wildcard)
		default:
			continue // steering only replaces the addresses, as intended
		}
		warns = append(warns, finding{s.steeredNames[name].at, text})
	}
	return warns
}
