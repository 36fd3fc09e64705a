package config

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/replication"
)

// setImpliedPlans adds a plan for each place of each dataset. A setting that such a plan lacks is no
// error of the file: the place may only be for other plans.
func (r *settingsReader) setImpliedPlans() {
	for _, d := range r.s.Replication.Datasets {
		d, _ = r.s.Replication.Find(d.Name)
		for _, place := range d.Places() {
			if !d.IsPattern() {
				r.s.Plans.Implied = append(r.s.Plans.Implied, r.impliedPlan(d, policy.SiteID(place.Site)))
			}
		}
	}
}

// impliedPlan returns the plan that restores a dataset at a site. It has the services that need the
// database, and the approvals of the strictest plan with the same data or services.
func (r *settingsReader) impliedPlan(d replication.Dataset, site policy.SiteID) plan.Implied {
	p := plan.Plan{From: []policy.SiteID{site}, To: site, Restorable: []replication.Dataset{d}, RollbackAfter: defaultRollbackAfter, Timeout: defaultStepTimeout}
	if db, known := r.findDatabase(d.DatabaseName()); known {
		p.Databases = []plan.Database{inLockOrder(db)}
	}
	var needed []policy.ServiceID
	for _, other := range r.s.Plans.Plans {
		if other.InPlace() && slices.Contains(other.From, site) && hasBackups(other, d) && p.Name == "" {
			p.Name, p.From, p.Start, p.Fence, p.Timeout, p.RTO = other.Name, other.From, other.Start, other.Fence, other.Timeout, other.RTO
			needed = other.Services
		}
	}
	if followed := d.PlacesCopy(); followed != nil { // the run keeps it at the site with the restored files
		needed = append(slices.Clone(needed), policy.ServiceID(followed.Service))
	}
	for _, s := range r.s.Policy.Services {
		if (slices.Contains(needed, s.ID) || slices.Contains(s.Needs.Databases, d.DatabaseName())) && hasEndpoint(s, site) {
			p.Services, p.TTLFloor = append(p.Services, s.ID), max(p.TTLFloor, s.TTLFloor)
		}
	}
	for _, other := range r.s.Plans.Plans {
		if hasBackups(other, d) {
			p.Name = cmp.Or(p.Name, other.Name)
		}
		if other.Approvals > 1 && p.Shares(other) {
			p.Approvals, p.Digest = max(p.Approvals, other.Approvals), sha256.Sum256(append(p.Digest[:], other.Digest[:]...))
		}
	}
	return plan.Implied{Plan: p, Lacks: r.lacksForRestore(p)}
}

func hasBackups(p plan.Plan, d replication.Dataset) bool {
	return slices.ContainsFunc(p.Restorable, func(other replication.Dataset) bool { return other.Name == d.Name })
}

// lacksForRestore returns the first setting that an implied plan needs and lacks, or "".
func (r *settingsReader) lacksForRestore(p plan.Plan) string {
	for _, m := range r.s.Nodes {
		if m.Roles.Plan && !m.Roles.Replicate {
			return fmt.Sprintf("node %s has the role plan, but not the role replicate: add it to nodes.%[1]s.roles", m.Name)
		}
	}
	if !slices.ContainsFunc(r.s.Plans.Nodes, func(m plan.Node) bool { return m.Site == p.To }) {
		return fmt.Sprintf("no node at %s has the role plan: add it to nodes.NAME.roles", p.To)
	}
	name := p.Restorable[0].DatabaseName()
	if name != "" && len(p.Databases) == 0 {
		return fmt.Sprintf("add %s to the section databases, with the address of each member", name)
	}
	for _, d := range p.Databases {
		if i := slices.IndexFunc(d.Members, func(m plan.Member) bool { return m.Admin.File == "" }); i >= 0 {
			return fmt.Sprintf("databases.%s.members: admin_dsn_file of %s is missing", name, d.Members[i].Site)
		}
	}
	return ""
}
