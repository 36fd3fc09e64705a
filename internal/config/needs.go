package config

import (
	"slices"

	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/replication/appfolder"
)

// sharedStore is the advice for a service that writes files at several sites at once.
const sharedStore = "let all sites write to one shared store, such as a bucket, and copy that with a dataset that is in no needs"

// needs reads services.NAME.needs. The datasets are read later, see validateNeededDatasets.
func (r *settingsReader) needs(s *policy.Service, n *yamlNode) {
	ok := r.object(n, "services.NAME.needs",
		optional("databases", func(v *yamlNode) {
			r.distinct(&s.Needs.Databases, "names of databases", false, r.databaseRef)(v)
			s.Return.Policy = policy.ReturnManual
		}),
		optional("datasets", r.distinct(&s.Needs.Datasets, "names of datasets", false, func(dst *string) decodeFunc {
			return r.name(dst, "dataset")
		})),
	)
	if ok && len(n.fields) == 0 {
		r.errorf(n, `expected "databases" or "datasets"`)
	}
}

// validateOneSite rejects datasets for a service that can be answered at several sites at once.
func (r *settingsReader) validateOneSite(n *yamlNode, s *policy.Service) {
	if len(s.Needs.Datasets) == 0 || n.has("follows") {
		return
	}
	reject := func(cause, instead string) {
		r.errorf(n.get("needs").get("datasets"), "a dataset has one source, but %s %s at several sites at once: %s, or %s", cause, s.ID, instead, sharedStore)
	}
	if s.Steer != policy.Failover {
		reject("steer: "+s.Steer.String()+" answers", "use steer: failover")
	}
	if s.Return.Policy == policy.ReturnRamp {
		reject("return.policy: ramp answers", "use hold or manual")
	}
	if s.AllDown == policy.AllDownAll {
		reject("all_down: all answers", "use another value")
	}
	if i := slices.IndexFunc(s.Endpoints, func(e policy.Endpoint) bool { return len(e.At) > 1 }); i >= 0 {
		reject("the shared address "+string(s.Endpoints[i].ID)+" serves", "give each site its own address")
	}
}

// serviceThatNeeds returns the first service that needs a dataset, or "".
func (r *settingsReader) serviceThatNeeds(dataset string) string {
	for _, s := range r.s.Policy.Services {
		if slices.Contains(s.Needs.Datasets, dataset) {
			return string(s.ID)
		}
	}
	return ""
}

// validateNeededDatasets rejects datasets that can't follow their service.
func (r *settingsReader) validateNeededDatasets() {
	names := words.Each(r.s.Replication.Datasets, func(d replication.Dataset) string { return d.Name })
	for _, s := range r.s.Policy.Services {
		for _, v := range r.serviceNodes[string(s.ID)].get("needs").get("datasets").itemsOf() {
			if !slices.Contains(s.Needs.Datasets, v.text) || !r.knows(v, "dataset", v.text, names) {
				continue
			}
			switch d, _ := r.s.Replication.Find(v.text); {
			case d.Points != nil:
				r.errorf(v, "found %s, which has recovery points, expected a dataset that is copied from one store to others", d.Name)
			case d.Service != string(s.ID):
				r.errorf(v, "the service %s needs %s too, and the two can fail over to different sites: give one service the names of both", d.Service, d.Name)
			case d.Source.Name != "": // otherwise the error is already reported
				r.validateStoresOf(v, s, d)
			}
		}
	}
}

// validateStoresOf rejects a dataset unless each site of its service has one store that can be the source.
func (r *settingsReader) validateStoresOf(n *yamlNode, s policy.Service, d replication.Dataset) {
	sites := endpointSites(s)
	if len(sites) > 0 && !slices.Contains(sites, d.Source.Site) {
		r.errorf(n, "%s is copied from %s, expected a store at a site of %s: %s", d.Name, d.Source.Name, s.ID, orList(sites))
	}
	for _, site := range sites {
		stores := slices.DeleteFunc(d.Stores(), func(l replication.Location) bool { return l.Site != site })
		switch names := words.Each(stores, func(l replication.Location) string { return l.Name }); {
		case len(names) == 0:
			r.errorf(n, "%s has no store at %s, where %s has an endpoint: add a store with site: %s to datasets.%s.to", d.Name, site, s.ID, site, d.Name)
		case len(names) > 1:
			r.errorf(n, "%s has the stores %s at %s, expected only the store that %s writes to there", d.Name, words.And(names), site, s.ID)
		case names[0] != d.Source.Name: // see setReplication for the configured direction
			there, _ := d.From(names[0])
			for _, t := range there.Targets {
				if t.Name != d.Source.Name && len(r.s.Replication.Eligible(there, t)) == 0 {
					r.errorf(n, "no node with the role replicate can copy %s from %s to %s while %s serves", d.Name, names[0], t.Name, site)
				}
			}
		}
	}
}

// warnCopies warns about each copy between the sites of a service that is in no needs. A copy to the site
// of a plan follows the service too.
func (r *settingsReader) warnCopies(root *yamlNode) {
	for _, d := range r.s.Replication.Datasets {
		if d.Service != "" || d.Points != nil {
			continue
		}
		for _, s := range r.s.Policy.Services {
			sites := endpointSites(s)
			i := slices.IndexFunc(d.Targets, func(t replication.Location) bool {
				return t.Site != d.Source.Site && slices.Contains(sites, t.Site) && !r.planMoves(s.ID, d.Name, t.Site)
			})
			if i < 0 || !slices.Contains(sites, d.Source.Site) || s.Follows.Database != "" {
				continue
			}
			advice := "add it to services." + string(s.ID) + ".needs.datasets"
			if s.Steer != policy.Failover {
				advice = "let all sites write to " + d.Source.Name
			}
			r.warnf(root.get("datasets").get(d.Name), "is copied from %s to %s, which are sites of the service %s, but is in no needs, so only a plan or an operator changes its direction. If the service writes to it, %s",
				d.Source.Site, d.Targets[i].Site, s.ID, advice)
			break
		}
	}
}

// endpointSites returns the sites of the endpoints of a service, each once.
func endpointSites(s policy.Service) []string {
	var sites []string
	for _, e := range s.Endpoints {
		for _, at := range e.At {
			if at.Site != "" && !slices.Contains(sites, string(at.Site)) {
				sites = append(sites, string(at.Site))
			}
		}
	}
	return sites
}

// planMoves reports whether a plan moves a service to a site together with a dataset.
func (r *settingsReader) planMoves(service policy.ServiceID, dataset, site string) bool {
	return slices.ContainsFunc(r.s.Plans.Plans, func(p plan.Plan) bool {
		moves := slices.ContainsFunc(p.Datasets, func(d replication.Dataset) bool { return d.Name == dataset })
		return moves && string(p.To) == site && slices.Contains(p.Services, service)
	})
}

// ApplicationFolders returns the folders on this node that an application uses, or would use after a failover.
func (s *Settings) ApplicationFolders() (list []appfolder.Folder) {
	for _, d := range s.Replication.Datasets {
		for _, l := range d.Stores() {
			if path := s.Replication.LocalDirectory(l); path != "" && s.isOfApplication(d, l) {
				list = append(list, appfolder.Folder{Dataset: d.Name, Site: l.Site, Path: path})
			}
		}
	}
	return list
}

// LocalStores returns the directories on this node that are stores of copies.
func (s *Settings) LocalStores() appfolder.Stores {
	stores := appfolder.Stores{}
	for _, d := range s.Replication.Datasets {
		if d.Points != nil { // its source may be the store of another node, and a backup never changes it
			continue
		}
		for _, l := range d.Stores() {
			if s.Replication.LocalDirectory(l) != "" {
				stores[l.Dir] = stores[l.Dir] || s.isOfApplication(d, l)
			}
		}
	}
	return stores
}

// isOfApplication reports whether an application uses a store of a dataset, or would after a failover.
func (s *Settings) isOfApplication(d replication.Dataset, l replication.Location) bool {
	return d.StoreAt(l.Site) == l.Name && s.usesAt(d, policy.SiteID(l.Site))
}

// usesAt reports whether a service or a plan can make a site the source of a dataset.
func (s *Settings) usesAt(d replication.Dataset, site policy.SiteID) bool {
	serves := func(v policy.Service) bool { return string(v.ID) == d.Service && hasEndpoint(v, site) }
	moves := func(p plan.Plan) bool {
		listed := slices.ContainsFunc(p.Datasets, func(other replication.Dataset) bool { return other.Name == d.Name })
		return listed && (p.To == site || slices.Contains(p.From, site))
	}
	return slices.ContainsFunc(s.Policy.Services, serves) || slices.ContainsFunc(s.Plans.Plans, moves)
}
