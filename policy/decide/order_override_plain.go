package decide

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// A plain name has addresses in its zone file, and belongs to no service. This file has the parts of
// its override that differ from those of a steered name: see ADR 71.

// plainName returns the records of a name in the zone files of this node.
func (s *State) plainName(name string) policy.PlainName {
	if s.findPlain == nil {
		return policy.PlainName{}
	}
	return s.findPlain(name)
}

// isPlain reports whether a scope is a plain name. A name remains so while it is overridden, whatever
// its zone file has by now.
func (s *State) isPlain(scope policy.Scope) bool {
	if _, steered := s.ix.nameOf[scope.Name]; steered || scope.Type != policy.ScopeName {
		return false
	}
	return s.plainOverride(scope.Name) != nil || len(s.plainName(scope.Name).Addresses) > 0
}

// plainOverride returns the override of a plain name, or nil.
func (s *State) plainOverride(name string) *override {
	i := slices.IndexFunc(s.orders.overrides, func(v *override) bool { return v.plain == name })
	if i < 0 || name == "" {
		return nil
	}
	return s.orders.overrides[i]
}

// checkPlain validates the addresses in the override of a plain name, and marks it as such.
func (s *State) checkPlain(name string, v *policy.Override) error {
	if v.Site != "" {
		return fmt.Errorf("%s belongs to no service, and so has no sites: give addresses instead of site %s", name, v.Site)
	}
	v.Unlisted = true // there are no endpoints to compare the addresses with
	err := s.checkAddresses(v, -1)
	v.Plain, v.Unlisted = true, false
	return err
}

// withoutAddresses returns the error for a name that is neither steered nor plain.
func (s *State) withoutAddresses(name string) error {
	switch p := s.plainName(name); {
	case p.Zone == "":
		return s.unknownSteeredName(name)
	case p.Unserved:
		return fmt.Errorf("this node does not serve the zone %s of %s: repair the zone, or use another node", p.Zone, name)
	case p.Alias != "" && s.plainName(p.Alias).Zone == "":
		return fmt.Errorf("%s is a CNAME of %s, which is in no configured zone: change the zone file", name, p.Alias)
	case p.Alias != "":
		return fmt.Errorf("%s is a CNAME of %s, and has no addresses of its own: use that name", name, p.Alias)
	case p.Wildcard != "":
		return fmt.Errorf("%s has no records of its own: the wildcard %s answers it", name, p.Wildcard)
	case p.Cut != "":
		return fmt.Errorf("%s has no addresses in the zone %s, which refers to other data at %s", name, p.Zone, p.Cut)
	default:
		return errors.New(name + " has no A or AAAA records in the zone " + p.Zone + s.similarName(name, p.Zone))
	}
}

// similarName suggests a steered name of a zone, or returns "". It compares the names without the
// zone, which would make all short names similar.
func (s *State) similarName(name, zone string) string {
	var known []string
	for _, steered := range s.names() {
		if labels, inZone := strings.CutSuffix(steered, "."+zone); inZone {
			known = append(known, labels)
		}
	}
	best := words.Suggest(strings.TrimSuffix(name, "."+zone), known)
	if best == "" {
		return ""
	}
	return fmt.Sprintf(": did you mean %q?", best+"."+zone)
}

// plainRecords returns the records of the override of a plain name.
func (v *override) plainRecords() policy.Records {
	return policy.Records{Addresses: v.Addresses, KeepOther: v.KeepOther, TTL: seconds(cmp.Or(v.TTL, policy.PlainTTL))}
}

// overriddenNames returns the names whose records have addresses, sorted.
func overriddenNames(records map[string]policy.Records) []string {
	names := slices.Sorted(maps.Keys(records))
	return slices.DeleteFunc(names, func(name string) bool { return records[name].Addresses == nil })
}

// comparePlain returns the answers before (s) and after a change, for the overridden plain names that
// change or are in any of the scopes.
func (s *State) comparePlain(after *State, scopes []policy.Scope) (list []policy.PreviewName) {
	for _, name := range appendNew(overriddenNames(s.orders.records), overriddenNames(after.orders.records)...) {
		was, is := s.plainAnswerText(name), after.plainAnswerText(name)
		if was != is || slices.Contains(scopes, policy.NameScope(name)) {
			list = append(list, policy.PreviewName{Name: name, Before: was, After: is, Changed: was != is})
		}
	}
	return list
}

// plainAnswer returns the addresses of a plain name, and the TTL of its override or its file, in seconds.
func (s *State) plainAnswer(name string) (v4, v6 []netip.Addr, ttl uint32) {
	file := s.plainName(name)
	file4, file6 := splitFamilies(file.Addresses)
	v := s.plainOverride(name)
	if v == nil {
		return file4, file6, file.TTL
	}
	v4, v6 = splitFamilies(v.Addresses)
	if v.KeepOther && len(v4) == 0 {
		v4 = file4
	}
	if v.KeepOther && len(v6) == 0 {
		v6 = file6
	}
	return v4, v6, v.plainRecords().TTL
}

// plainAnswerText describes the answer of a plain name: "192.0.2.9 (override, TTL 10s)".
func (s *State) plainAnswerText(name string) string {
	v4, v6, ttl := s.plainAnswer(name)
	if len(v4)+len(v6) == 0 {
		return withoutAddressText(s.plainName(name))
	}
	source := "zone file"
	if s.plainOverride(name) != nil {
		source = "override"
	}
	return fmt.Sprintf("%s (%s, TTL %s)", addressList(slices.Concat(v4, v6)), source, ttlText(ttl))
}

// withoutAddressText describes the answer of a name whose addresses the zone file has lost.
func withoutAddressText(file policy.PlainName) string {
	switch {
	case file.Alias != "":
		return "CNAME " + file.Alias + " (zone file)"
	case file.Wildcard != "":
		return "as " + file.Wildcard + " (zone file)"
	}
	return "no address"
}

func addressList(list []netip.Addr) string {
	return strings.Join(words.Each(list, netip.Addr.String), " ")
}

func ttlText(ttl uint32) string { return words.Exact(time.Duration(ttl) * time.Second) }

// describePlain adds the role and the warnings of an order for a plain name to a dry run. The receiver is the state
// before the order.
func (s *State) describePlain(after *State, name string, p *policy.Preview) {
	// No health check and no safety rule covers these addresses.
	p.Role = max(p.Role, policy.Approve)
	warn := func(format string, args ...any) { p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...)) }
	had4, had6, ttl := s.plainAnswer(name)
	has4, has6, _ := after.plainAnswer(name)
	if v := s.plainOverride(name); v != nil && len(had4)+len(had6) > len(v.Addresses) {
		ttl = max(ttl, s.plainName(name).TTL) // of the family that it has kept
	}
	if s.plainAnswerText(name) != after.plainAnswerText(name) && ttl > seconds(policy.PlainTTL) {
		warn("resolvers can keep the former answer of %s for its TTL of %s", name, ttlText(ttl))
	}
	if len(has4)+len(has6) == 0 {
		warn("the zone file has no A or AAAA records for %s", name)
		return
	}
	if len(had4) > 0 && len(has4) == 0 {
		warn("%s will have no A records (NODATA)", name)
	}
	if len(had6) > 0 && len(has6) == 0 {
		warn("%s will have no AAAA records (NODATA)", name)
	}
	if after.plainOverride(name) != nil && s.plainName(name).Hints {
		warn("an HTTPS or SVCB record has address hints for %s, which some clients use instead: remove them from the zone file", name)
	}
}

// plainProblem returns why the override of a plain name has no effect on this node, or "".
func (s *State) plainProblem(name string) string {
	switch p := s.plainName(name); {
	case p.Zone == "":
		return name + " is in no configured zone"
	case p.Unserved:
		return "the zone " + p.Zone + " is not served"
	case p.Cut != "":
		return "the zone " + p.Zone + " now refers to other data at " + p.Cut
	}
	return ""
}

// explainPlain returns the reasons for the answer of a plain name.
func (s *State) explainPlain(name string, now time.Time) policy.Explanation {
	file := s.plainName(name)
	v4, v6, ttl := s.plainAnswer(name)
	ex := policy.Explanation{
		Name: name, Zone: file.Zone, Now: now, Revision: s.rev.Number, Digest: hex.EncodeToString(s.rev.Digest[:]),
		Answer: s.plainAnswerText(name), TTL: ttl, TTLWhy: "as in the zone file", Rule: "zone file",
		Endpoints: []policy.EndpointStatus{}, Quorum: s.quorumText(now),
	}
	ex.A, ex.AAAA = addresses(policy.Choice{A: []policy.Member{{Addrs: v4}}, AAAA: []policy.Member{{Addrs: v6}}})
	say := func(format string, args ...any) { ex.Steps = append(ex.Steps, fmt.Sprintf(format, args...)) }
	say("The name belongs to no service, so nothing checks its addresses.")
	v := s.plainOverride(name)
	if v == nil {
		say("No override applies to the name: it has the records of the zone %s", file.Zone)
		return ex
	}
	ex.Rule, ex.TTLWhy = "pin", "set by override "+v.Key
	ex.Override, ex.Entry = new(s.overrideStatus(v, now)), new(v.Entry)
	say("Override %s by %s (%s) sets the addresses.", v.Key, v.Author, v.Reason)
	if v.KeepOther {
		say("It keeps the other family (keep-other), which has the records of the zone file.")
	}
	say("The zone file has %s.", cmp.Or(addressList(file.Addresses), "no address for the name"))
	if why := s.plainProblem(name); why != "" {
		ex.Answer, ex.A, ex.AAAA = "no address", []string{}, []string{}
		say("The override has no effect: %s.", why)
	}
	return ex
}
