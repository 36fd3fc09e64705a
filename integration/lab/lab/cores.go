package lab

import (
	"bytes"
	"context"
	_ "embed"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/lab/host"
)

// A lab with core routers has one in each production site: BIRD in the first, FRR in the second. The
// nodes, edge routers and core routers of both sites share an Ethernet network, which the link between
// the sites extends. Each node has a load balancer of its own, and announces its VIPs.

// VIP and VIP6 are the service addresses that the nodes announce. pay.shop.example has them.
const (
	VIP  = "203.0.113.30"
	VIP6 = "2001:db8:30::30"
)

//go:embed cores.yaml.tmpl
var coresText string

const (
	deviceCore   = "core" // of nodes and edge routers, in the network of the core routers
	deviceLAN    = "lan"  // of core routers in it, and the bridge of a switch
	maxCoreNodes = 2      // of a site: the neighbors in deploy/cores
	corePassword = "change-me"
)

func (s SiteSpec) core() netip.Addr { return at(s.Number, 0, 2) }

// ipv6 returns an address in the network of the core routers.
func (s SiteSpec) ipv6(last int) string { return fmt.Sprintf("2001:db8:%x::%x", s.Number, last) }

// coreSites returns the sites with a core router.
func (t Topology) coreSites() (sites []SiteSpec) {
	for _, s := range t.Sites {
		if t.Cores && s.Role == "production" {
			sites = append(sites, s)
		}
	}
	return sites
}

// coreLink returns the index of the link between the sites with core routers, or -1.
func (t Topology) coreLink(sites []SiteSpec) int {
	return slices.IndexFunc(t.Links, func(l LinkSpec) bool { return l.Between == [2]string{sites[0].Name, sites[1].Name} })
}

func (t Topology) validateCores() error {
	sites := t.coreSites()
	if !t.Cores || len(sites) == 2 && sites[0].Number == 1 && sites[1].Number == 2 && t.coreLink(sites) >= 0 &&
		max(len(sites[0].Nodes), len(sites[1].Nodes)) <= maxCoreNodes {
		return nil
	}
	return fmt.Errorf("cores: expected two production sites with the numbers 1 and 2, a link between them, "+
		"and at most %d nodes in each, as in deploy/cores", maxCoreNodes)
}

// Cores returns the core routers.
func (l *Lab) Cores() []*cores.Router { return slices.Clone(l.cores) }

// buildCores makes the core routers and their network.
func (l *Lab) buildCores() {
	sites := l.topology.coreSites()
	if len(sites) == 0 {
		return
	}
	for i, spec := range sites {
		l.Site(spec.Name).buildCore(sites[1-i])
	}
	a, b := l.Site(sites[0].Name).lan, l.Site(sites[1].Name).lan
	l.extend(l.links[l.topology.coreLink(sites)], host.End{Host: a, Device: "far"}, host.End{Host: b, Device: "far"})
	l.ip(a, "link set far master lan")
	l.ip(b, "link set far master lan")
}

func (s *Site) buildCore(other SiteSpec) {
	s.lan, s.core = s.lab.newHost("switch of "+s.Name()), s.lab.newHost("core router of "+s.Name())
	s.lab.ip(s.lan, "link add lan type bridge", "link set lan up")
	s.plug(s.core, deviceLAN)
	s.lab.ip(s.core,
		fmt.Sprintf("address add %s/24 dev lan", s.spec.core()),
		fmt.Sprintf("address add %s/24 dev lan", at(other.Number, 0, 3)),
		fmt.Sprintf("address add %s/64 dev lan nodad", s.spec.ipv6(1)),
		fmt.Sprintf("address add %s/64 dev lan nodad", other.ipv6(2)))
	s.lab.must(s.core.Set(map[string]string{
		"net/ipv4/ip_forward": "1", "net/ipv4/conf/all/send_redirects": "0", "net/ipv4/conf/lan/send_redirects": "0",
		"net/ipv6/conf/all/forwarding": "1", "net/ipv4/fib_multipath_hash_policy": "1", "net/ipv6/fib_multipath_hash_policy": "1",
	}))
	s.plug(s.router, deviceCore)
	s.lab.must(s.router.Route(host32(netip.MustParseAddr(VIP)), deviceCore, s.spec.core(), s.spec.router()))
	for i, n := range s.nodes {
		n.joinCore(i, other)
	}
}

// plug connects a host to the site's switch.
func (s *Site) plug(h *host.Host, device string) {
	port := host.End{Host: s.lan, Device: fmt.Sprintf("port%d", s.lab.cableNumber())}
	s.lab.must(host.Cable(s.lab.cableNumber(), host.End{Host: h, Device: device}, port))
	s.lab.ip(s.lan, "link set "+port.Device+" master lan")
	s.lab.must(h.Set(map[string]string{"net/ipv6/conf/" + device + "/disable_ipv6": "0"}))
}

// joinCore connects a node to the site's switch, over the cable that it has already, and gives it a
// load balancer.
func (n *Node) joinCore(i int, other SiteSpec) {
	s := n.site
	n.balancer = &balancer{name: "load balancer of " + n.Name(), host: n.host, address: netip.IPv6Unspecified()}
	s.balancers = append(s.balancers, n.balancer)
	port := fmt.Sprintf("%s%d", deviceNode, i)
	n.lab.extend(n.wire, host.End{Host: s.lan, Device: port}, host.End{Host: n.host, Device: deviceCore})
	n.lab.ip(s.lan, "link set "+port+" master lan")
	n.lab.must(n.host.Set(map[string]string{"net/ipv6/conf/core/disable_ipv6": "0"}))
	n.lab.ip(n.host,
		fmt.Sprintf("route add %s dev core src %s", s.spec.core(), n.address),
		fmt.Sprintf("route add %s dev core src %s", other.core(), n.address),
		fmt.Sprintf("address add %s/64 dev core nodad", s.spec.ipv6(5+i)),
		fmt.Sprintf("-6 route add %s/64 dev core", other.ipv6(0)))
	n.lab.confirmReplyPath(n.host)
}

// confirmReplyPath tells Pharos that the replies of VIPs are meant to bypass the core routers. Unlike
// the hosts of the guides, those of the lab reach the core routers by a second interface.
func (l *Lab) confirmReplyPath(h *host.Host) {
	l.ip(h,
		"rule add from "+VIP+"/24 table main priority 32766",
		"-6 rule add from "+VIP6+" table main priority 32766")
}

func (l *Lab) ip(h *host.Host, commands ...string) {
	for _, c := range commands {
		_, err := h.Run(context.Background(), "ip", strings.Fields(c)...)
		l.must(err)
	}
}

// startCores starts the core routers with the examples of deploy/cores. There, they have the addresses
// that edge routers have in the lab.
func (l *Lab) startCores() {
	for i, spec := range l.topology.coreSites() {
		root, err := moduleRoot()
		l.must(err)
		dir := l.path("core-" + spec.Name)
		l.must(os.Mkdir(dir, 0o755))
		prepare, example := cores.NewBIRD, "bird.conf"
		if i > 0 {
			prepare, example = cores.NewFRR, "frr.conf"
		}
		r, err := prepare(l.Site(spec.Name).core, filepath.Join(root, "deploy", "cores", example), dir, spec.router().String(), spec.core().String())
		l.must(err)
		l.cores = append(l.cores, r)
		l.must(r.Start())
	}
}

// coreRouter is a peer of the nodes.
type coreRouter struct {
	Address  string
	Multihop bool
}

// coreSite is a site in cores.yaml.tmpl.
type coreSite struct {
	Name      string
	Balancers []netip.Addr
	Routers   []coreRouter
}

// coresConfig returns the configuration of the service and the VIPs.
func (l *Lab) coresConfig(top Topology) (string, error) {
	var sites []coreSite
	specs := top.coreSites()
	for i, spec := range specs {
		s, other := coreSite{Name: spec.Name}, specs[1-i]
		for _, n := range l.Site(spec.Name).nodes {
			s.Balancers = append(s.Balancers, n.address)
		}
		s.Routers = []coreRouter{
			{spec.core().String(), false}, {spec.ipv6(1), false}, {other.core().String(), true}, {other.ipv6(1), true},
		}
		sites = append(sites, s)
	}
	var text bytes.Buffer
	err := template.Must(template.New("cores").Parse(coresText)).Execute(&text, map[string]any{
		"Sites": sites, "VIP": VIP, "VIP6": VIP6, "TTL": top.TTL, "Check": top.Check.yaml(),
	})
	return text.String(), err
}

// WriteRoutes writes the routes that the core routers received over BGP, as their kernels have them.
func (l *Lab) WriteRoutes(out io.Writer) error {
	for _, r := range l.cores {
		table, err := r.Table()
		if err != nil {
			return err
		}
		_, _ = fmt.Fprintf(out, "%s:\n  %s\n", r.Name(), strings.ReplaceAll(strings.TrimSpace(table), "\n", "\n  "))
	}
	return nil
}

// KillBalancer ends the load balancer on the node's host, in a lab with core routers.
func (n *Node) KillBalancer() {
	n.lab.t.Helper()
	n.lab.must(n.ownBalancer().kill())
}

// HealBalancer starts the load balancer on the node's host again.
func (n *Node) HealBalancer() {
	n.lab.t.Helper()
	n.lab.must(n.ownBalancer().start(n.site))
}

func (n *Node) ownBalancer() *balancer {
	n.lab.t.Helper()
	if n.balancer == nil {
		n.lab.t.Fatalf("lab: %s has no load balancer: only the nodes of production sites have, in a lab with cores", n.Name())
	}
	return n.balancer
}

// Routed returns a condition: both core routers send the connections to the VIP to these nodes alone.
func (l *Lab) Routed(nodes ...string) func() error {
	l.t.Helper()
	var want []string
	for _, name := range nodes {
		want = append(want, l.Node(name).address.String())
	}
	slices.Sort(want)
	return func() error {
		for _, r := range l.cores {
			hops, err := r.NextHops(VIP)
			if err != nil {
				return err
			}
			if !slices.Equal(hops, want) {
				return fmt.Errorf("the %s routes %s to %v, expected %v", r.Name(), VIP, hops, want)
			}
		}
		return nil
	}
}

// awaitRoutes waits until all nodes of the sites with core routers announce the VIP.
func (l *Lab) awaitRoutes() {
	l.t.Helper()
	var nodes []string
	for _, s := range l.topology.coreSites() {
		for _, n := range s.Nodes {
			nodes = append(nodes, n.Name)
		}
	}
	if len(nodes) > 0 && !l.topology.Silent {
		l.Eventually(answerWithin, l.Routed(nodes...))
	}
}
