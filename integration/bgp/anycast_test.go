package bgp

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestIdentifierOfIPv6 has an address whose first hash is 232.170.171.252. BIRD and FRR accept
// that, so the test reads the identifier from BIRD.
func TestIdentifierOfIPv6(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird(), n.frr()}
	cfg := config("edge-a1")
	cfg.Address = netip.MustParseAddr("2001:db8:1::a0")
	s := startSpeaker(t, n.node("edge-a1"), cfg)
	s.set(route(vip6, bgp.Announced))
	for _, core := range routers {
		n.routed(core, vip6, "2001:db8:1::5")
	}
	out, err := routers[0].Show("protocols all")
	found := regexp.MustCompile(`Neighbor ID: +(\S+)`).FindStringSubmatch(out)
	if err != nil || found == nil || !netip.MustParseAddr(found[1]).IsGlobalUnicast() {
		t.Errorf("BIRD shows %q, %v, expected a unicast address", found, err)
	}
}

// TestAnycastNameServer checks the statements of 'Anycast name servers' in docs/bgp.md.
func TestAnycastNameServer(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.bird()
	const httpCheck = `{http: {url: "http://{address}:8080/"}, interval: 200ms, timeout: 100ms, fall: 2, rise: 2}`
	a, b := startNodes(t, n, strings.Replace(nodeConfig, httpCheck, "{dns: {name: shop.example.}}", 1))
	answers := func(p *pharosNode, want string) {
		t.Helper()
		eventually(t, func() error {
			out, err := p.Run(t.Context(), "dig", "+short", "@"+vip, "portal.shop.example")
			if strings.TrimSpace(out) != want {
				return fmt.Errorf("%s answers %q, %v, expected %s", p.Name(), out, err, want)
			}
			return nil
		})
	}
	n.routed(core, vip, "10.1.0.5", "10.2.0.5")
	answers(a, "203.0.113.40")

	const cut = "table inet cut { chain in { type filter hook input priority 0; th dport 7946 drop; }; " +
		"chain out { type filter hook output priority 0; th dport 7946 drop; }; }"
	if out, err := a.Run(t.Context(), "nft", cut); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	n.shows("quorum-lost", func() (string, error) { return a.node.Run("alarm", "list", "-o", "json") })
	order := func(p *pharosNode, args ...string) { // it is applied in part
		out, _ := p.node.Run(append(args, "--reason", "test")...)
		t.Log(out)
	}
	order(b, "override", "set", "portal.shop.example", "203.0.113.41")
	answers(b, "203.0.113.41")
	answers(a, "203.0.113.40")
	n.routed(core, vip, "10.1.0.5", "10.2.0.5")

	order(a, "drain", "node/edge-a1")
	n.routed(core, vip, "10.2.0.5")
}

// TestHostWithoutTheNodesAddress starts a node on a host with another address, as the clone of a
// machine does. The router accepts that address, but no order reaches the node.
func TestHostWithoutTheNodesAddress(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.bird()
	a, _ := startNodes(t, n, nodeConfig)
	n.routed(core, vip, "10.1.0.5", "10.2.0.5")

	a.node.Stop(stopTime)
	n.ip(a.Host, "address del 10.1.0.5/24 dev", device("a"))
	n.ip(a.Host, "address add 10.1.0.6/24 dev", device("a"))
	a.node.Launch()
	n.routed(core, "203.0.113.40", "10.1.0.6") // a VIP without another route stays reachable
	n.routed(core, vip, "10.2.0.5")
	n.shows("does not have the node's address 10.1.0.5", func() (string, error) { return a.node.Run("alarm", "list", "-o", "json") })

	n.ip(a.Host, "address add 10.1.0.5/24 dev", device("a"))
	n.routed(core, vip, "10.1.0.6", "10.2.0.5")
}
