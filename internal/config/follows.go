package config

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

const defaultFollowsTTL = time.Second

// follows reads services.NAME.follows.
func (r *settingsReader) follows(s *policy.Service, n *yamlNode) {
	s.TTL = defaultFollowsTTL
	r.object(n, "services.NAME.follows",
		required("database", func(v *yamlNode) {
			r.name(&s.Follows.Database, "database")(v)
			if s.Follows.Database != "" {
				r.knows(v, "database", s.Follows.Database, words.Each(r.s.Databases.Databases, func(d database.Config) string { return d.Name }))
			}
		}),
		optional("role", r.oneOf(&s.Follows.Replica, choice[bool]{"primary", false}, choice[bool]{"replica", true})),
	)
}

// validateFollows reports keys that choose sites, and endpoints that differ from the members of the
// database. The service is answered with all healthy endpoints at the sites that have its role.
func (r *settingsReader) validateFollows(n *yamlNode, s *policy.Service) {
	d, known := r.findDatabase(s.Follows.Database)
	if !known {
		return
	}
	for _, key := range []string{"steer", "order", "all_down", "min_healthy", "needs", "return"} {
		r.reject(n, key, true, "can't be combined with follows, because the database determines the site")
	}
	s.Steer, s.Return = policy.ActiveActive, policy.Return{AfterSiteLossSame: true}
	if len(s.Endpoints) != len(n.get("endpoints").itemsOf()) {
		return // an endpoint has an error, which is already reported
	}
	members := words.Each(d.Members, func(m database.Member) string { return string(m.Site) })
	if slices.Contains(members, "") {
		return // so has a member
	}
	for i, e := range s.Endpoints {
		for _, at := range e.At {
			if !slices.Contains(members, string(at.Site)) {
				r.errorf(n.get("endpoints").itemsOf()[i], "found the site %s, expected a site with a member of %s: %s", at.Site, d.Name, orList(members))
			}
		}
	}
	for _, m := range d.Members {
		if len(s.Endpoints) > 0 && !hasEndpoint(*s, m.Site) {
			r.errorf(n.get("endpoints"), "found none at %s, expected an endpoint for each member of %s, because each can become the primary", m.Site, d.Name)
		}
	}
}

// validatePublishers reports services that follow a database if no node could publish its primary.
func (r *settingsReader) validatePublishers() {
	for _, s := range r.s.Policy.Services {
		if s.Follows.Database != "" && len(r.s.Plans.Nodes) == 0 {
			r.errorf(r.serviceNodes[string(s.ID)].get("follows"), "needs a node with the role plan, which finds the primary: add it to nodes.NAME.roles")
		}
	}
}
