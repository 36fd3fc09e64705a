package bgp

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// network is two sites as in deploy/cores: each has an Ethernet network with two nodes and a core
// router, and both core routers are connected to both networks.
type network struct {
	t        *testing.T
	switches *host.Host // with a bridge for each site
	cables   int
	hosts    map[string]*host.Host
}

// sites are the networks, and the default gateway of their nodes.
var sites = map[string]struct{ ipv4, ipv6 string }{
	"a": {"10.1.0.", "2001:db8:1::"},
	"b": {"10.2.0.", "2001:db8:2::"},
}

// nodes are the last bytes of the addresses of all nodes.
var nodes = map[string]string{"edge-a1": "5", "edge-a2": "6", "edge-b1": "5", "edge-b2": "6"}

// newNetwork also makes the test run beside others: all of them mostly wait.
func newNetwork(t *testing.T) *network {
	t.Helper()
	t.Parallel()
	n := &network{t: t, hosts: map[string]*host.Host{}}
	n.switches = n.newHost("switches")
	for site := range sites {
		n.ip(n.switches, "link add", device(site), "type bridge")
		n.ip(n.switches, "link set", device(site), "up")
	}
	a, b := n.newHost("core-a"), n.newHost("core-b")
	n.connect(a, "a", "1")
	n.connect(a, "b", "2")
	n.connect(b, "b", "1")
	n.connect(b, "a", "2")
	for _, core := range []*host.Host{a, b} {
		n.set(core, "net/ipv4/ip_forward", "1")
		n.set(core, "net/ipv6/conf/all/forwarding", "1")
		n.set(core, "net/ipv4/fib_multipath_hash_policy", "1")
	}
	return n
}

func (n *network) newHost(name string) *host.Host {
	n.t.Helper()
	h, err := host.New(name)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = h.Close() })
	n.hosts[name] = h
	return h
}

// node adds a node of nodes.
func (n *network) node(name string) *host.Host {
	n.t.Helper()
	h := n.newHost(name)
	site := name[5:6]
	n.connect(h, site, nodes[name])
	n.ip(h, "route add default via", sites[site].ipv4+"1")
	n.ip(h, "-6 route add default via", sites[site].ipv6+"1")
	return h
}

// connect plugs a host into the network of a site, where its address ends with last.
func (n *network) connect(h *host.Host, site, last string) {
	n.t.Helper()
	n.cables++
	port := host.End{Host: n.switches, Device: port(h, site)}
	if err := host.Cable(n.cables, host.End{Host: h, Device: device(site)}, port); err != nil {
		n.t.Fatal(err)
	}
	n.ip(n.switches, "link set", port.Device, "master", device(site))
	n.set(h, "net/ipv6/conf/"+device(site)+"/disable_ipv6", "0")
	n.ip(h, "address add", sites[site].ipv4+last+"/24", "dev", device(site))
	n.ip(h, "address add", sites[site].ipv6+last+"/64", "dev", device(site), "nodad")
}

// client adds a host that reaches the VIPs through the core router of city-a.
func (n *network) client() *host.Host {
	n.t.Helper()
	h := n.newHost("client")
	n.connect(h, "a", "9")
	n.set(h, "net/ipv4/conf/all/accept_redirects", "0")
	n.set(h, "net/ipv4/conf/"+device("a")+"/accept_redirects", "0")
	n.ip(h, "route add default via 10.1.0.1")
	return h
}

// device is the name of a host's interface in the network of a site, and of that site's bridge.
func device(site string) string { return "site-" + site }

func port(h *host.Host, site string) string { return site + "-" + h.Name() }

// unplug drops all packets of a host at the switch. Its carrier stays up, so that only BFD and
// the hold time can notice.
func (n *network) unplug(h *host.Host, site string) {
	n.t.Helper()
	n.ip(n.switches, "link set", port(h, site), "nomaster")
}

func (n *network) plug(h *host.Host, site string) {
	n.t.Helper()
	n.ip(n.switches, "link set", port(h, site), "master", device(site))
}

// ip runs the ip command on a host. Its arguments are separated by spaces too.
func (n *network) ip(h *host.Host, args ...string) string {
	n.t.Helper()
	out, err := h.Run(n.t.Context(), "ip", strings.Fields(strings.Join(args, " "))...)
	if err != nil {
		n.t.Fatal(err)
	}
	return out
}

func (n *network) set(h *host.Host, name, value string) {
	n.t.Helper()
	if err := h.Set(map[string]string{name: value}); err != nil {
		n.t.Fatal(err)
	}
}

// routed waits until the kernel's routing table has exactly these next hops for a VIP.
func (n *network) routed(r *cores.Router, vip string, hops ...string) {
	n.t.Helper()
	slices.Sort(hops)
	eventually(n.t, func() error {
		got, err := r.NextHops(vip)
		if err == nil && !slices.Equal(got, hops) {
			err = fmt.Errorf("%s routes %s through %v, expected %v", r.Name(), vip, got, hops)
		}
		return err
	})
}

// lost waits until no core router has a route to vip. It logs the times since the call.
func (n *network) lost(cause string, routers []*cores.Router) {
	n.t.Helper()
	start := time.Now()
	for _, core := range routers {
		n.routed(core, vip)
		n.t.Logf("%s: %s has no route after %s", cause, core.Name(), time.Since(start).Round(time.Millisecond))
	}
}

// accept accepts connections on all nodes until the returned function is called. That returns the
// number of connections of each node.
func (n *network) accept(address string) func() map[string]int {
	n.t.Helper()
	var listeners []net.Listener
	var all sync.WaitGroup
	var mu sync.Mutex
	counts := map[string]int{}
	for name := range nodes {
		l, err := n.hosts[name].Listen("tcp", address)
		if err != nil {
			n.t.Fatal(err)
		}
		listeners = append(listeners, l)
		all.Go(func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				_ = conn.Close()
				mu.Lock()
				counts[name]++
				mu.Unlock()
			}
		})
	}
	return func() map[string]int {
		for _, l := range listeners {
			_ = l.Close()
		}
		all.Wait()
		return counts
	}
}

// eventually waits until a condition holds, for less time than a usual hold time of BGP.
func eventually(t *testing.T, condition func() error) {
	t.Helper()
	testkit.Within(t, time.Minute, condition)
}

const examples = "../../deploy/cores/"

// bird starts BIRD on the core router of city-a, with its example and these replacements in it.
func (n *network) bird(replace ...string) *cores.Router {
	n.t.Helper()
	return n.run(cores.NewBIRD(n.hosts["core-a"], examples+"bird.conf", n.t.TempDir(), replace...))
}

// frr starts FRR on the core router of city-b in the same way.
func (n *network) frr(replace ...string) *cores.Router {
	n.t.Helper()
	return n.run(cores.NewFRR(n.hosts["core-b"], examples+"frr.conf", n.t.TempDir(), replace...))
}

func (n *network) run(r *cores.Router, err error) *cores.Router {
	n.t.Helper()
	n.t.Cleanup(func() {
		if err := r.Kill(); err != nil {
			n.t.Error(err)
		}
		if n.t.Failed() {
			n.t.Logf("output on %s:\n%s", r.Name(), r.Output())
		}
	})
	if err == nil {
		err = r.Start()
	}
	if err != nil {
		n.t.Fatal(err)
	}
	return r
}

func (n *network) start(h *host.Host, name string, args ...string) *host.Process {
	n.t.Helper()
	return testkit.Start(n.t, h, exec.Command(name, args...), testkit.NewLog(n.t, name+" on "+h.Name()))
}

// logTo returns a file whose content is shown if the test fails.
func logTo(t *testing.T, name string) *os.File {
	t.Helper()
	f, err := os.OpenFile(string(testkit.NewLog(t, name)), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// config returns the configuration of a node that peers with the core routers of both sites over
// IPv4 and IPv6, as deploy/cores expects.
func config(name string) bgp.Config {
	site := name[5:6]
	cfg := bgp.Config{ASN: 65010, Address: netip.MustParseAddr(sites[site].ipv4 + nodes[name])}
	for other, networks := range sites {
		for _, address := range []string{networks.ipv4 + "1", networks.ipv6 + "1"} {
			cfg.Peers = append(cfg.Peers, bgp.Peer{
				Address: netip.MustParseAddr(address), ASN: 65000, Password: "change-me", BFD: 300 * time.Millisecond, Multihop: other != site,
			})
		}
	}
	return cfg
}
