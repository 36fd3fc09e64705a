package lab

import (
	"fmt"
	"net/netip"
	"sync/atomic"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/lab/wan"
)

// build makes all hosts, cables and routes.
func (l *Lab) build() {
	l.emulated, l.internet = l.newHost("emulator"), l.newHost("internet")
	for _, spec := range l.topology.Sites {
		l.buildSite(spec)
	}
	for i, spec := range l.topology.Links {
		l.buildLink(i, spec)
	}
	l.buildCores()
	l.route(func(string) bool { return true })
}

func (l *Lab) newHost(name string) *host.Host {
	h, err := host.New(name)
	l.must(err)
	l.hosts = append(l.hosts, h)
	return h
}

// neighbour is one end of a cable, and the address that it has for the other.
type neighbour struct {
	host.End
	address netip.Addr
}

// know has both ends know the other's address, hardware and all.
func (l *Lab) know(a, b neighbour) {
	for _, x := range [][2]neighbour{{a, b}, {b, a}} {
		hw, err := x[1].End.Address()
		l.must(err)
		l.must(x[0].Neighbour(x[1].address, hw))
	}
}

// cables numbers those of all labs of this process.
var cables atomic.Int64

// cable connects two hosts directly.
func (l *Lab) cable(a, b neighbour) {
	l.must(host.Cable(l.cableNumber(), a.End, b.End))
	l.know(a, b)
}

func (l *Lab) cableNumber() int { return int(cables.Add(1)) & 0xffffff }

// wire connects two hosts through the emulator.
func (l *Lab) wire(name string, a, b neighbour, to Impairment) {
	l.emulate(name, a.End, b.End, to)
	l.know(a, b)
}

// extend adds a second wire to the cable of a link: cuts and impairments concern both.
func (l *Lab) extend(k *Link, a, b host.End) {
	name := k.wire + "/" + deviceCore
	k.also = append(k.also, name)
	l.emulate(name, a, b, k.spec.To)
}

func (l *Lab) emulate(name string, a, b host.End, to Impairment) {
	w := wan.Wire{Name: name, A: fmt.Sprintf("w%da", len(l.wires)), B: fmt.Sprintf("w%db", len(l.wires)), AtoB: to, BtoA: to}
	for _, half := range []struct {
		outer host.End
		port  string
	}{{a, w.A}, {b, w.B}} {
		port := host.End{Host: l.emulated, Device: half.port}
		l.must(host.Cable(l.cableNumber(), half.outer, port))
		l.must(half.outer.NoOffloads())
		l.must(port.Bare())
	}
	l.wires = append(l.wires, w)
}

func (l *Lab) buildSite(spec SiteSpec) {
	s := &Site{lab: l, spec: spec}
	l.sites = append(l.sites, s)
	s.router, s.balancerHost, s.clients = l.newHost(spec.Name+" router"), l.newHost(spec.Name+" balancers"), l.newHost(spec.Name+" clients")
	l.must(s.router.Forward())
	l.must(s.router.AddAddress("lo", spec.router()))
	s.buildUplink()
	if l.topology.Bare {
		return
	}
	s.buildBalancers()
	s.buildClients()
	s.buildNodes()
}

var everywhere = netip.MustParsePrefix("0.0.0.0/0")

func host32(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

func (s *Site) buildUplink() {
	inside := neighbour{host.End{Host: s.router, Device: deviceUplink}, s.spec.router()}
	outside := neighbour{host.End{Host: s.lab.internet, Device: s.spec.uplinkDevice()}, s.spec.outside()}
	s.uplink = &Link{lab: s.lab, name: "uplink of " + s.Name(), wire: "uplink/" + s.Name(), ends: [2]string{s.Name(), ""}}
	s.lab.wire(s.uplink.wire, inside, outside, Impairment{})
	s.lab.must(s.lab.internet.AddAddress(outside.Device, outside.address))
	s.lab.must(s.lab.internet.Route(s.spec.network(), outside.Device, inside.address, outside.address))
	s.lab.must(s.router.Route(host32(outside.address), deviceUplink, outside.address, inside.address))
}

func (s *Site) buildBalancers() {
	router := neighbour{host.End{Host: s.router, Device: deviceBalancers}, s.spec.router()}
	inside := neighbour{host.End{Host: s.balancerHost, Device: "eth0"}, s.spec.balancer(0)}
	s.balancerWire = &Link{lab: s.lab, name: "balancers of " + s.Name(), wire: "balancers/" + s.Name(), ends: [2]string{s.Name(), ""}}
	s.lab.wire(s.balancerWire.wire, router, inside, Impairment{})
	for i := range max(1, s.spec.Balancers) {
		b := &balancer{host: s.balancerHost, name: fmt.Sprintf("%s balancer %d", s.Name(), i+1), address: s.spec.balancer(i)}
		s.lab.must(s.balancerHost.AddAddress("eth0", b.address))
		s.balancers = append(s.balancers, b)
	}
	s.lab.must(s.balancerHost.Route(everywhere, "eth0", router.address, netip.Addr{}))
	s.lab.must(s.router.Route(s.spec.balancers(), deviceBalancers, inside.address, router.address))
}

func (s *Site) buildClients() {
	router := neighbour{host.End{Host: s.router, Device: deviceClients}, s.spec.router()}
	inside := neighbour{host.End{Host: s.clients, Device: "eth0"}, s.spec.clients()}
	s.lab.cable(router, inside)
	s.lab.must(s.clients.AddAddress("eth0", inside.address))
	s.lab.must(s.clients.Route(everywhere, "eth0", router.address, inside.address))
	s.lab.must(s.router.Route(host32(inside.address), deviceClients, inside.address, router.address))
}

func (s *Site) buildNodes() {
	for i, spec := range s.spec.Nodes {
		n := &Node{lab: s.lab, site: s, spec: spec, host: s.lab.newHost(spec.Name), address: s.spec.node(i), access: s.spec.nodeAccess(i)}
		n.wire = &Link{lab: s.lab, name: "cable of " + spec.Name, wire: "node/" + spec.Name, ends: [2]string{s.Name(), spec.Name}}
		s.nodes, s.lab.nodes = append(s.nodes, n), append(s.lab.nodes, n)
		n.build(i)
	}
}

// build gives the node its cable to the router, and the one to its clients.
func (n *Node) build(i int) {
	device := fmt.Sprintf("%s%d", deviceNode, i)
	router := neighbour{host.End{Host: n.site.router, Device: device}, n.site.spec.router()}
	inside := neighbour{host.End{Host: n.host, Device: "eth0"}, n.address}
	clients := neighbour{host.End{Host: n.site.clients, Device: device}, n.site.spec.clients()}
	access := neighbour{host.End{Host: n.host, Device: "clients"}, n.access}
	n.lab.wire(n.wire.wire, router, inside, Impairment{})
	n.lab.must(n.host.AddAddress("eth0", n.address))
	n.lab.must(n.host.Route(everywhere, "eth0", router.address, n.address))
	n.lab.must(n.site.router.Route(host32(n.address), device, n.address, router.address))
	n.lab.cable(clients, access)
	n.lab.must(n.host.AddAddress("clients", n.access))
	n.lab.must(n.host.Route(host32(clients.address), "clients", clients.address, n.access))
	n.lab.must(n.site.clients.Route(host32(n.access), device, n.access, clients.address))
}

func (l *Lab) buildLink(i int, spec LinkSpec) {
	k := &Link{lab: l, name: spec.Name, wire: spec.Name, ends: spec.Between, spec: spec, between: true}
	l.links = append(l.links, k)
	var ends [2]neighbour
	for e, name := range spec.Between {
		ends[e] = neighbour{host.End{Host: l.Site(name).router, Device: spec.Name}, linkEnd(i, e)}
		k.addresses[e] = ends[e].address
	}
	l.wire(spec.Name, ends[0], ends[1], spec.To)
	for e := range ends {
		here, there := ends[e], ends[1-e]
		l.must(here.Host.AddAddress(spec.Name, here.address))
		l.must(here.Host.Route(host32(there.address), spec.Name, netip.Addr{}, here.address))
	}
}

// route sets the routes between sites by the links that are usable. Sites that
// none connects keep the routes they had: into the cut.
func (l *Lab) route(usable func(link string) bool) {
	l.t.Helper()
	for pair, link := range l.topology.paths(usable) {
		from, to := l.Site(pair[0]), l.Site(pair[1])
		k := l.Link(link)
		there := k.addresses[1-k.end(from.Name())]
		l.must(from.router.Route(to.spec.network(), link, there, from.spec.router()))
	}
}
