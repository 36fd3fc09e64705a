package config

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/replication"
)

// restorePlaces reads the places of a dataset. It depends on the key from.
func (r *settingsReader) restorePlaces(n *yamlNode, d replication.Dataset) {
	r.eachItem(n, "places", true, func(v *yamlNode) {
		var p replication.RestorePlace
		before := len(r.errors)
		r.object(v, "datasets.NAME.restore", append([]key{
			required("node", r.nodeRef(&p.Node)),
			optional("path", r.file(&p.Path)),
			optional("stop", func(v *yamlNode) { p.Stop = r.argv(v) }),
			optional("start", func(v *yamlNode) { p.Start = r.argv(v) }),
		}, r.machinePlaceKeys(&p.Machine)...)...)
		if v.kind == mapping {
			r.validateMachinePlace(v, d.Machine(), p.Node)
		}
		i := slices.IndexFunc(r.s.Nodes, func(m Node) bool { return string(m.Name) == p.Node })
		if len(r.errors) > before || i < 0 || d.Points == nil {
			return // the error is reported elsewhere
		}
		p.Site = string(r.s.Nodes[i].Site)
		r.reject(v, "node", !r.s.Nodes[i].Roles.Replicate, "found %s, which lacks the role replicate: add it to nodes.%s.roles", p.Node, p.Node)
		r.validatePlace(v, d, p)
		r.validatePlacePath(v, p)
		d.Points.Places = append(d.Points.Places, p)
	})
}

// validatePlace rejects a place that does not fit its dataset.
func (r *settingsReader) validatePlace(n *yamlNode, d replication.Dataset, p replication.RestorePlace) {
	if other, taken := d.PlaceAt(p.Site); taken {
		r.errorf(n, "found a second place at %s, beside that on %s: expected one for each site", p.Site, other.Node)
	}
	switch db := d.Points.Database; {
	case db == nil:
		r.reject(n, "stop", p.Start == nil, `needs "start"`)
	case p.Stop == nil || p.Start == nil: // a server that keeps running would still serve the former data
		r.errorf(n, `a database needs both "stop" and "start", the programs that stop and start its server`)
	default:
		configured, known := r.findDatabase(db.Name)
		member := slices.ContainsFunc(configured.Members, func(m database.Member) bool { return string(m.Site) == p.Site })
		r.reject(n, "node", known && !member, "found %s at %s, where the database %s has no member", p.Node, p.Site, db.Name)
	}
}

// validatePlacePath rejects a path whose replacement would move other data of Pharos, or write into it.
func (r *settingsReader) validatePlacePath(n *yamlNode, p replication.RestorePlace) {
	if p.Path == "/" {
		r.errorf(n.get("path"), "found /, expected a path that can be renamed")
		return
	}
	for _, d := range r.s.Replication.Datasets {
		if other, _ := d.PlaceAt(p.Site); other.Node == p.Node && nested(other.Path, p.Path) {
			r.errorf(n.get("path"), "found %s, which overlaps with the place of dataset %s (%s): expected another path", p.Path, d.Name, other.Path)
		}
	}
}

// validatePlaceStores rejects places that overlap with a store, and sets Points.Copy for those that may. All datasets must be known.
func (r *settingsReader) validatePlaceStores(datasets *yamlNode) {
	stores := r.s.Replication.Stores
	for _, d := range r.s.Replication.Datasets {
		list := datasets.get(d.Name).get("restore")
		for i, p := range d.Places() {
			if p.Path == "/" {
				continue // it has an error of its own
			}
			n := placeNode(list, p)
			followed, own := r.copyAt(d, p)
			for _, name := range slices.Sorted(maps.Keys(stores)) {
				if s := stores[name]; name != own && s.Dir != "" && s.Local(p.Node, p.Site) && nested(s.Dir, p.Path) {
					r.errorf(n, "found %s, which overlaps with the store %s (%s): expected another path, or the folder of a dataset that a service needs", p.Path, name, s.Dir)
				}
			}
			if i == 0 {
				d.Points.Copy = followed
			} else if nameOf(followed) != nameOf(d.Points.Copy) {
				r.errorf(n, "found %s, but only some places are folders of the dataset %s: expected all or none", p.Path, cmp.Or(d.Points.Copy, followed).Name)
			}
		}
	}
}

func nameOf(d *replication.Dataset) string { return cmp.Or(d, new(replication.Dataset)).Name }

// placeNode returns the path of a place in its list.
func placeNode(list *yamlNode, p replication.RestorePlace) *yamlNode {
	for _, item := range append([]*yamlNode{list}, list.itemsOf()...) { // a single place needs no list
		if node := item.get("node"); node != nil && node.text == p.Node {
			return cmp.Or(item.get("path"), item)
		}
	}
	return list
}

// copyAt returns the dataset that follows a service and has the place of files as a folder, with the name of that store.
// It is nil if there is none.
func (r *settingsReader) copyAt(files replication.Dataset, p replication.RestorePlace) (*replication.Dataset, string) {
	for _, d := range r.s.Replication.Datasets {
		for _, l := range d.Stores() {
			same := l.Dir != "" && l.Local(p.Node, p.Site) && filepath.Join(l.Dir, l.Prefix) == p.Path
			if same && d.Service != "" && d.Points == nil && files.DatabaseName() == "" {
				return &d, l.Name
			}
		}
	}
	return nil, ""
}

// nested reports whether two clean paths are equal, or one of them is inside the other. "" is no path.
func nested(a, b string) bool {
	if a == "" || b == "" {
		return false
	}
	a, b = strings.TrimSuffix(a, "/")+"/", strings.TrimSuffix(b, "/")+"/"
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// validateRestorers rejects places that their nodes can't restore to. The served directories must be known.
func (r *settingsReader) validateRestorers(n *yamlNode, d replication.Dataset) {
	c := r.s.Replication
	for _, p := range d.Places() {
		if !slices.ContainsFunc(d.Targets, func(t replication.Location) bool { return t.Readable(p.Node, p.Site) }) && len(d.Targets) > 0 {
			r.errorf(n, "node %s can't use a store in \"to\": see address and public_key of the nodes, and node and site of the stores", p.Node)
		}
		if p.Node == c.Node && nested(p.Path, c.Folder) {
			r.errorf(n, "found %s, which overlaps with the data folder of node %s (%s): expected another path", p.Path, p.Node, c.Folder)
		}
	}
}
