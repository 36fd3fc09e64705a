package bgp

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const portalA, portalB = "203.0.113.40", "203.0.113.41"

// startPortal starts BIRD and two nodes, and waits until both endpoints of portal are up.
func startPortal(t *testing.T) (n *network, core *cores.Router, a, b *pharosNode) {
	t.Helper()
	n = newNetwork(t)
	core = n.bird()
	// These checks do not fail on a busy machine.
	config := strings.ReplaceAll(nodeConfig, "interval: 200ms, timeout: 100ms, fall: 2", "interval: 500ms, timeout: 400ms, fall: 20")
	a, b = startNodes(t, n, config)
	for _, p := range []*pharosNode{a, b} {
		p.awaitPortal()
	}
	return n, core, a, b
}

// awaitPortal waits until the node finds both endpoints of portal up, which includes their routes.
func (p *pharosNode) awaitPortal() {
	p.n.t.Helper()
	eventually(p.n.t, func() error {
		var status struct {
			Decision struct {
				Services []struct{ Endpoints []struct{ Health string } }
			}
		}
		out := p.pharos("status", "-o", "json")
		if err := json.Unmarshal([]byte(out), &status); err != nil {
			return err
		}
		if list := status.Decision.Services[1].Endpoints; list[0].Health != "up" || list[1].Health != "up" {
			return fmt.Errorf("found the endpoints %v, expected that both are up", list)
		}
		return nil
	})
}

func (n *network) answers(client *host.Host, want string) {
	n.t.Helper()
	eventually(n.t, func() error {
		return client.Do(func() error {
			got, _, err := resolve("portal.shop.example.", "10.2.0.5")
			if err == nil && got != want {
				err = fmt.Errorf("found the answer %s, expected %s", got, want)
			}
			return err
		})
	})
}

// TestAnswerFollowsTheRoute ends the sessions of city-a, whose load balancer still works.
func TestAnswerFollowsTheRoute(t *testing.T) {
	tier.System(t)
	n, core, a, b := startPortal(t)
	client := n.client()

	n.ip(a.Host, "rule add ipproto tcp dport 179 blackhole")
	n.ip(a.Host, "rule add ipproto udp dport 3784 blackhole")
	n.routed(core, portalA)
	n.answers(client, portalB)
	eventually(t, func() error {
		if out := b.pharos("status", "--verbose"); !strings.Contains(out, "no route to "+portalA+": edge-a1 does not announce it") {
			return fmt.Errorf("the status does not name the cause:\n%s", out)
		}
		return nil
	})
}

// TestAnswerFollowsTheCheckOfTheVIP has load balancers that work on the addresses of their hosts, but
// not on a VIP. The service mail has the VIPs of portal, and another port.
func TestAnswerFollowsTheCheckOfTheVIP(t *testing.T) {
	tier.System(t)
	const mail = `  mail:
    names: [mail.shop.example]
    endpoints:
      - {site: city-a, address: 203.0.113.40, check_address: 10.1.0.5}
      - {site: city-b, address: 203.0.113.41, check_address: 10.2.0.5}
    check: {tcp: {port: 53}}
bgp:
`
	n := newNetwork(t)
	core, client := n.bird(), n.client()
	config := strings.ReplaceAll(nodeConfig, "interval: 200ms, timeout: 100ms, fall: 2", "interval: 500ms, timeout: 400ms, fall: 6")
	a, b := startNodes(t, n, strings.Replace(config, "bgp:\n", mail, 1))
	a.awaitPortal()
	b.awaitPortal()
	firewall := func(p *pharosNode, command string) {
		t.Helper()
		if out, err := p.Run(t.Context(), "nft", command); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	const drop = "table inet vip { chain in { type filter hook input priority 0; ip daddr 203.0.113.0/24 tcp dport 8080 drop; }; }"
	status := func() (string, error) { return a.node.Run("status", "--verbose") }

	firewall(b, drop)
	n.shows("no working route to "+portalB+": the VIP fails its check on edge-b1", status)
	n.shows("safety rule last-endpoint", func() (string, error) {
		return fmt.Sprint(a.node.Run("drain", "site/city-a", "--dry-run")), nil
	})

	firewall(a, drop)
	n.shows("2 of 3 services are down", status) // but not mail
	n.routed(core, portalA, "10.1.0.5")
	n.routed(core, portalB, "10.2.0.5")

	firewall(b, "delete table inet vip")
	n.answers(client, portalB)
}

// TestVIPsLeaveWithTheRole restarts a killed node without the role bgp.
func TestVIPsLeaveWithTheRole(t *testing.T) {
	tier.System(t)
	_, _, a, _ := startPortal(t)
	a.node.Kill()
	config, err := os.ReadFile(filepath.Join(a.dir, "pharos.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	testkit.WriteFiles(t, a.dir, map[string]string{"pharos.yaml": strings.Replace(string(config), "[dns, probe, bgp]", "[dns, probe]", 1)})
	a.node.Start()
	if out, err := a.Run(t.Context(), "ip", "address", "show", "lo"); err != nil || strings.Contains(out, "203.0.113.") {
		t.Errorf("expected no VIP on the host: %v\n%s", err, out)
	}
}
