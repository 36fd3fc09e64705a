package bgp

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// startTwoServices starts the nodes with a second service on the shared VIP: their name servers.
func startTwoServices(t *testing.T, n *network) (a, b *pharosNode) {
	const second = `  ns:
    names: [ns.shop.example]
    endpoints:
      - {sites: [city-a, city-b], address: 203.0.113.30, check_address: {city-a: 10.1.0.5, city-b: 10.2.0.5}}
    check: {tcp: {port: 53}, interval: 200ms, timeout: 100ms, fall: 2, rise: 2}
bgp:
`
	return startNodes(t, n, strings.Replace(nodeConfig, "bgp:\n", second, 1))
}

// refuse makes the host reject connections to a TCP port.
func (p *pharosNode) refuse(t *testing.T, port string) {
	t.Helper()
	rule := "table inet ports { chain in { type filter hook input priority 0; tcp dport " + port + " reject with tcp reset; }; }"
	if out, err := p.Run(t.Context(), "nft", rule); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// A service that is down on all nodes does not stop the failover of another service of its VIP.
func TestOneServiceOfAVIPIsDown(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	bird, frr := n.bird(), n.frr()
	a, b := startTwoServices(t, n)
	n.routed(bird, vip, "10.1.0.5", "10.2.0.5")
	n.routed(frr, vip, "10.1.0.5", "10.2.0.5")

	for _, p := range []*pharosNode{a, b} {
		p.refuse(t, "53")
	}
	n.shows("low preference on edge-b1", func() (string, error) { return a.node.Run("bgp") })
	n.shows("low preference on edge-a1", func() (string, error) { return b.node.Run("bgp") })
	a.refuse(t, "8080")
	n.routed(bird, vip, "10.2.0.5")
	n.routed(frr, vip, "10.2.0.5")
}

// The status warns if the route for one service of a VIP takes clients of another to the wrong node.
func TestServicesOfAVIPAtDifferentSites(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.bird()
	a, b := startTwoServices(t, n)
	n.routed(core, vip, "10.1.0.5", "10.2.0.5")

	a.refuse(t, "8080")
	b.refuse(t, "53")
	status := func() (string, error) { return a.node.Run("status") }
	n.shows("clients of pay can still reach edge-a1", status)
	n.shows("clients of ns can still reach edge-b1", status)
}
