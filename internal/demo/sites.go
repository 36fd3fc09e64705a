package demo

import (
	"net/netip"
	"slices"
)

// site has a node, a load balancer and a database server, each with its own address.
type site struct {
	name     string
	role     string
	metro    string
	address  netip.Addr // of the load balancer
	node     string
	at       netip.Addr // of the node
	database netip.Addr
}

var sites = []site{
	{"city-a", "production", "city", netip.MustParseAddr("127.0.1.1"), "edge-a", netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.1.20")},
	{"city-b", "production", "city", netip.MustParseAddr("127.0.2.1"), "edge-b", netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.2.20")},
	{"remote", "standby", "far", netip.MustParseAddr("127.0.3.1"), "edge-r", netip.MustParseAddr("127.0.0.3"), netip.MustParseAddr("127.0.3.20")},
}

func siteIndex(name string) int {
	return slices.IndexFunc(sites, func(s site) bool { return s.name == name })
}

// link connects two sites. A link is cut by drills on the nodes at its ends.
type link struct {
	Name    string
	Kind    string
	Between [2]string
}

var links = []link{
	{"dwdm", "dwdm", [2]string{"city-a", "city-b"}},
	{"lease-1", "leased-line", [2]string{"city-a", "remote"}},
	{"lease-2", "leased-line", [2]string{"city-b", "remote"}},
}

// linksOf returns the link with this name, or all links of the site with this name.
func linksOf(name string) []string {
	var found []string
	for _, l := range links {
		if l.Name == name || slices.Contains(l.Between[:], name) {
			found = append(found, l.Name)
		}
	}
	return found
}

// cutFrom returns the sites that a site can't reach while the links in cut are down.
func cutFrom(name string, cut []string) []string {
	var far []string
	for _, l := range links {
		if !slices.Contains(cut, l.Name) {
			continue
		}
		switch name {
		case l.Between[0]:
			far = append(far, l.Between[1])
		case l.Between[1]:
			far = append(far, l.Between[0])
		}
	}
	return far
}
