package node

import (
	"net/netip"

	"github.com/scloudstack/pharos/internal/disk"
	"github.com/scloudstack/pharos/internal/web"
)

// dashboardPart records the history of the dashboard. The API server serves its pages.
func (n *Node) dashboardPart(b *builder) (part, error) {
	n.dashboard = web.New(n, n.log.With("part", "dashboard"), b.stored.Marks.Charts, func(charts []byte) { n.disk.Mark(disk.Marks{Charts: charts}) })
	return n.supervised(part{name: "dashboard", run: n.dashboard.Run}), nil
}

// Dashboards returns the addresses of the other nodes' dashboards. All nodes listen on the same port.
func (n *Node) Dashboards() []web.Link {
	set := n.state().running.settings
	if len(set.API.Listen) == 0 {
		return nil
	}
	var list []web.Link
	for _, other := range set.Nodes {
		if other.Name != set.Node.Name && !other.Exposed && !set.IsSecond(other) && other.Address.IsValid() {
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
