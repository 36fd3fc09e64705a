package config

import (
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

func (r *settingsReader) sitesSection(n *yamlNode) {
	networks := make(map[netip.Prefix]position)
	r.sitesInvalid = !r.eachNamed(n, "site", func(name string, v *yamlNode) {
		site := &policy.Site{ID: policy.SiteID(name)}
		r.sites[site.ID] = site
		r.siteNames = append(r.siteNames, name)
		r.object(v, "sites.NAME",
			required("metro", r.name((*string)(&site.Metro), "metro")),
			optional("role", r.oneOf(&site.Role, values(policy.Production, policy.Standby, policy.Witness)...)),
			optional("networks", func(v *yamlNode) {
				r.eachItem(v, "networks such as 10.1.0.0/16", true, func(v *yamlNode) {
					r.network(site, networks, v)
				})
			}),
			optional("requires", func(v *yamlNode) { r.requires(site, v) }),
		)
	})
	if len(r.siteNames) == 0 && n.kind == mapping {
		r.errorf(n, "is empty: expected at least one site")
		r.sitesInvalid = true
	}
	production := false
	for _, name := range r.siteNames {
		site := r.site(policy.SiteID(name))
		r.s.Policy.Sites = append(r.s.Policy.Sites, site)
		production = production || site.Role == policy.Production
	}
	if !production && !r.sitesInvalid {
		r.errorf(n, "no site has role: production")
	}
}

func (r *settingsReader) network(site *policy.Site, networks map[netip.Prefix]position, n *yamlNode) {
	var p netip.Prefix
	r.prefix(&p)(n)
	if !p.IsValid() {
		return
	}
	if at, twice := networks[p]; twice {
		r.errorf(n, "found %s, which is already defined at %s", p, at)
		return
	}
	networks[p] = n.at
	site.Networks = append(site.Networks, p)
}

// requires reads the requirements of a site, which only its own nodes check.
func (r *settingsReader) requires(site *policy.Site, n *yamlNode) {
	r.eachNamed(n, "requirement", func(name string, v *yamlNode) {
		c, address := r.siteCheck(v)
		if c == nil || !address.IsValid() {
			return
		}
		id := r.target(c, address, site.ID)
		site.Requires = append(site.Requires, policy.Requirement{Name: name, Target: id})
	})
}

// siteRef reads the name of a configured site.
func (r *settingsReader) siteRef(dst *policy.SiteID) decodeFunc {
	return r.withText(func(n *yamlNode, name string) {
		if r.sites[policy.SiteID(name)] != nil || !r.sitesInvalid && r.knows(n, "site", name, r.siteNames) {
			*dst = policy.SiteID(name)
		}
	})
}

func (r *settingsReader) hasSeveralMetros() bool {
	sites := r.s.Policy.Sites
	return slices.ContainsFunc(sites, func(s policy.Site) bool { return s.Metro != sites[0].Metro })
}

// votingSites returns the sites that have a node with the role probe.
func (r *settingsReader) votingSites() []policy.SiteID {
	var all []policy.SiteID
	for _, n := range r.s.Policy.Nodes {
		if n.Probes && n.Site != "" && !slices.Contains(all, n.Site) {
			all = append(all, n.Site)
		}
	}
	return all
}

func (r *settingsReader) warnQuorum(root *yamlNode) {
	voting := r.votingSites()
	if len(voting) == 2 {
		r.warnf(root.get("nodes"), "only %s have nodes with the role probe, so the quorum needs both: if one is unreachable, answers are frozen; "+
			"add a node in a third site (role: witness is enough)", words.And(voting))
	}
	for _, name := range r.siteNames {
		if v := root.get("sites").get(name).get("requires"); v != nil && !slices.Contains(voting, policy.SiteID(name)) {
			r.warnf(v, "is never checked: the site has no node with the role probe")
		}
	}
}

// site returns the settings of a site, or the zero Site if it is not configured.
func (r *settingsReader) site(id policy.SiteID) policy.Site {
	if s := r.sites[id]; s != nil {
		return *s
	}
	return policy.Site{}
}
