package bgp

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestVIPInsideNetwork follows docs/bgp.md for a VIP in the network of city-a, whose load balancer has failed.
func TestVIPInsideNetwork(t *testing.T) {
	tier.System(t)
	const inside = "10.1.0.30"
	n := newNetwork(t)
	core, client := n.bird("203.0.113.0/24", "10.1.0.0/24"), n.client()
	a, _ := startNodes(t, n, strings.ReplaceAll(nodeConfig, vip, inside))
	alarm := func(want bool) {
		t.Helper()
		eventually(t, func() error {
			if out := a.pharos("alarm", "list"); strings.Contains(out, "edge-a1/arp/"+inside) != want || strings.Contains(out, "edge-b1/arp/") {
				return fmt.Errorf("expected the alarm: %v\n%s", want, out)
			}
			return nil
		})
	}
	connect := func() error {
		return client.Do(func() error {
			conn, err := net.DialTimeout("tcp", inside+":8080", time.Second)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
	alarm(true)
	if out := a.pharos("reload"); !strings.Contains(out, "inside the network 10.1.0.0/24 of site-a") {
		t.Errorf("no warning:\n%s", out)
	}
	if err := a.balancer.Kill(); err != nil {
		t.Fatal(err)
	}
	n.routed(core, inside, "10.2.0.5")
	testkit.Until(t, "that the client reaches the failed node", func() bool { return strings.Contains(fmt.Sprint(connect()), "refused") })

	n.set(a.Host, "net/ipv4/conf/all/arp_ignore", "1")
	n.set(a.Host, "net/ipv4/conf/all/arp_announce", "2")
	alarm(false)
	n.ip(client, "neighbor flush all")
	if err := connect(); err == nil || strings.Contains(err.Error(), "refused") {
		t.Errorf("found %v, expected that no node answers ARP", err)
	}
	n.ip(client, "route add", inside, "via 10.1.0.1")
	eventually(t, connect)
}
