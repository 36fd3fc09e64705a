package node

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/zones"
)

// closestZone returns the configured zone that a canonical name belongs to, or nil.
func (d *deployment) closestZone(name string) *zoneState {
	for _, start := range dns.Split(name) {
		if z := d.zone(name[start:]); z != nil {
			return z
		}
	}
	return d.zone(".")
}

// plainName returns the records of a canonical name in its zone file.
func (d *deployment) plainName(name string) policy.PlainName {
	switch z := d.closestZone(name); {
	case z == nil:
		return policy.PlainName{}
	case z.served == nil:
		return policy.PlainName{Zone: z.Spec.Name, Unserved: true}
	default:
		plain := z.served.Plain(name)
		plain.Hints = d.hasHintsFor(name)
		return plain
	}
}

// hasHintsFor reports whether a record in any served zone has address hints for a canonical name, or for an alias of it.
func (d *deployment) hasHintsFor(name string) bool {
	for i := range d.zones {
		served := d.zones[i].served
		if served == nil {
			continue
		}
		if _, found := served.HintFor(name); found {
			return true
		}
		for _, b := range served.Bindings() {
			mayBeAlias := b.Target != b.Owner // a name with records has no CNAME record
			if b.Hints && mayBeAlias && d.isAliasOf(b.Target, name) {
				return true
			}
		}
	}
	return false
}

// isAliasOf reports whether the CNAME records and wildcards of the served zones lead from a canonical name to another.
func (d *deployment) isAliasOf(alias, name string) bool {
	const maxAliases = 8
	for range maxAliases {
		z := d.closestZone(alias)
		if z == nil || z.served == nil {
			return false
		}
		plain := z.served.Plain(alias)
		alias = cmp.Or(plain.Alias, plain.Wildcard)
		if alias == "" || alias == name {
			return alias == name
		}
	}
	return false
}

// probeConfig returns the settings of health checks, which read the zones that are served then.
func (n *Node) probeConfig() probe.Config {
	return probe.Config{Plain: func(name string) policy.PlainName { return n.state().running.plainName(name) }}
}

// loadedEvent returns the event that passes the zones to the decision.
func (d *deployment) loadedEvent() decide.ZonesLoaded {
	return decide.ZonesLoaded{Digest: d.zonesDigest(), Find: d.plainName}
}

// servesTexts reports whether the answers of a canonical name would have the values of updates.
func (d *deployment) servesTexts(name string) bool {
	z := d.closestZone(name)
	if z == nil || z.served == nil {
		return false
	}
	_, _, err := z.served.CheckPlaceholder(name)
	return err == nil && slices.Contains(z.texts, name)
}

// overrideWarnings returns a warning for each plain name of a zone that stays overridden, although the
// zone changes from one version to another. Either may be nil.
func (s nodeState) overrideWarnings(spec zones.Spec, from, to *zones.Zone) (list policy.Problems) {
	if to == nil || from != nil && from.Digest() == to.Digest() {
		return nil
	}
	text := func(addresses []netip.Addr) string { return words.And(words.Each(addresses, netip.Addr.String)) }
	for _, name := range slices.Sorted(maps.Keys(s.revision.Records)) {
		addresses := s.revision.Records[name].Addresses
		if z := s.running.closestZone(name); addresses == nil || z == nil || z.Spec.Name != spec.Name {
			continue
		}
		inFile := cmp.Or(text(to.Plain(name).Addresses), "no address for it")
		list = append(list, policy.Problem{File: spec.File, Text: fmt.Sprintf(
			"%s stays overridden with %s, while the file has %s. To use the file: pharos override clear %s", name, text(addresses), inFile, name)})
	}
	return list
}

// overrideWarningsOf returns the warnings of overrideWarnings for a zone that replaces that of before.
func (s nodeState) overrideWarningsOf(z *zoneState, before *deployment) policy.Problems {
	var from *zones.Zone
	if old := before.zone(z.Spec.Name); old != nil {
		from = old.Zone
	}
	return s.overrideWarnings(z.Spec, from, z.Zone)
}
