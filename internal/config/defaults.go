package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// maxInherited limits the values that all services together get from the section defaults. Two
// small sections could otherwise fill the memory.
const maxInherited = 2_000_000

// notDefaults are the keys of a service that the section defaults can't have.
var notDefaults = []string{"names", "follows", "defaults"}

// applyDefaults copies the section defaults into each service, which is then read like any other.
// The copies keep their positions and paths, so errors name the line that has the value.
func (r *settingsReader) applyDefaults(root *yamlNode) {
	defaults, services := root.get("defaults"), root.get("services")
	if defaults == nil || defaults.kind == null { // readAll reports the missing value
		return
	}
	if defaults.kind != mapping {
		r.expected(defaults, "a mapping with keys of a service, such as check and endpoints")
		return
	}
	defaults.fields = slices.DeleteFunc(defaults.fields, func(f field) bool {
		single := slices.Contains(notDefaults, f.key)
		if single {
			r.errorf(f.value, "can't be a default: set it in the service")
		}
		return single
	})
	if services == nil {
		return
	}
	size := 0
	defaults.walk(func(*yamlNode) { size++ })
	if size*len(services.fields) > maxInherited {
		r.errorf(defaults, "found %d values for each of %d services, expected at most %d in all", size, len(services.fields), maxInherited)
		return
	}
	for _, f := range services.fields {
		// The check, the endpoints and the TTL of applications are wrong for the name of a database.
		if s := f.value; !s.has("follows") && s.textOf("defaults") != "false" {
			inherit(s, defaults, f.key)
			dropInapplicable(s)
		}
	}
}

// inherit adds the keys of defaults that n does not have, at all levels. Lists are not merged.
func inherit(n, defaults *yamlNode, service string) {
	if n.kind != mapping {
		return
	}
	own := n.fields
	for _, f := range defaults.fields {
		i := slices.IndexFunc(own, func(o field) bool {
			return o.key == f.key || n.name == "headers" && strings.EqualFold(o.key, f.key)
		})
		if i >= 0 {
			inherit(own[i].value, f.value, service)
			continue
		}
		f.value = f.value.copyFor(service, defaults)
		n.fields = append(n.fields, f)
	}
}

// copyFor returns a deep copy of a default for a service.
func (n *yamlNode) copyFor(service string, parent *yamlNode) *yamlNode {
	c := *n
	c.parent, c.origin, c.service = parent, n, service
	c.items, c.fields = slices.Clone(n.items), slices.Clone(n.fields)
	for i, item := range c.items {
		c.items[i] = item.copyFor(service, &c)
	}
	for i, f := range c.fields {
		c.fields[i].value = f.value.copyFor(service, &c)
	}
	return &c
}

// dropInapplicable removes the defaults that have no effect on a service. As keys of the service
// itself, they would be errors.
func dropInapplicable(s *yamlNode) {
	drop := func(n *yamlNode, key string, is bool) {
		if is && n.inherits(key) {
			n.fields = slices.DeleteFunc(n.fields, func(f field) bool { return f.key == key })
		}
	}
	steer := cmp.Or(s.textOf("steer"), "failover")
	drop(s, "order", steer != "failover")
	drop(s, "pick_by", steer != "weighted")
	for _, e := range s.get("endpoints").itemsOf() {
		drop(e, "weight", steer != "weighted")
	}
	ret := s.get("return")
	policy := ret.textOf("policy")
	if policy == "" && !s.get("needs").has("databases") {
		policy = "hold"
	}
	drop(ret, "hold", policy != "hold")
	drop(ret, "over", policy != "ramp")
	check := s.get("check")
	for _, kind := range checkKinds {
		drop(check, kind, slices.ContainsFunc(checkKinds, check.sets))
		tls := check.get(kind).get("tls")
		drop(tls, "ca_file", tls.textOf("skip_verify") == "true")
	}
	http := check.get("http")
	drop(http, "tls", !isHTTPS(http.textOf("url")) && cmp.Or(http.textOf("follow_redirects"), "0") == "0")
}

// inherits reports whether n has a key from the section defaults.
func (n *yamlNode) inherits(key string) bool { return n.has(key) && n.get(key).origin != nil }

// sets reports whether n has a key that is not from the section defaults.
func (n *yamlNode) sets(key string) bool { return n.has(key) && n.get(key).origin == nil }

// warnUnusedDefaults warns of defaults that no service has. Their values are not validated either.
func (r *settingsReader) warnUnusedDefaults(root *yamlNode) {
	if !root.has("defaults") {
		return
	}
	used := make(map[*yamlNode]bool)
	root.walk(func(n *yamlNode) {
		for m := n.origin; m != nil && !used[m]; m = m.parent {
			used[m] = true
		}
	})
	root.get("defaults").walk(func(n *yamlNode) {
		if !used[n] && (used[n.parent] || n.parent == root) {
			r.warnf(n, "has no effect: no service uses it")
		}
	})
}

// nameServices adds the affected services to the findings about defaults. Such a finding has the
// same text for all its services, so sortFindings keeps it once.
func (d *decoder) nameServices(findings []finding) {
	for i, f := range findings {
		switch services := d.affected[f]; len(services) {
		case 0:
		case 1:
			findings[i].text += fmt.Sprintf(" (for the service %s)", abbreviate(services[0]))
		default:
			findings[i].text += fmt.Sprintf(" (for %d services, such as %s)", len(services), abbreviate(services[0]))
		}
	}
}
