package dnssec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// The addresses of the secondary, and of the balancers at city-a, city-b and remote.
const (
	knot = "10.0.7.1"
	lbA  = "10.0.8.1"
	lbB  = "10.0.8.2"
	lbR  = "10.0.8.3"
)

// withKnot returns a configuration with a secondary and a service in three sites.
func withKnot(keys ...Key) string {
	return strings.NewReplacer(
		"  zones:", "  secondaries: {provider: {addresses: ["+knot+"]}}\n  zones:",
		"shop.zone", "shop.zone, secondaries: [provider]",
		"endpoints: [{site: city-a, address: 203.0.113.10}]", fmt.Sprintf(
			"check: {tcp: {port: 80}}, endpoints: [{site: city-a, address: %s}, {site: city-b, address: %s}, {site: remote, address: %s}]", lbA, lbB, lbR),
	).Replace(withKeys(keys...))
}

// startWithKnot returns a cluster whose secondary answers with city-a, and the balancer there.
func startWithKnot(n *Network, key Key) (*Cluster, *Balancer) {
	n.Write(map[string]string{"shop.zone": ZoneFile(1, "")})
	a := n.Balancer(lbA)
	n.Balancer(lbB)
	n.Balancer(lbR)
	c := n.StartCluster(withKnot(key))
	n.StartSecondary(Knot, knot, "")
	for _, server := range append(NodeAddresses(), knot) {
		testkit.Eventually(n.t, n.Answers(server, "www."+Zone, lbA))
	}
	return c, a
}

// blackhole adds or deletes the rules that drop the packets between a node and the other nodes.
func blackhole(n *Network, verb, address string) {
	for _, other := range NodeAddresses() {
		if other != address {
			n.MustRun("ip", "rule", verb, "from", address, "to", other, "blackhole")
			n.MustRun("ip", "rule", verb, "from", other, "to", address, "blackhole")
		}
	}
}

// cutOff separates a node from the other nodes, and waits until it has lost quorum.
func cutOff(n *Network, node *testkit.Node, address string) {
	blackhole(n, "add", address)
	testkit.Eventually(n.t, prints(node, "quorum-lost", "alarm", "list", "-o", "json"))
}

// The links to remote fail first. The metro fails over after the operator's order, and then dies.
func TestSecondaryFollowsAnOrderWithoutQuorum(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	c, a := startWithKnot(n, n.NewKey("ED25519"))
	cutOff(n, c.Nodes[2], NodeC)
	out, _ := c.Nodes[2].Run("redirect", "--all", "--to", "far", "--reason", "test") // partially applied
	t.Log(out)
	testkit.Eventually(t, n.Answers(knot, "www."+Zone, lbR))
	a.Down()
	testkit.Eventually(t, n.Answers(knot, "www."+Zone, lbB))
	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	died := time.Now()
	testkit.Eventually(t, n.Answers(knot, "www."+Zone, lbR))
	t.Logf("the secondary has followed after %v", time.Since(died))
}

// The node still counts the last votes of the others when it takes the order.
func TestSecondaryFollowsAnOrderAtTheStartOfAPartition(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for name, cut := range map[string]int{"writer": 0, "other-node": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := NewNetwork(t)
			c, _ := startWithKnot(n, n.NewKey("ED25519"))
			node := c.Nodes[cut]
			testkit.Eventually(t, prints(node, "Quorum: 3 of 3 sites", "status"))
			blackhole(n, "add", NodeAddresses()[cut])
			out, _ := node.Run("override", "set", "www."+Zone, lbR, "--reason", "test") // partially applied
			t.Log(out)
			testkit.Eventually(t, prints(node, "quorum-lost", "alarm", "list", "-o", "json"))

			// The others have the last word at the secondary, and then die.
			others := slices.Delete(slices.Clone(c.Nodes), cut, cut+1)
			n.Write(map[string]string{"shop.zone": ZoneFile(2, "new A 192.0.2.1")})
			for _, other := range others {
				_, err := other.Run("zone", "reload", Zone)
				n.must(err)
			}
			testkit.Eventually(t, n.Answers(knot, "new."+Zone, "192.0.2.1"))
			for _, other := range others {
				other.Kill()
			}
			testkit.Eventually(t, n.Answers(knot, "www."+Zone, lbR))
		})
	}
}

func TestIsolatedNodeLeavesTheSecondaryAlone(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	c, a := startWithKnot(n, n.NewKey("ED25519"))
	isolated := c.Nodes[0]
	cutOff(n, isolated, NodeA)
	a.Down()
	testkit.Eventually(t, n.Answers(knot, "www."+Zone, lbB))
	n.Write(map[string]string{"shop.zone": ZoneFile(2, "new A 192.0.2.1")})
	for _, node := range []*testkit.Node{c.Nodes[2], c.Nodes[1], isolated} {
		n.must(showsStatus(isolated, "ahead")()) // it has the present serial, as after its next query
		_, err := node.Run("zone", "reload", Zone)
		n.must(err)
		n.must(testkit.Poll{For: 2 * time.Second}.Always(n.Answers(knot, "www."+Zone, lbB)))
	}
	testkit.Eventually(t, n.Answers(knot, "new."+Zone, "192.0.2.1"))

	// The others die, and the alarm leads to the command that helps.
	a.Up()
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	const remedy = "site lost city-b remote --reason outage --dry-run"
	testkit.Eventually(t, prints(isolated, remedy, "alarm", "list", "-o", "json"))
	_, err := isolated.Run(strings.Fields(remedy)...)
	n.must(err)
	out, _ := isolated.Run(strings.Fields(strings.TrimSuffix(remedy, "--dry-run"))...)
	t.Log(out)
	testkit.Eventually(t, n.Answers(knot, "www."+Zone, lbA))
}

func TestRolloverWaitsForTheSecondary(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	old, next := n.NewKey("ED25519"), n.NewKey("ED25519")
	c, _ := startWithKnot(n, old)
	transfers := func(verb string) {
		n.MustRun("ip", "rule", verb, "from", knot, "ipproto", "tcp", "dport", "53", "prohibit")
	}
	transfers("add")
	c.Configure(withKnot(old, next))
	n.must(c.Reload())
	testkit.Eventually(t, showsStatus(c.Nodes[0], "Next: take no further step .* unconfirmed at secondary "+knot+"\n"))
	c.Configure(withKnot(next, old))
	n.must(testkit.Poll{For: 5 * time.Second}.Always(prints(c.Nodes[0], "secondary "+knot+" may not publish it yet", "reload"))) // the TTL is 2 s
	transfers("del")
	testkit.Eventually(t, func() error { return c.Reload() })
}

// A node reports the new key, is cut off, and then returns to its former list.
func TestRolloverWaitsForAnUnreachableNode(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	old, next := n.NewKey("ED25519"), n.NewKey("ED25519")
	c, _ := startWithKnot(n, old)
	node, remote := c.Nodes[0], c.Nodes[2]
	c.Configure(withKnot(old, next))
	n.must(c.Reload())
	testkit.Eventually(t, showsStatus(node, "Next: move key"))

	cutOff(n, remote, NodeC)
	testkit.Eventually(t, prints(node, "site-unreachable", "alarm", "list", "-o", "json"))
	c.Configure(withKnot(old))
	_, err := remote.Run("reload", "--accept", Zone)
	n.must(err)
	c.Configure(withKnot(next, old))
	n.must(prints(node, "node c1 may not publish it yet", "reload")())
	n.must(showsStatus(node, "Next: take no further step .* node c1\n")())

	blackhole(n, "del", NodeC)
	c.Configure(withKnot(old, next))
	n.must(c.Reload())
	c.Configure(withKnot(next, old))
	testkit.Eventually(t, func() error { return c.Reload() })
}
