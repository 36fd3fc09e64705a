package config

import (
	"cmp"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/probe"
)

// This file keeps checks independent of the answers of Pharos, which lead to the active site.

// setRedirectNames gives the checks that follow redirects the names that they must not resolve. It
// needs all services.
func (r *settingsReader) setRedirectNames() {
	r.steered = slices.Sorted(maps.Keys(r.s.steeredNames))
	r.servicesAt = make(map[string][]*policy.Service)
	for i := range r.s.Policy.Services {
		s := &r.s.Policy.Services[i]
		for _, place := range r.placesOf(s) {
			r.servicesAt[place] = append(r.servicesAt[place], s)
		}
	}
	for i, t := range r.targets {
		r.targets[i].Names = r.redirectNames(t.Target)
	}
	for i, e := range r.s.Hosts.Endpoints {
		r.s.Hosts.Endpoints[i].Target.Names = r.redirectNames(e.Target)
	}
}

// placesOf returns the addresses and hosts of the endpoints of a service, and those that it checks.
func (r *settingsReader) placesOf(s *policy.Service) (places []string) {
	for _, e := range s.Endpoints {
		for _, a := range e.Addresses {
			places = append(places, a.String())
		}
		for _, at := range e.At {
			for _, id := range at.Targets {
				places = append(places, r.s.Policy.Targets[id].Address)
			}
		}
	}
	slices.Sort(places)
	return slices.Compact(places)
}

// redirectNames returns the names for a target; none if it follows no redirects.
func (r *settingsReader) redirectNames(t probe.Target) probe.Names {
	if t.Check.HTTP == nil || t.Check.HTTP.FollowRedirects == 0 {
		return probe.Names{}
	}
	names := probe.Names{Zones: r.zoneNames}
	// Without a service at its address, the target has no other service either: all names stay.
	for _, s := range r.servicesAt[cmp.Or(t.Host, t.Address.String())] {
		names.Steered = r.steered
		names.Own = append(names.Own, s.Names...)
		for _, e := range s.Endpoints {
			names.Addresses = append(names.Addresses, e.Addresses...)
		}
	}
	return names
}

// warnOwnAnswers warns of the settings with which a check asks for a name that Pharos answers.
func (r *settingsReader) warnOwnAnswers(root *yamlNode) {
	for _, c := range r.checks {
		if name := askedName(c.Check); r.isSteered(name) {
			r.warnf(c.at.get(c.Kind()), "Pharos steers %s, so the result follows its answer instead of the checked address: "+
				"use another name, or an http check with that name as its host", name)
		}
	}
	for host, use := range r.hostUses {
		if zone, own := closestZone(r.zoneSet, host+"."); own {
			r.warnf(use.at, "%s is in the zone %s, so its check depends on the answers of Pharos: "+
				"use the name that the provider gives the load balancer, or its address", host, zone)
		}
	}
	for _, d := range r.s.Databases.Databases {
		for _, member := range root.get("databases").get(d.Name).get("members").itemsOf() {
			name := member.textOf("address")
			if host, _, err := net.SplitHostPort(name); err == nil {
				name = host
			}
			if r.isSteered(name) {
				r.warnf(member.get("address"), "Pharos steers %s, so the checks of this member can reach another server: "+
					"use the address or the name of one server", name)
			}
		}
	}
}

func (r *settingsReader) isSteered(name string) bool {
	return probe.MatchName(r.steered, dns.CanonicalName(name)) != ""
}

// askedName returns the name whose addresses a check of DNS or a program evidently asks for, or "".
func askedName(c probe.Check) string {
	if c.DNS != nil && (c.DNS.Type == "A" || c.DNS.Type == "AAAA") {
		return c.DNS.Name
	}
	hasAddress := func(arg string) bool { return strings.Contains(arg, "{address}") }
	if c.Exec == nil || slices.ContainsFunc(c.Exec.Argv, hasAddress) {
		return ""
	}
	for _, arg := range c.Exec.Argv {
		if u, err := url.Parse(arg); err == nil && u.Hostname() != "" {
			return u.Hostname()
		}
	}
	return ""
}
