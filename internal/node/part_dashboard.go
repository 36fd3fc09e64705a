package node

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/internal/web"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// dashboardPart records the history of the dashboard. The API server serves its pages.
func (n *Node) dashboardPart(b *builder) (part, error) {
	n.dashboard = web.New(n, n.log.With("part", "dashboard"), b.stored.Marks.Charts, func(charts []byte) { n.disk.Mark(disk.Marks{Charts: charts}) })
	n.dashboard.KeepHours(b.stored.Marks.Hours, func(hours []byte) { n.disk.Mark(disk.Marks{Hours: hours}) })
	return n.supervised(part{name: "dashboard", run: n.dashboard.Run, stopWithin: stopWithin}), nil // a directory can hang
}

// Dataset implements web.Backend.
func (n *Node) Dataset(name string) (found web.Dataset) {
	d, err := n.replicator.Dataset(name)
	if err != nil { // a reload has removed it
		return found
	}
	found.Database = d.DatabaseName()
	if m := d.Machine(); m != nil {
		found.Machine = m.Name
	}
	found.Places = words.Each(d.Places(), func(p replication.RestorePlace) string { return p.Node })
	for _, p := range n.state().running.settings.Drills.Plans {
		if len(p.Parts) == 0 && slices.Contains(p.Restorable, name) {
			found.Drills = append(found.Drills, p.Name)
		}
	}
	return found
}

// Restorable implements web.Backend.
func (n *Node) Restorable(ctx context.Context, dataset, store string) (replication.Restorable, error) {
	d, err := n.replicator.Dataset(dataset)
	if err != nil {
		return replication.Restorable{}, err
	}
	cfg := n.state().running.settings.Replication
	if target, err := d.Target(store); err == nil && !target.Readable(cfg.Node, cfg.Site) { // the same path is another directory here
		return replication.Restorable{}, fmt.Errorf("%s has no access to the store %s: open this page on %s", cfg.Node, store, words.Or(cfg.Eligible(d, target)))
	}
	return d.Restorable(ctx, store, nil)
}

// Dashboards returns the addresses of the other nodes' dashboards. All nodes listen on the same port.
func (n *Node) Dashboards() []web.Link {
	set := n.state().running.settings
	if len(set.API.Listen) == 0 {
		return nil
	}
	var list []web.Link
	for _, other := range set.Nodes {
		hasDashboard := !other.Exposed && !set.IsSecond(other) && other.Address.IsValid()
		if other.Name != set.Node.Name && hasDashboard {
			at := netip.AddrPortFrom(other.Address, set.API.Listen[0].Port())
			list = append(list, web.Link{Node: other.Name, URL: "https://" + at.String() + "/"})
		}
	}
	return list
}

// StoreSites implements web.Backend.
func (n *Node) StoreSites() map[string]string {
	sites := map[string]string{}
	for name, store := range n.state().running.settings.Replication.Stores {
		sites[name] = store.Site
	}
	return sites
}
