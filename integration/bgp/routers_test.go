package bgp

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestDrainOfLastRouteOfRouter has a core router that gets its routes from only one of two nodes.
func TestDrainOfLastRouteOfRouter(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	bird, frr := n.bird("neighbor 10.2.0.5 as 65010;", "neighbor 10.2.0.5 as 65010; disabled;"), n.frr()
	a, b := startNodes(t, n, nodeConfig)
	n.routed(bird, vip, "10.1.0.5")
	n.routed(frr, vip, "10.1.0.5", "10.2.0.5")

	const loss = "the router 10.1.0.1 loses its last working route to " + vip
	for scope, want := range map[string]string{"node/edge-a1": "safety rule last-announcer", "site/city-a": "Nothing was changed"} {
		testkit.Within(t, 20*time.Second, func() error {
			out := strings.Join(strings.Fields(fmt.Sprint(a.node.Run("drain", scope, "--dry-run"))), " ")
			if !strings.Contains(out, loss) || !strings.Contains(out, want) {
				return fmt.Errorf("drain %s: expected %q and %q:\n%s", scope, loss, want, out)
			}
			return nil
		})
	}
	if out := b.pharos("drain", "node/edge-b1", "--dry-run"); strings.Contains(out, "last working route") {
		t.Errorf("both routers keep the route of edge-a1:\n%s", out)
	}
}

// TestDrainWithoutPasswordOfRouter has a node that can't read the password of one of its routers.
func TestDrainWithoutPasswordOfRouter(t *testing.T) {
	tier.System(t)
	const peer = "{address: 10.1.0.1, asn: 65000, password_file: bgp.key, multihop: true}"
	n := newNetwork(t)
	bird, frr := n.bird(), n.frr()
	a, _ := startNodes(t, n, strings.Replace(nodeConfig, peer, strings.Replace(peer, "bgp.key", "missing.key", 1), 1))
	n.routed(bird, vip, "10.1.0.5")
	n.routed(frr, vip, "10.1.0.5", "10.2.0.5")
	testkit.Within(t, 20*time.Second, func() error {
		out := strings.Join(strings.Fields(fmt.Sprint(a.node.Run("drain", "node/edge-a1", "--dry-run"))), " ")
		if !strings.Contains(out, "the router 10.1.0.1 loses its last working route") {
			return fmt.Errorf("the drain does not name the router:\n%s", out)
		}
		return nil
	})
}
