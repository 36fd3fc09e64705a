package config

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/replication"
	"github.com/scloudstack/pharos/store/exclude"
)

const (
	defaultIncremental = time.Hour
	defaultMaxChange   = 0.2
	defaultTrash       = 30 * 24 * time.Hour
)

// datasetsSection reads the data that is copied between stores.
func (r *settingsReader) datasetsSection(n *yamlNode) {
	var used []usedFolder
	r.eachNamed(n, "dataset", func(name string, v *yamlNode) {
		d := replication.Dataset{Name: name, MaxChange: defaultMaxChange, Trash: defaultTrash, Service: r.serviceThatNeeds(name)}
		d.Deletes = d.Service != "" // otherwise each move of the service would bring deleted files back
		r.object(v, "datasets.NAME", append([]key{
			required("from", func(v *yamlNode) { r.origin(v, &d) }),
			required("to", func(v *yamlNode) {
				r.eachItem(v, "stores", true, func(v *yamlNode) {
					if t := r.location(v, folder(d)); t.Name != "" {
						r.validateTargetFolder(v, d, t, used)
						used = append(used, usedFolder{t, d.Name})
						d.Targets = append(d.Targets, t)
					}
				})
			}),
			optional("incremental", r.schedule(&d.Incremental)),
			optional("full", r.schedule(&d.Full)),
			optional("rpo", r.duration(&d.RPO, time.Second, 365*24*time.Hour)),
			optional("exclude", r.patterns(&d.Exclude)),
			optional("deletes", r.oneOf(&d.Deletes, choice[bool]{"keep", false}, choice[bool]{"propagate", true})),
			optional("max_change", r.percent(&d.MaxChange)),
			optional("trash", r.duration(&d.Trash, time.Hour, 3650*24*time.Hour)),
			optional("bandwidth", r.bandwidth(&d.Bandwidth)),
			optional("run_on", r.nodeRef(&d.RunOn)),
			optional("slot_limit", func(v *yamlNode) { r.slotLimit(v, d.Points) }),
			optional("inexact_tables", func(v *yamlNode) { r.inexactTables(v, d.Points) }),
			optional("pre", func(v *yamlNode) {
				r.snapshotCommand(v, d.Points, func(p *replication.Points, argv []string) { p.Pre = argv })
			}),
			optional("post", func(v *yamlNode) {
				r.snapshotCommand(v, d.Points, func(p *replication.Points, argv []string) { p.Post = argv })
			}),
			optional("retention", func(v *yamlNode) { r.retention(v, d.Points) }),
			optional("restore", func(v *yamlNode) { r.restorePlaces(v, d) }),
		}, r.machineKeys(&d, n)...)...)
		r.validateKind(v, d)
		if d.Points != nil { // copies of objects, and restores to a store, get no lock
			for i, t := range d.Targets {
				d.Targets[i].S3.Lock = r.storeLocks[t.Name]
			}
		}
		if d.Incremental == nil && d.Full == nil {
			d.Incremental = replication.Every(defaultIncremental)
		}
		if d.Machine() != nil && !v.has("max_change") {
			d.MaxChange = defaultMachineMaxChange
		}
		if d.Machine() != nil && d.Full == nil {
			d.Full, _ = replication.ParseCron(defaultMachineFull)
		}
		r.s.Replication.Datasets = append(r.s.Replication.Datasets, d)
	})
	r.validateMachines(n)
	r.validatePlaceStores(n)
}

// patterns reads a list of patterns as in .gitignore.
func (r *settingsReader) patterns(dst *exclude.Patterns) decodeFunc {
	return func(n *yamlNode) {
		var nodes []*yamlNode // of the valid patterns
		r.eachItem(n, "patterns", true, r.withText(func(v *yamlNode, line string) {
			p, err := exclude.Parse(line)
			if err != nil {
				r.errorf(v, "%v", err)
				return
			}
			*dst = append(*dst, p)
			nodes = append(nodes, v)
		}))
		for i, v := range nodes {
			if err := dst.Ineffective(i); err != nil {
				r.warnf(v, "%v", err)
			}
		}
	}
}

// location reads STORE or STORE/FOLDER. A store alone means the given folder.
func (r *settingsReader) location(n *yamlNode, folder string) replication.Location {
	var text string
	r.text(&text)(n)
	if text == "" {
		return replication.Location{}
	}
	name, prefix, named := strings.Cut(text, "/")
	if !r.knows(n, "store", name, r.storeNames) {
		return replication.Location{}
	}
	if !named {
		prefix = folder
	}
	if prefix != "" && !strings.HasSuffix(prefix, "/") {
		prefix += "/"
	}
	return replication.Location{Name: name, Settings: r.s.Replication.Stores[name], Prefix: prefix}
}

// usedFolder is a target of a dataset.
type usedFolder struct {
	replication.Location
	dataset string
}

// validateTargetFolder rejects a target in which two datasets, or a dataset and its own source, would delete each
// other's objects.
func (r *settingsReader) validateTargetFolder(n *yamlNode, d replication.Dataset, t replication.Location, used []usedFolder) {
	if slices.ContainsFunc(d.Targets, func(other replication.Location) bool { return other.Name == t.Name }) {
		r.errorf(n, "found the store %s twice", t.Name)
		return
	}
	inStore := func(other replication.Location) string {
		if other.Name == t.Name {
			return ""
		}
		return " in the store " + other.Name
	}
	const unlessTenants = "use another folder, unless their credentials belong to tenants with buckets of their own"
	if t.Overlaps(d.Source) {
		r.errorf(n, "found %s, which overlaps with the source%s: expected another store or folder", n.describe(), inStore(d.Source))
	} else if t.MayOverlap(d.Source) {
		r.warnf(n, "found %s, which may overlap with the source%s: %s", n.describe(), inStore(d.Source), unlessTenants)
	}
	for _, other := range used {
		if t.Overlaps(other.Location) {
			r.errorf(n, "found %s, which overlaps with the copy of dataset %s%s: expected another folder, such as %s/%s/",
				n.describe(), other.dataset, inStore(other.Location), t.Name, d.Name)
			return
		}
		if t.MayOverlap(other.Location) {
			r.warnf(n, "found %s, which may overlap with the copy of dataset %s%s: %s", n.describe(), other.dataset, inStore(other.Location), unlessTenants)
		}
	}
}

// schedule reads a duration, a word or a cron expression.
func (r *settingsReader) schedule(dst *replication.Schedule) decodeFunc {
	return r.withText(func(n *yamlNode, text string) {
		if text[0] >= '0' && text[0] <= '9' && !strings.Contains(text, " ") {
			var every time.Duration
			r.duration(&every, time.Second, 365*24*time.Hour)(n)
			if every > 0 {
				*dst = replication.Every(every)
			}
			return
		}
		s, err := replication.ParseCron(text)
		if err != nil {
			r.errorf(n, "%v", err)
			return
		}
		*dst = s
	})
}

// setReplication fills in this node, and rejects datasets that no node can copy.
func (r *settingsReader) setReplication(root *yamlNode) {
	c := &r.s.Replication
	c.Node, c.Site, c.Folder = string(r.s.Node.Name), string(r.s.Node.Site), r.s.DataDir
	c.Active = r.s.Node.Roles.Replicate
	c.Signers = map[string]replication.Signer{}
	for _, n := range r.s.Nodes {
		if n.PublicKey != nil && !n.Exposed {
			c.Signers[string(n.Name)] = replication.Signer{Key: n.PublicKey, Replicates: n.Roles.Replicate}
		}
		if n.Roles.Replicate {
			c.Nodes = append(c.Nodes, replication.Node{Name: string(n.Name), Site: string(n.Site), Address: n.StoreAddress(), DNS: n.Roles.DNS})
		}
	}
	c.ServeDirectories()
	r.validateStorePorts(root)
	for _, d := range c.Datasets {
		r.validateRestorers(root.get("datasets").get(d.Name).get("restore"), d)
		for _, t := range d.Targets {
			if len(c.Eligible(d, t)) == 0 && (d.Machine() == nil || len(r.errors) == 0) { // a missing hypervisor has its own error
				stores := t.Name
				if d.Source.Name != t.Name {
					stores = "both " + cmp.Or(d.Source.Name, "the source") + " and " + t.Name
				}
				r.errorf(root.get("datasets").get(d.Name), "no node with the role replicate can use %s: see roles, address and public_key of the nodes, and node and site of the stores", stores)
			}
		}
	}
}
