package config

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const (
	defaultTTL      = 10 * time.Second
	defaultTTLFloor = 2 * time.Second
	defaultHold     = 5 * time.Minute
	longestTTL      = 24 * time.Hour
)

// steeredName is the service of a steered name, and the position of the name.
type steeredName struct {
	service policy.ServiceID
	at      position
}

func (r *settingsReader) servicesSection(n *yamlNode) {
	if len(r.sites) == 0 && !r.sitesInvalid {
		r.errorf(n, `requires the section "sites", which endpoints refer to`)
		r.sitesInvalid = true
	}
	before := len(r.errors)
	r.eachNamed(n, "service", r.service)
	r.servicesInvalid = len(r.errors) > before
}

// service reads a service.
func (r *settingsReader) service(name string, n *yamlNode) {
	s := policy.Service{ID: policy.ServiceID(name), TTL: defaultTTL, MinHealthy: 1, Return: policy.Return{Hold: defaultHold}}
	r.serviceNodes[name] = n
	var check *check
	var endpoints []*yamlNode
	ok := r.object(n, "services.NAME",
		required("names", func(v *yamlNode) { r.serviceNames(&s, v) }),
		optional("steer", r.oneOf(&s.Steer, values(policy.Failover, policy.ActiveActive, policy.Weighted, policy.Nearest)...)),
		optional("order", r.oneOf(&s.ByRole, choice[bool]{"endpoints", false}, choice[bool]{"roles", true})),
		optional("pick_by", r.oneOf(&s.PickBy, values(policy.PickByTurn, policy.PickByQueryID, policy.PickByClient)...)),
		optional("follows", func(v *yamlNode) { r.follows(&s, v) }), // sets the default of ttl
		optional("ttl", r.seconds(&s.TTL, time.Second, longestTTL)),
		optional("ttl_floor", r.seconds(&s.TTLFloor, time.Second, longestTTL)),
		optional("all_down", r.oneOf(&s.AllDown, values(policy.AllDownLast, policy.AllDownAll, policy.AllDownPrimary, policy.AllDownServfail)...)),
		optional("min_healthy", r.integer(&s.MinHealthy, 1, 1000)),
		optional("check", func(v *yamlNode) { check = r.check(v) }),
		required("endpoints", func(v *yamlNode) {
			r.eachItem(v, "endpoints: {site: ..., address: ...}", false, func(v *yamlNode) { endpoints = append(endpoints, v) })
		}),
		optional("needs", func(v *yamlNode) { r.needs(&s, v) }),
		optional("return", func(v *yamlNode) { r.returnPolicy(&s, v) }), // needs sets the default
		optional("defaults", r.boolean(new(bool))),                      // see applyDefaults
	)
	if !ok {
		return
	}
	if s.Return.Policy != policy.ReturnHold {
		s.Return.Hold = 0
	}
	taken := make(map[netip.Addr]bool)
	for _, v := range endpoints {
		r.endpoint(&s, taken, check, v)
	}
	r.validateTTL(n, &s)
	r.validateSteering(n, &s)
	r.validateFollows(n, &s)
	r.validateOneSite(n, &s)
	r.validateEndpoints(n, &s)
	r.s.Policy.Services = append(r.s.Policy.Services, s)
}

func (r *settingsReader) serviceNames(s *policy.Service, n *yamlNode) {
	r.eachItem(n, "domain names", false, func(v *yamlNode) {
		var name string
		r.domain(&name)(v)
		if name == "" {
			return
		}
		if other, twice := r.s.steeredNames[name]; twice {
			r.errorf(v, "the name %s already belongs to the service %s (%s)", name, other.service, other.at)
			return
		}
		r.s.steeredNames[name] = steeredName{s.ID, v.at}
		r.validateZone(v, name)
		s.Names = append(s.Names, name)
	})
}

// returnPolicy reads services.NAME.return.
func (r *settingsReader) returnPolicy(s *policy.Service, n *yamlNode) {
	ret := &s.Return
	r.object(n, "services.NAME.return",
		optional("policy", r.oneOf(&ret.Policy, values(policy.ReturnHold, policy.ReturnManual, policy.ReturnRamp)...)),
		optional("hold", r.duration(&ret.Hold, 0, 24*time.Hour)),
		optional("over", r.duration(&ret.Over, time.Second, 24*time.Hour)),
		optional("after_site_loss", r.oneOf(&ret.AfterSiteLossSame, choice[bool]{"manual", false}, choice[bool]{"same", true})),
	)
	r.reject(n, "hold", ret.Policy != policy.ReturnHold, "requires policy: hold")
	r.reject(n, "over", ret.Policy != policy.ReturnRamp, "requires policy: ramp")
	if !n.has("over") && ret.Policy == policy.ReturnRamp && n.kind == mapping {
		r.errorf(n, `"over" is missing: set the duration of the ramp`)
	}
}

func (r *settingsReader) validateTTL(n *yamlNode, s *policy.Service) {
	v := n.get("ttl_floor")
	if v == nil || s.TTLFloor > s.TTL && n.inherits("ttl_floor") && n.sets("ttl") {
		s.TTLFloor = min(defaultTTLFloor, s.TTL)
		return
	}
	if s.TTLFloor > s.TTL {
		r.errorf(v, "found %s, expected at most the ttl (%s)", v.describe(), formatDuration(s.TTL))
	}
}

// validateSteering reports keys that the steering method does not use.
func (r *settingsReader) validateSteering(n *yamlNode, s *policy.Service) {
	r.reject(n, "pick_by", s.Steer != policy.Weighted, "requires steer: weighted")
	r.reject(n, "order", s.Steer != policy.Failover, "requires steer: failover")
	if s.Steer == policy.Nearest {
		local := slices.ContainsFunc(s.Endpoints, func(e policy.Endpoint) bool {
			return slices.ContainsFunc(e.At, func(at policy.EndpointSite) bool { return len(r.site(at.Site).Networks) > 0 })
		})
		if !local && !r.sitesInvalid {
			r.errorf(n.get("steer"), "found nearest, but none of the sites has networks")
		}
	}
	for _, v := range n.get("endpoints").itemsOf() {
		r.reject(v, "weight", s.Steer != policy.Weighted, "requires steer: weighted")
	}
	weighs := func(e policy.Endpoint) bool { return e.Weight > 0 }
	if s.Steer == policy.Weighted && len(s.Endpoints) > 0 && !slices.ContainsFunc(s.Endpoints, weighs) {
		r.errorf(n.get("endpoints"), "all weights are 0, expected at least one above 0")
	}
}

// validateEndpoints reports services that could never be answered, and sites that could never be
// selected.
func (r *settingsReader) validateEndpoints(n *yamlNode, s *policy.Service) {
	if r.sitesInvalid || len(s.Endpoints) == 0 || len(s.Endpoints) != len(n.get("endpoints").itemsOf()) {
		return // an endpoint has an error, which is already reported
	}
	v4, v6 := 0, 0
	for _, e := range s.Endpoints {
		if e.Host != "" {
			v4, v6 = v4+policy.MaxHostAddresses, v6+policy.MaxHostAddresses
		}
		for _, a := range e.Addresses {
			if a.Is4() {
				v4++
			} else {
				v6++
			}
		}
	}
	if max(v4, v6) > policy.MaxAddresses {
		r.errorf(n.get("endpoints"), "found %d IPv4 and %d IPv6 addresses, expected at most %d of each family, so that they fit in one answer",
			v4, v6, policy.MaxAddresses)
	}
	in := make(map[policy.SiteID]int)
	var order []policy.SiteID
	production := false
	for _, e := range s.Endpoints {
		for _, at := range e.At {
			if in[at.Site] == 0 {
				order = append(order, at.Site)
			}
			in[at.Site]++
			production = production || r.site(at.Site).Role == policy.Production
		}
	}
	if !production {
		r.errorf(n.get("endpoints"), "none is in a site with role: production, so the service would have no answer")
	}
	for _, site := range order {
		if in[site] < s.MinHealthy {
			r.errorf(cmp.Or(n.get("min_healthy"), n), "found %d, but the site %s has only %d %s",
				s.MinHealthy, site, in[site], words.Plural(in[site], "endpoint", "endpoints"))
		}
	}
}

func (r *settingsReader) warnService(n *yamlNode, s policy.Service) {
	if !n.has("check") {
		if !n.has("follows") { // the state of the members counts then
			r.warnf(n, "has no check: its endpoints always count as up")
		}
		for _, v := range n.get("endpoints").itemsOf() {
			if v.has("check_address") {
				r.warnf(v.get("check_address"), "has no effect without a check")
			}
		}
	}
	if s.AllDown == policy.AllDownLast {
		return
	}
	var blind []policy.SiteID
	for _, id := range r.votingSites() {
		if len(r.site(id).Requires) == 0 {
			blind = append(blind, id)
		}
	}
	if len(blind) > 0 {
		r.warnf(n.get("all_down"), "%s does not apply on the nodes in %s: without requires, they can't distinguish an outage of all endpoints from their own isolation, and keep the last answer",
			n.get("all_down").describe(), words.And(blind))
	}
}
