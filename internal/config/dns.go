package config

import (
	"net/netip"
	"strings"
	"time"

	"github.com/scloudstack/pharos/dnsserver"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/zones"
)

func (r *settingsReader) dns(n *yamlNode) {
	c := &r.s.DNS
	ok := r.object(n, "dns",
		optional("listen", r.listen(&c.Listen, 53)),
		optional("secondaries", r.dnsSecondaries),
		optional("zones", r.zonesList),
		optional("updates", r.dnsUpdates),
		optional("resolvers", r.distinct(&r.s.Hosts.Resolver.Servers, "addresses of resolvers", true, func(dst *netip.AddrPort) decodeFunc { return r.addrPort(dst, 53) })),
		optional("edns_size", r.integer(&c.EDNSSize, 512, 4096)),
		optional("tcp", r.dnsTCP),
		optional("rate_limit", r.dnsRateLimit),
		optional("threads", r.integer(&c.Threads, 1, 256)),
		optional("version", r.textUpTo(&c.Version, 255)),
		optional("hide_version", r.boolean(&c.HideVersion)),
		optional("server_id", r.textUpTo(&c.ServerID, 255)),
		optional("nsid", r.textUpTo(&c.NSID, 255)),
		optional("ecs", func(v *yamlNode) {
			r.object(v, "dns.ecs", required("trusted", r.distinct(&c.ECSTrusted, "networks of resolvers", true, r.prefix)))
		}),
	)
	r.zonesInvalid = r.zonesInvalid || !ok
	r.reject(n, "version", c.HideVersion, "has no effect with hide_version: true")
}

func (r *settingsReader) dnsTCP(n *yamlNode) {
	c := &r.s.DNS.TCP
	r.object(n, "dns.tcp",
		optional("max_connections", r.integer(&c.MaxConns, 1, 1_000_000)),
		optional("max_per_source", r.integer(&c.MaxPerSource, 1, 1_000_000)),
		optional("idle", r.duration(&c.Idle, 100*time.Millisecond, time.Hour)),
	)
	if c.MaxConns > 0 && c.MaxPerSource > c.MaxConns {
		r.errorf(n.get("max_per_source"), "found %d, expected at most max_connections (%d)", c.MaxPerSource, c.MaxConns)
	}
}

func (r *settingsReader) dnsRateLimit(n *yamlNode) {
	c := &r.s.DNS.RateLimit
	n.accepts(wordsForm("off"))
	switch {
	case n.kind == mapping:
		r.object(n, "dns.rate_limit",
			optional("responses", r.integer(&c.Responses, 1, dnsserver.MaxResponses)),
			optional("exempt", r.distinct(&c.Exempt, "networks of clients", true, r.prefix)),
		)
	case n.text == "off":
		c.Off = true
	default:
		r.expected(n, "off, or a mapping with responses and exempt")
	}
}

func (r *settingsReader) zonesList(n *yamlNode) {
	first := make(map[string]position)
	r.s.zonePositions = first
	if n.kind == list && len(n.items) == 0 {
		return
	}
	r.eachItem(n, "zones: {name: ..., file: ...}", false, func(v *yamlNode) {
		var z zones.Spec
		ok := r.object(v, "dns.zones",
			required("name", r.domain(&z.Name)),
			required("file", r.file(&z.File)),
			optional("dnssec", r.dnssec(&z)),
			optional("secondaries", r.zoneSecondaries(&z.Name)),
		)
		if !ok || z.Name == "" {
			r.zonesInvalid = true
			return
		}
		if at, twice := first[z.Name]; twice {
			r.errorf(v.get("name"), "the zone %s is already defined at %s", z.Name, at)
			return
		}
		first[z.Name] = v.get("name").at
		r.s.Zones = append(r.s.Zones, z)
		r.zoneNames = append(r.zoneNames, z.Name)
		r.zoneSet[z.Name] = true
	})
	if n.kind != list {
		r.zonesInvalid = true
	}
}

// setDNSDefaults sets the values that depend on the node's name.
func (r *settingsReader) setDNSDefaults(root *yamlNode) {
	c := &r.s.DNS
	if len(c.Listen) == 0 && !root.get("dns").has("listen") {
		c.Listen = []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:53"), netip.MustParseAddrPort("[::]:53")}
	}
	for _, s := range []*string{&c.ServerID, &c.NSID} {
		*s = strings.ReplaceAll(*s, "{node}", string(r.s.Node.Name))
	}
}

// validateZone reports a service name that is not inside a configured zone.
func (r *settingsReader) validateZone(n *yamlNode, name string) {
	if r.zonesInvalid {
		return
	}
	if _, ok := closestZone(r.zoneSet, name); ok {
		return
	}
	for i := range name {
		if i > 0 && name[i-1] != '.' {
			continue
		}
		if z := words.Suggest(name[i:], r.zoneNames); z != "" {
			r.errorf(n, "%s is not in a configured zone: did you mean %q?", name, name[:i]+z)
			return
		}
	}
	if len(r.zoneNames) == 0 {
		r.errorf(n, "%s is not in a configured zone: dns.zones is empty", name)
		return
	}
	r.errorf(n, "%s is not in a configured zone: expected a name in %s", name, orList(r.zoneNames))
}
