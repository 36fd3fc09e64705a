package config

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

const (
	defaultRollbackAfter = 5 * time.Minute
	defaultHookTimeout   = 5 * time.Minute
	defaultStepTimeout   = 5 * time.Minute
)

// plansSection reads the disaster-recovery plans.
func (r *settingsReader) plansSection(n *yamlNode) {
	r.eachNamed(n, "plan", func(name string, v *yamlNode) {
		before := len(r.errors)
		var datasets []string
		p := plan.Plan{Name: name, RollbackAfter: defaultRollbackAfter, Timeout: defaultStepTimeout}
		r.object(v, "plans.NAME",
			required("from", r.distinct(&p.From, "sites of one metro", true, r.siteRef)),
			required("to", r.siteRef(&p.To)),
			required("services", func(v *yamlNode) { r.planServices(&p, v) }), // depends on from
			optional("datasets", r.distinct(&datasets, "names of datasets", true, r.datasetRef)),
			optional("group", r.name(&p.Group, "group")),
			optional("after", r.distinct(&p.After, "names of plans", true, func(dst *string) decodeFunc { return r.planRef(dst, n) })),
			optional("rto", r.duration(&p.RTO, time.Second, 365*24*time.Hour)),
			optional("approvals", r.integer(&p.Approvals, 1, plan.MaxApprovals)),
			optional("compare", r.boolean(&p.Compare)),
			optional("rollback_after", r.duration(&p.RollbackAfter, 10*time.Second, 24*time.Hour)),
			optional("timeout", r.duration(&p.Timeout, 10*time.Second, 24*time.Hour)),
			optional("drill", func(v *yamlNode) { r.drill(v, name) }),
			optional("hooks", func(v *yamlNode) {
				r.object(v, "plans.NAME.hooks", optional("start", r.hook(&p.Start)), optional("fence", r.hook(&p.Fence)))
			}),
		)
		if len(r.errors) == before && len(p.Services) > 0 {
			for _, name := range datasets {
				if d, _ := r.s.Replication.Find(name); d.Points != nil {
					p.Restorable = append(p.Restorable, d)
				} else {
					p.Datasets = append(p.Datasets, d)
				}
			}
			r.validatePlan(v, &p)
		}
		r.s.Plans.Plans = append(r.s.Plans.Plans, p)
	})
	r.validateGroups(n)
}

// planServices reads a list of services, or the word all: the services with an endpoint in p.From.
func (r *settingsReader) planServices(p *plan.Plan, n *yamlNode) {
	n.accepts(wordsForm("all"))
	if n.kind != scalar || n.text != "all" {
		r.distinct(&p.Services, "names of services", true, r.serviceRef)(n)
		return
	}
	if r.servicesInvalid || len(p.From) == 0 {
		return // the error is already reported
	}
	for _, s := range r.s.Policy.Services {
		// The name of a needed database moves with the database, and is no condition of the run.
		needed := s.Follows.Database != "" && slices.ContainsFunc(r.s.Policy.Services, func(other policy.Service) bool {
			return slices.Contains(other.Needs.Databases, s.Follows.Database)
		})
		if !needed && slices.ContainsFunc(p.From, func(site policy.SiteID) bool { return hasEndpoint(s, site) }) {
			p.Services = append(p.Services, s.ID)
		}
	}
	if len(p.Services) == 0 {
		r.errorf(n, "found all, but no service has an endpoint at %s", words.Or(p.From))
	}
}

func (r *settingsReader) hook(h *plan.Hook) decodeFunc {
	return func(n *yamlNode) {
		h.Timeout = defaultHookTimeout
		r.object(n, "plans.NAME.hooks.NAME",
			required("exec", func(v *yamlNode) { h.Exec = r.argv(v) }),
			optional("undo", func(v *yamlNode) { h.Undo = r.argv(v) }),
			optional("timeout", r.duration(&h.Timeout, time.Second, 24*time.Hour)),
		)
	}
}

// serviceRef reads the name of a service.
func (r *settingsReader) serviceRef(dst *policy.ServiceID) decodeFunc {
	return r.withText(func(n *yamlNode, name string) {
		if r.serviceNodes[name] != nil || r.knows(n, "service", name, words.Each(r.s.Policy.Services, func(s policy.Service) string { return string(s.ID) })) {
			*dst = policy.ServiceID(name)
		}
	})
}

// datasetRef reads the name of a dataset.
func (r *settingsReader) datasetRef(dst *string) decodeFunc {
	return r.withText(func(n *yamlNode, name string) {
		if r.knows(n, "dataset", name, words.Each(r.s.Replication.Datasets, func(d replication.Dataset) string { return d.Name })) {
			*dst = name
		}
		if d, _ := r.s.Replication.Find(name); d.IsPattern() {
			r.errorf(n, "found %s, which has a pattern: expected a dataset of one machine", name)
		}
	})
}

// planRestores adds the databases of the datasets with recovery points, and rejects restores that can't work.
func (r *settingsReader) planRestores(n *yamlNode, p *plan.Plan) {
	datasetOf := map[string]string{}
	for _, d := range p.Restorable {
		if _, there := d.PlaceAt(string(p.To)); !there {
			r.errorf(n.get("datasets"), "%s has no place at %s: add a node of that site to datasets.%[1]s.restore", d.Name, p.To)
		}
		db := d.Points.Database
		if db == nil {
			continue
		}
		if other := datasetOf[db.Name]; other != "" {
			r.errorf(n.get("datasets"), "found %s and %s, expected one dataset of the database %s", other, d.Name, db.Name)
		}
		datasetOf[db.Name] = d.Name
		r.planDatabase(n, p, db.Name)
	}
	switch {
	case !p.InPlace():
	case len(p.Restorable) == 0:
		r.errorf(n.get("to"), "found %s, which is in from: such a plan restores in place, so it needs datasets with recovery points", p.To)
	case len(p.Fence.Exec) > 0 && len(p.Start.Exec) == 0:
		r.errorf(n.get("hooks"), `"fence" stops the applications at %s, where they must run afterwards: add "start"`, p.To)
	}
}

// validatePlan adds the databases that the services need, and rejects a plan that can't work.
func (r *settingsReader) validatePlan(n *yamlNode, p *plan.Plan) {
	for _, site := range p.From {
		switch {
		case r.sites[site].Metro != r.sites[p.From[0]].Metro:
			r.errorf(n.get("from"), "found sites of the metros %s and %s, expected one metro", r.sites[p.From[0]].Metro, r.sites[site].Metro)
		case r.sites[site].Metro == r.sites[p.To].Metro && !p.InPlace():
			r.errorf(n.get("to"), "found %s, which is in the metro of %s, expected another metro", p.To, site)
		}
	}
	moved := policy.Plan{Name: p.Name, Group: p.Group, From: r.sites[p.From[0]].Metro, To: r.sites[p.To].Metro}
	if p.InPlace() { // the status must not suggest it for a failover
		moved = policy.Plan{}
	}
	for _, id := range p.Services {
		i := slices.IndexFunc(r.s.Policy.Services, func(s policy.Service) bool { return s.ID == id })
		if i < 0 {
			continue // the service is not a mapping, which is already reported
		}
		if s := &r.s.Policy.Services[i]; s.Plan.Name == "" {
			s.Plan = moved
		}
		p.TTLFloor = max(p.TTLFloor, r.s.Policy.Services[i].TTLFloor)
		if !hasEndpoint(r.s.Policy.Services[i], p.To) {
			r.errorf(n.get("services"), "%s has no endpoint at %s", id, p.To)
		}
		for _, name := range r.s.Policy.Services[i].Needs.Databases {
			r.planDatabase(n, p, name)
		}
		if name := r.s.Policy.Services[i].Follows.Database; name != "" {
			r.planDatabase(n, p, name)
		}
	}
	r.planRestores(n, p)
	for i, s := range r.s.Policy.Services {
		moves := slices.Contains(p.Services, s.ID) || slices.ContainsFunc(p.Databases, func(d plan.Database) bool { return d.Name == s.Follows.Database })
		if moves && p.Approvals > 1 && !p.InPlace() {
			r.s.Policy.Services[i].ApprovedBy = cmp.Or(s.ApprovedBy, p.Name)
		}
		if slices.ContainsFunc(p.Databases, func(d plan.Database) bool { return d.Name == s.Follows.Database }) { // also if the plan does not list it
			r.s.Policy.Services[i].Plan = cmp.Or(s.Plan, moved)
		}
		for _, name := range s.Needs.Databases {
			if slices.ContainsFunc(p.Databases, func(d plan.Database) bool { return d.Name == name }) && !slices.Contains(p.Services, s.ID) {
				r.errorf(n.get("services"), "%s is missing: it needs the database %s, which moves as a whole", s.ID, name)
			}
		}
	}
	if p.Compare && len(p.Databases) == 0 {
		r.errorf(n.get("compare"), "has no meaning: no service of the plan needs a database")
	}
	r.planDatasets(n, p)
	for _, site := range words.Unique(append(slices.Clone(p.From), p.To)) {
		if !slices.ContainsFunc(r.s.Nodes, func(m Node) bool { return m.Site == site && m.Roles.Plan }) {
			r.errorf(n, "no node at %s has the role plan: add it to nodes.NAME.roles", site)
		}
	}
}

// planDatasets adds the datasets that the services need, and rejects datasets that can't move with the plan.
func (r *settingsReader) planDatasets(n *yamlNode, p *plan.Plan) {
	for _, d := range p.Datasets {
		if d.StoreAt(string(p.To)) == "" {
			r.errorf(n.get("datasets"), "%s has no store at %s", d.Name, p.To)
		}
		if d.Service != "" && !slices.Contains(p.Services, policy.ServiceID(d.Service)) {
			r.errorf(n.get("services"), "%s is missing: it needs the dataset %s, whose source stays at the site that serves it", d.Service, d.Name)
		}
	}
	for _, d := range r.s.Replication.Datasets {
		listed := slices.ContainsFunc(p.Datasets, func(other replication.Dataset) bool { return other.Name == d.Name })
		if !listed && slices.Contains(p.Services, policy.ServiceID(d.Service)) {
			d, _ = r.s.Replication.Find(d.Name)
			p.Datasets = append(p.Datasets, d)
		}
	}
}

func hasEndpoint(s policy.Service, site policy.SiteID) bool {
	return slices.ContainsFunc(s.Endpoints, func(e policy.Endpoint) bool {
		return slices.ContainsFunc(e.At, func(at policy.EndpointSite) bool { return at.Site == site })
	})
}

// planDatabase adds a database with its members at the sites of the plan.
func (r *settingsReader) planDatabase(n *yamlNode, p *plan.Plan, name string) {
	if slices.ContainsFunc(p.Databases, func(d plan.Database) bool { return d.Name == name }) {
		return
	}
	d, there := r.findDatabase(name)
	if !there {
		r.errorf(n.get("services"), "need the database %s: add it to the section databases, with the address of each member", name)
		return
	}
	for _, site := range words.Unique(append(slices.Clone(p.From), p.To)) {
		if i := slices.IndexFunc(d.Members, func(m plan.Member) bool { return m.Site == site }); i < 0 {
			r.errorf(n, "the database %s has no member at %s", name, site)
		} else if d.Members[i].Admin.File == "" {
			r.errorf(n, "databases.%s.members: admin_dsn_file of %s is missing", name, site)
		} else if p.Compare && d.Members[i].Compare.File == "" {
			r.errorf(n.get("compare"), "databases.%s.members: compare_dsn_file of %s is missing", name, site)
		}
	}
	p.Databases = append(p.Databases, inLockOrder(d))
}

// inLockOrder returns a database with its members in the order of their sites' names.
func inLockOrder(d plan.Database) plan.Database {
	d.Members = slices.SortedFunc(slices.Values(d.Members), func(a, b plan.Member) int { return cmp.Compare(a.Site, b.Site) })
	return d
}

// setPlans fills in this node, the nodes that execute runs, and the databases with automatic failover.
func (r *settingsReader) setPlans(root *yamlNode) {
	c := &r.s.Plans
	c.Node, c.Observe = r.s.Node.Name, r.s.Observe
	for _, m := range r.s.Nodes {
		if !m.Roles.Plan {
			continue
		}
		c.Nodes = append(c.Nodes, plan.Node{Name: m.Name, Site: m.Site})
		at := cmp.Or(root.get("nodes").get(string(m.Name)), root)
		if !m.Roles.Probe {
			r.errorf(at, "the role plan needs the role probe, which checks the services at the target")
		}
		if usesDatasets := slices.ContainsFunc(c.Plans, func(p plan.Plan) bool { return len(p.Datasets)+len(p.Restorable) > 0 }); usesDatasets && !m.Roles.Replicate {
			r.errorf(at, "the role plan needs the role replicate, because a plan has datasets")
		}
	}
	for _, d := range r.s.Databases.Databases {
		if d.Failover != nil {
			c.Pairs = append(c.Pairs, inLockOrder(d))
		}
	}
	slices.SortFunc(c.Nodes, func(a, b plan.Node) int { return cmp.Compare(a.Name, b.Name) })
	for i := range c.Plans {
		r.planApprovals(root, &c.Plans[i])
	}
	r.setImpliedPlans()
}

// planApprovals sets the digest of a plan with approvals, and rejects other plans that would bypass them.
func (r *settingsReader) planApprovals(root *yamlNode, p *plan.Plan) {
	if p.Approvals <= 1 {
		return
	}
	parts := []*yamlNode{root.get("plans").get(p.Name)}
	for _, d := range p.Databases {
		parts = append(parts, root.get("databases").get(d.Name))
	}
	for _, d := range slices.Concat(p.Datasets, p.Restorable) {
		parts = append(parts, root.get("datasets").get(d.Name))
	}
	for _, n := range parts {
		if n != nil { // else an error is reported
			part := digest(n)
			p.Digest = sha256.Sum256(append(p.Digest[:], part[:]...))
		}
	}
	for _, other := range r.s.Plans.Plans {
		if p.Shares(other) && other.Approvals < p.Approvals {
			r.errorf(cmp.Or(root.get("plans").get(other.Name), root), "found approvals: %d, expected %d as in plan %s, which moves the same services or data", max(other.Approvals, 1), p.Approvals, p.Name)
		}
	}
}
