package config

import (
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// announcement lists the sites that announce an address.
type announcement struct {
	sites    []policy.SiteID // sorted
	services []policy.ServiceID
	at       position
}

// checkedAddress is an address that is checked on behalf of a site.
type checkedAddress struct {
	address netip.Addr
	site    policy.SiteID
	at      *yamlNode
}

var endpointKeys = []string{"site", "sites", "address", "addresses", "host", "check_address", "up_if", "weight"}

// endpoint reads an endpoint of a service. taken has the addresses of the endpoints before it.
func (r *settingsReader) endpoint(s *policy.Service, taken map[netip.Addr]bool, c *check, n *yamlNode) {
	e := policy.Endpoint{Weight: 1}
	anyUp := false
	var sites []policy.SiteID
	before := len(r.errors)
	r.object(n, "services.NAME.endpoints",
		optional("site", func(v *yamlNode) { sites = r.endpointSite(sites, v) }),
		optional("sites", func(v *yamlNode) {
			r.eachItem(v, "sites that share the address", false, func(v *yamlNode) { sites = r.endpointSite(sites, v) })
		}),
		optional("address", func(v *yamlNode) { r.endpointAddress(taken, &e, v) }),
		optional("addresses", func(v *yamlNode) {
			r.eachItem(v, "addresses", false, func(v *yamlNode) { r.endpointAddress(taken, &e, v) })
		}),
		optional("host", r.domain(&e.Host)),
		optional("check_address", r.sampleCheckAddress), // read below, because it depends on the sites
		optional("up_if", r.oneOf(&anyUp, choice[bool]{"all", false}, choice[bool]{"any", true})),
		optional("weight", r.integer(&e.Weight, 0, 1_000_000)),
	)
	if n.kind != mapping {
		return
	}
	r.exactlyOne(n, "site", "sites")
	if n.has("host") {
		r.rejectBesideHost(n)
		if len(r.errors) == before && len(sites) == 1 {
			r.hostEndpoint(s, e, sites[0], c, n)
		}
		return
	}
	if !misspelled(n, "host", endpointKeys) {
		r.exactlyOne(n, "address", "addresses")
	}
	if len(r.errors) > before || len(sites) == 0 || len(e.Addresses) == 0 {
		return
	}
	e.ID = policy.EndpointID(e.Addresses[0].String())
	r.validateSharedAddress(n, sites)
	for _, a := range e.Addresses {
		r.recordAnnouncement(n, s.ID, a, sites)
		if c != nil {
			r.addressChecks[a] = append(r.addressChecks[a], serviceCheck{c, s.ID})
		}
	}
	probed := r.readCheckAddresses(n, &e, c, sites)
	for _, site := range sites {
		at := policy.EndpointSite{Site: site, AnyUp: anyUp}
		if c != nil {
			for _, a := range probed[site] {
				at.Targets = append(at.Targets, r.target(c, a, site))
			}
		}
		e.At = append(e.At, at)
	}
	s.Endpoints = append(s.Endpoints, e)
}

// exactlyOne reports an error unless n has exactly one of two keys.
func (r *settingsReader) exactlyOne(n *yamlNode, one, several string) {
	switch {
	case n.has(one) && n.has(several):
		r.errorf(n.get(several), "can't be combined with %s", one)
	case misspelled(n, one, endpointKeys), misspelled(n, several, endpointKeys):
	case !n.has(one) && !n.has(several):
		r.errorf(n, "%q (or %q) is missing", one, several)
	}
}

func (r *settingsReader) endpointSite(sites []policy.SiteID, n *yamlNode) []policy.SiteID {
	var id policy.SiteID
	r.siteRef(&id)(n)
	switch {
	case id == "":
		return sites
	case slices.Contains(sites, id):
		r.errorf(n, "found %s twice", n.describe())
		return sites
	case r.sites[id].Role == policy.Witness:
		r.errorf(n, "the site %s has role: witness and can't have endpoints", id)
	}
	return append(sites, id)
}

func (r *settingsReader) endpointAddress(taken map[netip.Addr]bool, e *policy.Endpoint, n *yamlNode) {
	var a netip.Addr
	r.address(&a)(n)
	if !a.IsValid() {
		return
	}
	if taken[a] {
		r.errorf(n, "found %s, which another endpoint of the service has", a)
		return
	}
	taken[a] = true
	e.Addresses = append(e.Addresses, a)
}

// validateSharedAddress reports sites that can't announce the same address.
func (r *settingsReader) validateSharedAddress(n *yamlNode, sites []policy.SiteID) {
	if n.has("sites") && len(sites) == 1 {
		r.errorf(n.get("sites"), "found one site, expected several: use site: %s", sites[0])
	}
	for _, id := range sites[1:] {
		if a, b := r.site(sites[0]), r.site(id); a.Metro != b.Metro {
			r.errorf(n.get("sites"), "%s is in the metro %s and %s in %s: sites that share an address must be in one metro", a.ID, a.Metro, b.ID, b.Metro)
		}
	}
}

// recordAnnouncement records the sites that announce an address. It reports an address that another
// service assigns to other sites.
func (r *settingsReader) recordAnnouncement(n *yamlNode, service policy.ServiceID, a netip.Addr, sites []policy.SiteID) {
	mine := slices.Sorted(slices.Values(sites))
	first, known := r.announcements[a]
	if !known {
		first = announcement{sites: mine, at: n.at}
	} else if !slices.Equal(first.sites, mine) {
		r.errorf(n, "%s is announced by %s here and by %s at %s: expected the same sites", a, words.And(mine), words.And(first.sites), first.at)
	}
	first.services = append(first.services, service)
	r.announcements[a] = first
}

// sampleCheckAddress records the forms that readCheckAddresses accepts, for Schema.
func (r *settingsReader) sampleCheckAddress(n *yamlNode) {
	read := func(_ string, v *yamlNode) { r.readCheckAddress(v, new(policy.Endpoint), "") }
	if n.shape != nil && !r.eachNamed(n, "site", read) {
		read("", n)
	}
}

// readCheckAddresses returns the addresses to check for each site of an endpoint.
func (r *settingsReader) readCheckAddresses(n *yamlNode, e *policy.Endpoint, c *check, sites []policy.SiteID) map[policy.SiteID][]netip.Addr {
	probed := make(map[policy.SiteID][]netip.Addr)
	at := n.get("check_address")
	switch {
	case at == nil && len(sites) > 1:
		if c != nil {
			r.errorf(n, "several sites announce %s, so a check may reach the load balancer of the wrong site: "+
				"set check_address for each site, {%s: ADDRESS, ...}", e.ID, sites[0])
		}
	case at == nil:
		for _, a := range e.Addresses {
			r.checkAddresses = append(r.checkAddresses, checkedAddress{a, sites[0], n})
		}
		probed[sites[0]] = e.Addresses
	case at.kind == null:
	case at.kind == mapping:
		r.readCheckAddressesBySite(at, e, sites, probed)
	case len(sites) > 1:
		r.errorf(at, "several sites announce %s: expected a check_address for each, {%s: ADDRESS, ...}", e.ID, sites[0])
	default:
		probed[sites[0]] = r.readCheckAddress(at, e, sites[0])
	}
	return probed
}

func (r *settingsReader) readCheckAddressesBySite(n *yamlNode, e *policy.Endpoint, sites []policy.SiteID, probed map[policy.SiteID][]netip.Addr) {
	for _, f := range n.fields {
		id := policy.SiteID(f.key)
		switch {
		case !slices.Contains(sites, id):
			words := words.Each(sites, func(s policy.SiteID) string { return string(s) })
			r.errors = append(r.errors, finding{f.at, withPath(n, unknownNameText("site", f.key, words)+" (of this endpoint)")})
		case f.value.kind == null:
			r.errorf(f.value, "has no value")
		default:
			probed[id] = r.readCheckAddress(f.value, e, id)
		}
	}
	for _, s := range sites {
		if !n.has(string(s)) {
			r.errorf(n, "%q is missing: the load balancer of each site is checked", s)
		}
	}
}

// readCheckAddress reads one address or a list. If there are several, all must be up.
func (r *settingsReader) readCheckAddress(n *yamlNode, e *policy.Endpoint, site policy.SiteID) []netip.Addr {
	var all []netip.Addr
	has := make(map[string]bool) // by address family
	for _, a := range e.Addresses {
		has[addressFamily(a)] = true
	}
	r.eachItem(n, "addresses", true, func(v *yamlNode) {
		var a netip.Addr
		r.address(&a)(v)
		switch {
		case !a.IsValid():
		case slices.Contains(all, a):
			r.errorf(v, "found %s twice", a)
		case !has[addressFamily(a)]:
			r.errorf(v, "found %s, which is %s, but the endpoint has only %s addresses", a, addressFamily(a), addressFamily(e.Addresses[0]))
		default:
			all = append(all, a)
			r.checkAddresses = append(r.checkAddresses, checkedAddress{a, site, v})
		}
	})
	return all
}

func addressFamily(a netip.Addr) string {
	if a.Is4() {
		return "IPv4"
	}
	return "IPv6"
}

// validateCheckAddresses reports check addresses that several sites announce, or that are used for
// another site. It needs the addresses of all services.
func (r *settingsReader) validateCheckAddresses() {
	first := make(map[netip.Addr]checkedAddress)
	for _, c := range r.checkAddresses {
		if o, known := r.announcements[c.address]; known && len(o.sites) > 1 {
			r.errorf(c.at, "%s is announced by several sites (%s, at %s), so a check may reach the load balancer of the wrong site: "+
				"set check_address to an address of this load balancer only", c.address, words.And(o.sites), o.at)
			continue
		}
		if other, known := first[c.address]; known && other.site != c.site {
			r.errorf(c.at, "%s is checked for the site %s here and for %s at %s", c.address, c.site, other.site, other.at.at)
			continue
		}
		if o, known := r.announcements[c.address]; known && !slices.Contains(o.sites, c.site) {
			r.errorf(c.at, "%s is checked for the site %s, but belongs to %s (%s)", c.address, c.site, words.And(o.sites), o.at)
			continue
		}
		first[c.address] = c
	}
}
