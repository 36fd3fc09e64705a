package config

import (
	"cmp"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/drill"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store"
)

// drill reads the drill of a plan. setDrills completes it.
func (r *settingsReader) drill(n *yamlNode, name string) {
	d := drill.Plan{Name: name, Queries: map[string]string{}}
	r.object(n, "plans.NAME.drill",
		required("node", r.nodeRef((*string)(&d.Node))),
		required("dir", r.file(&d.Dir)),
		optional("schedule", r.schedule(&d.Schedule)),
		optional("gateways", r.distinct(&d.Gateways, "addresses with the length of their network", true, r.gateway)),
		optional("start", func(v *yamlNode) { d.Start = r.argv(v) }),
		optional("queries", func(v *yamlNode) {
			r.eachNamed(v, "database", func(database string, v *yamlNode) {
				r.withText(func(_ *yamlNode, query string) { d.Queries[database] = query })(v)
			})
		}),
	)
	d.Dir, _ = filepath.Abs(d.Dir) // it is a part of the record
	r.s.Drills.Plans = append(r.s.Drills.Plans, d)
}

func (r *settingsReader) gateway(dst *netip.Prefix) decodeFunc {
	return r.withText(func(n *yamlNode, text string) {
		p, err := netip.ParsePrefix(text)
		if a := p.Addr(); err != nil || !a.IsGlobalUnicast() || a.Is4In6() || p == p.Masked() && p.Bits() < a.BitLen()-1 {
			r.expected(n, "the address of a router with the length of its network, such as 10.1.8.1/24")
			return
		}
		*dst = p
	})
}

// setDrills adds the contents of their plans to the drills, and rejects drills that can't work.
func (r *settingsReader) setDrills(root *yamlNode) {
	c := &r.s.Drills
	// A node removes the machines of an interrupted drill also if its plan is gone.
	if i := slices.IndexFunc(r.s.Nodes, func(m Node) bool { return m.Name == r.s.Node.Name }); i >= 0 && r.s.Nodes[i].Libvirt != "" {
		c.Libvirt, c.Sockets = r.s.Nodes[i].Libvirt, r.s.Replication.Exports()
	}
	c.Node = r.s.Node.Name
	if len(c.Plans) == 0 || len(r.errors) > 0 {
		return
	}
	c.Folder, c.Hide = r.dir, r.hiddenPaths()
	for _, p := range r.s.Plans.Plans {
		if d := c.Find(p.Name); d != nil {
			r.completeDrill(d, p)
			r.validateDrill(root.get("plans").get(p.Name).get("drill"), d)
		}
	}
	r.addGroupDrills()
}

// hiddenPaths returns the data folders, the files of the configuration, all paths that it names, and
// the tokens of the host's role. Both units run as the same user, so a drill could use the key of the other node.
func (r *settingsReader) hiddenPaths() []string {
	paths := slices.Concat([]string{r.s.DataDir, DefaultDataDir, secondDataDir, r.s.KeyFile, r.s.API.Socket}, r.s.Files, r.namedPaths, store.RoleFiles())
	for _, d := range r.s.Databases.Databases {
		paths = append(paths, d.CredentialsFile)
	}
	for _, t := range r.targets {
		paths = append(paths, drill.KeyFile(t.Target))
	}
	// A backup of a system folder must not hide the programs. Its files are read-only anyway.
	return slices.DeleteFunc(words.Unique(paths), func(path string) bool {
		return slices.Contains([]string{"", "/", "/etc", "/usr", "/usr/local", "/opt"}, path)
	})
}

func (r *settingsReader) completeDrill(d *drill.Plan, p plan.Plan) {
	name := func(d replication.Dataset) string { return d.Name }
	d.From, d.To, d.RTO, d.Timeout, d.Hooks = p.From, p.To, p.RTO, p.Timeout, len(p.Start.Exec)+len(p.Fence.Exec) > 0
	d.After, d.Restorable, d.Copies = p.After, words.Each(p.Restorable, name), words.Each(p.Datasets, name)
	d.Machines = slices.ContainsFunc(p.Restorable, func(d replication.Dataset) bool { return d.Machine() != nil })
	d.Places = map[string]policy.SiteID{}
	for _, set := range r.s.Replication.Datasets {
		for _, place := range set.Places() {
			if place.Node == string(d.Node) {
				d.Places[set.Name] = policy.SiteID(place.Site)
			}
		}
	}
	for _, db := range p.Databases {
		one := drill.Database{Name: db.Name, Engine: db.Engine}
		if i := slices.IndexFunc(db.Members, func(m plan.Member) bool { return m.Site == p.To }); i >= 0 {
			one.Member = db.Members[i].Monitor
		}
		for _, set := range slices.Concat(p.Restorable, r.s.Replication.Datasets) { // also that of a database with a replica
			if set.DatabaseName() == db.Name {
				one.Dataset = cmp.Or(one.Dataset, set.Name)
			}
		}
		if one.Dataset != "" && !slices.Contains(d.Restorable, one.Dataset) {
			d.Restorable = append(d.Restorable, one.Dataset)
		}
		d.Databases = append(d.Databases, one)
	}
	for _, s := range r.s.Policy.Services {
		if slices.Contains(p.Services, s.ID) && s.Follows.Database == "" {
			d.Services = append(d.Services, r.drillService(s, d))
		}
	}
	d.Folders, d.Names = foldersAt(p), r.namesAt(p)
}

// foldersAt returns drill.Plan.Folders: the places and the directories with copies at the target of a plan.
func foldersAt(p plan.Plan) map[string]string {
	folders := map[string]string{}
	for _, d := range p.Restorable {
		if at, there := d.PlaceAt(string(p.To)); there && at.Path != "" && d.DatabaseName() == "" {
			folders[at.Path] = d.Name
		}
	}
	for _, d := range p.Datasets {
		for _, l := range d.Stores() {
			path := filepath.Join(l.Dir, l.Prefix)
			if restored := p.InPlace() && folders[path] != ""; l.Site == string(p.To) && l.Dir != "" && !restored {
				folders[path] = d.Name
			}
		}
	}
	return folders
}

// namesAt returns drill.Plan.Names for the services of a plan, and for those that follow its databases.
func (r *settingsReader) namesAt(p plan.Plan) map[string]netip.Addr {
	names := map[string]netip.Addr{}
	for _, s := range r.s.Policy.Services {
		follows := slices.ContainsFunc(p.Databases, func(db plan.Database) bool { return db.Name == s.Follows.Database })
		i := slices.IndexFunc(s.Endpoints, func(e policy.Endpoint) bool {
			return len(e.Addresses) > 0 && slices.ContainsFunc(e.At, func(at policy.EndpointSite) bool { return at.Site == p.To })
		})
		if i >= 0 && (follows || slices.Contains(p.Services, s.ID)) {
			for _, name := range s.Names {
				names[strings.TrimSuffix(name, ".")] = slices.MinFunc(s.Endpoints[i].Addresses, netip.Addr.Compare) // IPv4 is first
			}
		}
	}
	return names
}

// drillService returns a service with its checks at the target. The node of a drill may not have the role probe.
// The kernel answers a ping also without an application, so those checks are left out. So are those of local addresses if
// only machines are started.
func (r *settingsReader) drillService(s policy.Service, d *drill.Plan) drill.Service {
	service := drill.Service{ID: s.ID}
	for _, e := range s.Endpoints {
		for _, at := range e.At {
			for _, t := range r.targets {
				if at.Site == d.To && slices.Contains(at.Targets, t.ID) && t.Check.ICMP == nil {
					if t.Host != "" { // the sandbox has no DNS
						t.Target = t.At(probe.StandIn)
					}
					if !d.Machines || !d.OnBridge(t.Address) {
						if d.Machines && d.Start == nil {
							continue
						}
						service.Local = append(service.Local, t.Address)
					}
					service.Checks = append(service.Checks, t.Target)
				}
			}
		}
	}
	return service
}

func (r *settingsReader) validateDrill(n *yamlNode, d *drill.Plan) {
	i := slices.IndexFunc(r.s.Nodes, func(m Node) bool { return m.Name == d.Node })
	if i < 0 {
		return // the error is already reported
	}
	node, site := string(d.Node), string(r.s.Nodes[i].Site)
	r.reject(n, "node", !r.s.Nodes[i].Roles.Replicate, "found %s, which lacks the role replicate: add it to nodes.%[1]s.roles", node)
	for _, name := range slices.Sorted(maps.Keys(d.Queries)) {
		if !slices.ContainsFunc(d.Databases, func(db drill.Database) bool { return db.Name == name && db.Dataset != "" }) {
			r.errorf(n.get("queries").get(name), "found a query of %s, expected a database of the plan that has a dataset with recovery points", name)
		}
	}
	r.reject(n, "node", d.Machines && r.s.Nodes[i].Libvirt == "",
		`found %s, which has no hypervisor for the machines of the plan: expected libvirt: "qemu:///system" in nodes.%[1]s`, node)
	overlap := func(path, owner string) {
		path, _ = filepath.Abs(path)
		r.reject(n, "dir", nested(path, d.Dir), "found %s, which overlaps with %s (%s): expected another directory", d.Dir, owner, path)
	}
	for _, name := range slices.Sorted(maps.Keys(r.s.Replication.Stores)) {
		if s := r.s.Replication.Stores[name]; s.Dir != "" && s.Local(node, site) {
			overlap(s.Dir, "the store "+name)
		}
	}
	for _, set := range r.s.Replication.Datasets {
		if m := set.Machine(); m != nil {
			if m.Ready != nil && slices.Contains(d.Restorable, set.Name) && !d.OnBridge(m.Ready.Address) {
				r.errorf(cmp.Or(n.get("gateways"), n), "the drill can't reach %s, the address in datasets.%s.ready: expected the router of its network in gateways, such as 10.1.8.1/24", m.Ready.Address, set.Name)
			}
		} else if at, there := set.PlaceAt(site); there && at.Node == node {
			overlap(at.Path, "the place of dataset "+set.Name)
		} else if set.Points != nil && set.Source.Dir != "" && set.Source.Local(node, site) {
			overlap(set.Source.Dir, "the source of dataset "+set.Name)
		}
		usable := slices.ContainsFunc(d.Surviving(set), func(t replication.Location) bool { return t.Readable(node, site) })
		r.reject(n, "node", slices.Contains(d.Restorable, set.Name) && !usable, "found %s, which can't use a store with the recovery points of %s after the loss of the sites in from", node, set.Name)
	}
}
