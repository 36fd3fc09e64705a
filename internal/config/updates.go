package config

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
	"github.com/scloudstack/pharos/zones/update"
)

// dnsUpdates reads the keys for updates. The zones are read first.
func (r *settingsReader) dnsUpdates(n *yamlNode) {
	r.s.Policy.TextKeys = map[string][]string{}
	r.s.textNames = map[string]position{}
	r.eachNamed(n, "key", func(name string, v *yamlNode) {
		g := update.Grant{Name: name, Zones: map[string]string{}}
		var names []string
		r.object(v, "dns.updates.NAME",
			required("tsig_file", r.file(&g.KeyFile)),
			required("txt", r.distinct(&names, "names of TXT records", true, r.textName)),
		)
		for _, text := range names {
			g.Zones[text], _ = closestZone(r.zoneSet, text)
			r.s.Policy.TextKeys[text] = append(r.s.Policy.TextKeys[text], name)
			if keys := len(r.s.Policy.TextKeys[text]); keys > policy.MaxTexts {
				r.errorf(v.get("txt"), "found %d keys for %s, expected at most %d", keys, text, policy.MaxTexts)
			}
		}
		r.s.Updates.Grants = append(r.s.Updates.Grants, g)
	})
}

// textName reads a name whose TXT records a key may change.
func (r *settingsReader) textName(dst *string) decodeFunc {
	return func(n *yamlNode) {
		r.domain(dst)(n)
		if *dst == "" {
			return
		}
		if before, domain, wildcard := strings.Cut(*dst, "*."); wildcard {
			r.errorf(n, "found the wildcard %s, expected one name: a certificate for *.%s needs _acme-challenge.%s", before+"*."+domain, domain, domain)
			return
		}
		r.validateZone(n, *dst)
		r.s.textNames[*dst] = n.at
	}
}

// setUpdates reads the keys for updates, if this node accepts them. An exposed node never gets them:
// an intruder could get certificates with them.
func (r *settingsReader) setUpdates(root *yamlNode) {
	c := &r.s.Updates
	c.Exposed = r.s.Node.Exposed
	c.Secondaries = map[string][]netip.AddrPort{}
	for zone, providers := range r.s.Transfer.Zones {
		for _, p := range providers {
			c.Secondaries[zone] = append(c.Secondaries[zone], p.Addresses...)
		}
	}
	for i := range c.Grants {
		g := &c.Grants[i]
		at := root.get("dns").get("updates").get(g.Name).get("tsig_file")
		if g.KeyFile == "" {
			continue
		}
		if err := r.s.readUpdateKey(g); err != nil {
			r.unusableFile(at, err.Error(), "its updates are refused until it can be used")
		}
		if other := r.otherUseOfKey(g, c.Grants[:i]); other != "" {
			r.errorf(at, "found the key of %s, expected a key of its own: make one with tsig-keygen", other)
		}
	}
}

// otherUseOfKey names an earlier grant or a secondary with the key of a grant, or returns "". Two
// grants could not be told apart, and the provider of a secondary could get certificates.
func (r *settingsReader) otherUseOfKey(g *update.Grant, earlier []update.Grant) string {
	same := func(file string, key *transfer.Key) bool {
		return file == g.KeyFile || key != nil && g.Key != nil && *key == *g.Key
	}
	for _, other := range earlier {
		if same(other.KeyFile, other.Key) {
			return "dns.updates." + other.Name
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.secondaries)) {
		if s := r.secondaries[name]; same(s.KeyFile, s.Key) {
			return "dns.secondaries." + name
		}
	}
	return ""
}

// readUpdateKey reads the key of a grant, unless it has one or this node accepts no updates.
func (s *Settings) readUpdateKey(g *update.Grant) (err error) {
	if g.Key == nil && s.Node.Roles.DNS && !s.Node.Exposed {
		g.Key, err = transfer.ReadKey(g.KeyFile)
	}
	return err
}

// UpdateKeys returns Updates. It reads the keys again that could not be used when the configuration
// was loaded, and returns an error for each that still can't.
func (s *Settings) UpdateKeys() (cfg update.Config, missing error) {
	cfg = s.Updates
	cfg.Grants = slices.Clone(cfg.Grants)
	for i := range cfg.Grants {
		g := &cfg.Grants[i]
		if err := s.readUpdateKey(g); err != nil {
			missing = errors.Join(missing, policy.Problems{s.FileProblem("dns.updates."+g.Name+".tsig_file", err)})
		}
	}
	return cfg, missing
}

// TextNames returns the names of dns.updates by zone, sorted. Zones without such names are missing.
func (s *Settings) TextNames() map[string][]string {
	in := map[string][]string{}
	for _, g := range s.Updates.Grants {
		for name, zone := range g.Zones {
			if at, listed := slices.BinarySearch(in[zone], name); !listed {
				in[zone] = slices.Insert(in[zone], at, name)
			}
		}
	}
	return in
}

// checkTextNames rejects names of dns.updates that can't have a TXT record, and warns of those that
// hide a wildcard.
func (s *Settings) checkTextNames(byName map[string]*zones.Zone) (errs, warns []finding) {
	steered := s.SteeredNames()
	for zone, names := range s.TextNames() {
		z := byName[zone]
		if z == nil {
			continue
		}
		if withNames, err := z.WithNames(steered[zone]...); err == nil { // CheckZones reports the error
			z = withNames
		}
		for _, name := range names {
			at := s.textNames[name]
			switch wildcard, top, err := z.CheckPlaceholder(name); {
			case err != nil:
				errs = append(errs, finding{at, err.Error()})
			case wildcard == "":
			case top == name:
				warns = append(warns, finding{at, fmt.Sprintf("%s hides the wildcard %s, for this name and those below it: add a TXT record for it to the zone to accept that", name, wildcard)})
			default:
				warns = append(warns, finding{at, fmt.Sprintf("%s hides the wildcard %s, so that %s has no address: give that name records of its own", name, wildcard, top)})
			}
		}
	}
	return errs, warns
}
