package config

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe/hosts"
)

// hostUse is the first endpoint with a host.
type hostUse struct {
	site policy.SiteID
	at   *yamlNode
}

// hostEndpoint adds an endpoint with a host to a service. c is nil if the service has no valid check.
func (r *settingsReader) hostEndpoint(s *policy.Service, e policy.Endpoint, site policy.SiteID, c *check, n *yamlNode) {
	v := n.get("host")
	e.Host = strings.TrimSuffix(e.Host, ".")
	e.ID = policy.EndpointID(e.Host)
	first, known := r.hostUses[e.Host]
	switch {
	case e.Host == "" || strings.ContainsAny(e.Host, `*/:\`):
		r.expected(v, "the name of one host, without a port or a path")
	case slices.ContainsFunc(s.Endpoints, func(other policy.Endpoint) bool { return other.Host == e.Host }):
		r.errorf(v, "found %s, which another endpoint of the service has", e.Host)
	case known && first.site != site:
		r.errorf(v, "%s is at the site %s here and at %s at %s: expected the same site", e.Host, site, first.site, first.at.at)
	case !r.serviceNodes[string(s.ID)].has("check"):
		r.errorf(v, "requires a check of the service: an address is answered only after it has passed")
	case c != nil:
		if !known {
			r.hostUses[e.Host] = hostUse{site, v}
		}
		t := c.ofHost(e.Host)
		e.At = []policy.EndpointSite{{Site: site, Targets: []policy.TargetID{r.addTarget(c, t, site)}}}
		s.Endpoints = append(s.Endpoints, e)
		r.s.Hosts.Endpoints = append(r.s.Hosts.Endpoints, hosts.Endpoint{Service: s.ID, Site: site, Target: t, Fall: c.fall, Rise: c.rise})
	}
}

// rejectBesideHost reports the keys of an endpoint that need fixed addresses.
func (r *settingsReader) rejectBesideHost(n *yamlNode) {
	for _, key := range []string{"address", "addresses", "check_address", "up_if"} {
		r.reject(n, key, true, "can't be combined with host, whose addresses come from DNS")
	}
	r.reject(n, "sites", true, "can't be combined with host: only a VIP is at several sites, expected site")
}

// setHosts completes the endpoints with a host. It needs all services, plans and VIPs.
func (r *settingsReader) setHosts() {
	c := &r.s.Hosts
	c.Node = r.s.Node.Name
	if len(c.Endpoints) == 0 {
		return
	}
	c.Resolver.Steered, c.Resolver.Reserved = r.steered, map[netip.Addr]bool{}
	for a, used := range r.announcements {
		beside := func(e hosts.Endpoint) bool { return slices.Contains(used.services, e.Service) }
		c.Resolver.Reserved[a] = slices.Contains(r.s.Policy.VIPs, a) || slices.ContainsFunc(c.Endpoints, beside)
	}
	for host, use := range r.hostUses {
		_, parent, _ := strings.Cut(host+".", ".")
		for _, name := range []string{host + ".", "*." + parent} {
			if steered, is := r.s.steeredNames[name]; is {
				r.errorf(use.at, "found %s, which Pharos steers for the service %s (%s): expected the name of a load balancer", host, steered.service, steered.at)
			}
		}
	}
	for _, s := range r.s.Policy.Services {
		for i, e := range s.Endpoints {
			site := e.At[0].Site
			starts := func(p plan.Plan) bool {
				return p.To == site && len(p.Start.Exec) > 0 && slices.Contains(p.Services, s.ID)
			}
			s.Endpoints[i].OnDemand = e.Host != "" && r.site(site).Role == policy.Standby && slices.ContainsFunc(r.s.Plans.Plans, starts)
		}
	}
}
