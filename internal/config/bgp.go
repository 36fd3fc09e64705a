package config

import (
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/probe"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// BGP has the settings of the speaker on this node.
type BGP struct {
	Sites bgp.Sites
	ASN   uint32
	Peers []BGPPeer // of this node, or else of its site
	VIPs  []VIP     // of this node's site
}

// StrayReplies returns the VIPs whose replies this host does not route to the peers.
func (b *BGP) StrayReplies() []bgp.Stray {
	vips := words.Each(b.VIPs, func(v VIP) netip.Addr { return v.Address })
	peers := words.Each(b.Peers, func(p BGPPeer) bgp.Peer { return p.Peer })
	return bgp.StrayReplies(vips, peers)
}

// BGPPeer is a core router. Its password is read when the speaker starts or reloads.
type BGPPeer struct {
	bgp.Peer
	PasswordFile string // "": no password
	PasswordKey  string // position for Settings.FileProblem
}

// ReadPassword sets Password to the content of PasswordFile, if that is set.
func (p *BGPPeer) ReadPassword() error {
	if p.PasswordFile == "" {
		return nil
	}
	text, err := bounded.ReadSecret(p.PasswordFile, maxSecretFile)
	if err != nil {
		return err
	}
	p.Password = strings.TrimSpace(string(text))
	if n := len(p.Password); n == 0 || n > maxPassword {
		return fmt.Errorf("%s: found %d bytes, expected a password of 1 to %d bytes", p.PasswordFile, n, maxPassword)
	}
	return nil
}

// VIP is an address that this node announces, with the health checks of its services.
type VIP struct {
	Address  netip.Addr
	Services []policy.ServiceID
	Checks   []VIPCheck
}

// VIPCheck is a health check of a VIP on this host.
type VIPCheck struct {
	probe.Target
	Service    policy.ServiceID
	Fall, Rise int
}

// serviceCheck is a health check with its service.
type serviceCheck struct {
	*check
	service policy.ServiceID
}

const (
	defaultBFDInterval = 300 * time.Millisecond
	maxASN             = math.MaxUint32 - 1 // RFC 7300
	maxPassword        = 80                 // bytes; TCP_MD5SIG_MAXKEYLEN of the kernel
)

// bgp reads the BGP settings of this node's site, and validates those of the others.
func (r *settingsReader) bgp(n *yamlNode) {
	var own BGP
	var vips []netip.Addr
	peers := bgpPeers{map[policy.SiteID][]BGPPeer{}, map[policy.NodeID][]BGPPeer{}}
	if n != nil {
		r.object(n, "bgp",
			required("asn", r.asn(&own.ASN)),
			optional("sites", func(v *yamlNode) {
				r.eachNamed(v, "site", func(name string, v *yamlNode) { r.bgpSite(own.ASN, peers, n, name, v) })
			}),
			optional("nodes", func(v *yamlNode) {
				r.eachNamed(v, "node", func(name string, v *yamlNode) { r.bgpNode(own.ASN, peers, name, v) })
			}),
			required("vips", func(v *yamlNode) {
				r.eachItem(v, "addresses of endpoints", false, func(v *yamlNode) { vips = r.vip(vips, v) })
			}),
		)
	}
	if n != nil && n.kind == mapping {
		r.validateVIPSites(n, vips, peers)
	}
	r.s.Policy.VIPs = vips
	if !r.s.Node.Roles.BGP {
		return
	}
	if n == nil {
		r.errors = append(r.errors, finding{text: "the node " + string(r.s.Node.Name) + ` has the role bgp, but the section "bgp" is missing`})
		return
	}
	own.Peers = peers.of(r.s.Node.Name, r.s.Node.Site)
	if len(own.Peers) == 0 && n.kind == mapping {
		r.errorf(n, "the node %s has the role bgp, but no peers: expected sites.%s or nodes.%[1]s", r.s.Node.Name, r.s.Node.Site)
	}
	for _, a := range vips {
		if slices.Contains(r.announcements[a].sites, r.s.Node.Site) {
			own.VIPs = append(own.VIPs, VIP{a, r.announcements[a].services, r.vipChecks(a)})
		}
	}
	own.Sites = bgp.Sites{Own: r.s.Node.Site, Routers: routerSites(peers.sites)}
	r.s.BGP = &own
}

// routerSites returns the sites that reach each router without multihop.
func routerSites(peers map[policy.SiteID][]BGPPeer) map[netip.Addr][]policy.SiteID {
	sites := map[netip.Addr][]policy.SiteID{}
	for _, site := range slices.Sorted(maps.Keys(peers)) {
		for _, p := range peers[site] {
			if !p.Multihop {
				sites[p.Address] = append(sites[p.Address], site)
			}
		}
	}
	return sites
}

func (r *settingsReader) asn(dst *uint32) decodeFunc { return r.integer(dst, 1, maxASN) }

// bgpPeers are the routers of all sites and nodes.
type bgpPeers struct {
	sites map[policy.SiteID][]BGPPeer
	nodes map[policy.NodeID][]BGPPeer
}

// of returns the peers of a node. Its own replace those of its site.
func (p bgpPeers) of(node policy.NodeID, site policy.SiteID) []BGPPeer {
	if own, ok := p.nodes[node]; ok {
		return own
	}
	return p.sites[site]
}

func (r *settingsReader) bgpSite(asn uint32, peers bgpPeers, section *yamlNode, name string, n *yamlNode) {
	site := policy.SiteID(name)
	if r.sites[site] == nil {
		r.errorf(n, "%s", unknownNameText("site", name, r.siteNames))
		return
	}
	nodes := section.get("nodes")
	used := r.s.Node.Site == site && (nodes == nil || nodes.get(string(r.s.Node.Name)) == nil)
	r.object(n, "bgp.sites.NAME", required("peers", func(v *yamlNode) { peers.sites[site] = r.bgpPeerList(v, asn, used, false) }))
}

func (r *settingsReader) bgpNode(asn uint32, peers bgpPeers, name string, n *yamlNode) {
	var names []string
	for _, m := range r.s.Nodes {
		if m.Roles.BGP {
			names = append(names, string(m.Name))
		}
	}
	if !slices.Contains(names, name) && n.shape == nil {
		r.errorf(n, "found %q, expected a node with the role bgp%s", name, words.Prefix(": ", words.Or(names)))
		return
	}
	node := policy.NodeID(name)
	r.object(n, "bgp.nodes.NAME", required("peers", func(v *yamlNode) { peers.nodes[node] = r.bgpPeerList(v, asn, r.s.Node.Name == node, true) }))
}

// bgpPeerList reads the peers of a site or of a node. used is true if they apply to this node.
func (r *settingsReader) bgpPeerList(n *yamlNode, asn uint32, used, ofNode bool) (list []BGPPeer) {
	r.eachItem(n, "peers: {address: ADDRESS, asn: NUMBER}", false, func(v *yamlNode) {
		p := r.bgpPeer(v, used)
		switch {
		case !p.Address.IsValid():
			return
		case p.ASN == asn && asn != 0:
			r.errorf(v.get("asn"), "found %d, which is also bgp.asn: expected the ASN of the router (only eBGP is supported)", p.ASN)
		case p.Address.Is6() && p.Address.IsLinkLocalUnicast(): // a connection to it needs an interface
			r.errorf(v.get("address"), "found %s, expected an address that is not link-local: give the router and the node a global or unique local address", p.Address)
		case slices.ContainsFunc(list, func(o BGPPeer) bool { return o.Address == p.Address }):
			r.errorf(v.get("address"), "found %s twice", p.Address)
		case p.Source.IsValid() && !ofNode:
			r.errorf(v.get("source"), "found an address of one node among the peers of a site: expected it in bgp.nodes.NAME.peers")
		case p.Source.IsValid() && p.Source.Is4() != p.Address.Is4():
			r.errorf(v.get("source"), "found %s, expected an %s address like that of the router", p.Source, addressFamily(p.Address))
		}
		list = append(list, p)
	})
	return list
}

func (r *settingsReader) bgpPeer(n *yamlNode, used bool) BGPPeer {
	p := BGPPeer{BFD: defaultBFDInterval}
	r.object(n, "bgp.sites.NAME.peers",
		required("address", r.address(&p.Address)),
		required("asn", r.asn(&p.ASN)),
		optional("source", r.address(&p.Source)),
		optional("password_file", func(v *yamlNode) {
			r.file(&p.PasswordFile)(v)
			p.PasswordKey = v.path()
			if err := p.ReadPassword(); used && r.s.Node.Roles.BGP && err != nil {
				r.unusableFile(v, err.Error(), "no BGP session with this router until it can be used")
			}
		}),
		optional("hold", r.seconds(&p.Hold, 3*time.Second, time.Hour)),
		optional("bfd", func(v *yamlNode) {
			v.accepts(wordsForm("off"))
			p.BFD = 0
			if v.text != "off" {
				r.duration(&p.BFD, 10*time.Millisecond, 10*time.Second)(v)
			}
		}),
		optional("multihop", r.boolean(&p.Multihop)),
	)
	return p
}

// vip reads an address that nodes announce. It must be an endpoint with a check of each load
// balancer: a node has the VIP on its own host, so a check of the VIP always reaches that host.
func (r *settingsReader) vip(vips []netip.Addr, n *yamlNode) []netip.Addr {
	var a netip.Addr
	r.address(&a)(n)
	switch _, known := r.announcements[a]; {
	case !a.IsValid():
		return vips
	case slices.Contains(vips, a):
		r.errorf(n, "found %s twice", a)
		return vips
	case !known:
		r.errorf(n, "found %s, expected the address of an endpoint in services", a)
		return vips
	}
	if i := slices.IndexFunc(r.checkAddresses, func(c checkedAddress) bool { return c.address == a }); i >= 0 {
		r.errorf(r.checkAddresses[i].at, "%s is a VIP (%s), so a node that announces it would check its own load balancer for the whole site: "+
			"set check_address to the addresses of the load balancers", a, n.at)
	}
	if i := slices.IndexFunc(r.s.Nodes, func(m Node) bool { return m.Address == a || m.Listen == a }); i >= 0 && r.s.Gossips() {
		r.errorf(n, "found %s, the address of the node %s, expected another address: nodes that announce a VIP can't reach it on other hosts", a, r.s.Nodes[i].Name)
	}
	r.warnVIPInNetwork(n, a)
	return append(vips, a)
}

// warnVIPInNetwork warns of a VIP among the clients of a site. The configuration does not tell their
// subnets, so the running nodes also check their interfaces.
func (r *settingsReader) warnVIPInNetwork(n *yamlNode, a netip.Addr) {
	for _, site := range r.s.Policy.Sites {
		if i := slices.IndexFunc(site.Networks, func(p netip.Prefix) bool { return p.Bits() > 0 && p.Contains(a) }); i >= 0 {
			r.warnf(n, "%s is inside the network %s of %s: clients in the same subnet ignore its routes; "+
				"see 'A VIP inside a network of the site' in docs/bgp.md", a, site.Networks[i], site.ID)
		}
	}
}

// validateVIPSites warns of sites that have a VIP, but no node to announce it or no peer of its address family.
func (r *settingsReader) validateVIPSites(n *yamlNode, vips []netip.Addr, peers bgpPeers) {
	warned := make(map[policy.SiteID]bool)
	for _, a := range vips {
		for _, site := range r.announcements[a].sites {
			announces := slices.ContainsFunc(r.s.Nodes, func(m Node) bool { return m.Site == site && m.Roles.BGP })
			if !announces && !warned[site] {
				warned[site] = true
				r.warnf(n.get("vips"), "no node in %s has the role bgp, so %s is not announced there", site, a)
			}
			for _, m := range r.s.Nodes {
				if m.Site == site && m.Roles.BGP && !slices.ContainsFunc(peers.of(m.Name, site), func(p BGPPeer) bool { return p.Address.Is4() == a.Is4() }) {
					r.warnf(n.get("vips"), "%s has no peer with an %s address, so %s is not announced there", m.Name, addressFamily(a), a)
				}
			}
		}
	}
}

func (r *settingsReader) vipChecks(a netip.Addr) []VIPCheck {
	var list []VIPCheck
	for _, c := range r.addressChecks[a] {
		t := c.of(a)
		t.Names = r.redirectNames(t)
		r.validateFiles(c.check, t)
		list = append(list, VIPCheck{t, c.service, c.fall, c.rise})
	}
	return list
}
