package config

import (
	"cmp"
	"net/netip"
	"strings"
)

const (
	// standaloneName is the default name of a node without the sections sites and nodes.
	standaloneName = "pharos"
	// standaloneSite is the site of this node, and the metro of all its sites.
	standaloneSite = "local"
)

// addStandaloneDefaults completes a configuration that has neither sites nor nodes: it gets a single
// node, and the sites that its endpoints name. All sites are in one metro, so that services fail
// over between them.
func (r *settingsReader) addStandaloneDefaults(root *yamlNode) {
	if root.has("sites") || root.has("nodes") {
		return
	}
	sites := root.addMapping("sites")
	sites.addMapping(standaloneSite).addText("metro", standaloneSite)
	if services := root.get("services"); services != nil {
		for _, service := range services.fields {
			for _, endpoint := range service.value.get("endpoints").itemsOf() {
				addEndpointSite(sites, endpoint)
			}
		}
	}
	name := cmp.Or(r.opt.Node, r.opt.Getenv("PHAROS_NODE"))
	if v := root.get("node").get("name"); v != nil {
		name = cmp.Or(name, v.text)
	}
	if nameProblem(name) != "" { // missing, or reported with its origin
		name = standaloneName
	}
	root.addMapping("nodes").addMapping(name).addText("site", standaloneSite)
}

// addEndpointSite adds the sites that an endpoint names. An endpoint without a site gets its own
// site, named after its address.
func addEndpointSite(sites, endpoint *yamlNode) {
	if endpoint.kind == mapping && !endpoint.has("site") && !endpoint.has("sites") {
		endpoint.addText("site", addressSite(endpoint))
	}
	for _, site := range append(endpoint.get("sites").itemsOf(), endpoint.get("site")) {
		if site != nil && !sites.has(site.text) && nameProblem(site.text) == "" {
			sites.addMapping(site.text).addText("metro", standaloneSite)
		}
	}
}

// addressSite returns the name of the site for an endpoint that names no site. Names have no colons, so the
// site of 2001:db8::10 is 2001-db8--10.
func addressSite(endpoint *yamlNode) string {
	for _, v := range append(endpoint.get("addresses").itemsOf(), endpoint.get("address")) {
		if v == nil {
			continue
		}
		if a, err := netip.ParseAddr(v.text); err == nil {
			return strings.Trim(strings.ReplaceAll(a.String(), ":", "-"), "-")
		}
	}
	return standaloneSite // the missing or invalid address is an error
}
