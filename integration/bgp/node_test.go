package bgp

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// nodeConfig is the configuration of two sites with one node and one load balancer each.
const nodeConfig = `
sites:
  city-a: {metro: city}
  city-b: {metro: city}
nodes:
  edge-a1: {site: city-a, address: 10.1.0.5, roles: [dns, probe, bgp], public_key: "KEY-a1"}
  edge-b1: {site: city-b, address: 10.2.0.5, roles: [dns, probe, bgp], public_key: "KEY-b1"}
cluster: {keys_file: gossip.keys}
dns:
  listen: ["0.0.0.0:53"]
  zones: [{name: shop.example, file: shop.zone}]
services:
  pay:
    names: [pay.shop.example]
    ttl: 2s
    ttl_floor: 1s
    endpoints:
      - {sites: [city-a, city-b], address: 203.0.113.30, check_address: {city-a: 10.1.0.5, city-b: 10.2.0.5}, up_if: any}
    check: {http: {url: "http://{address}:8080/"}, interval: 200ms, timeout: 100ms, fall: 2, rise: 2}
  portal:
    names: [portal.shop.example]
    ttl: 2s
    ttl_floor: 1s
    endpoints:
      - {site: city-a, address: 203.0.113.40, check_address: 10.1.0.5}
      - {site: city-b, address: 203.0.113.41, check_address: 10.2.0.5}
    check: {http: {url: "http://{address}:8080/"}, interval: 200ms, timeout: 100ms, fall: 2, rise: 2}
bgp:
  asn: 65010
  sites:
    city-a:
      peers:
        - {address: 10.1.0.1, asn: 65000, password_file: bgp.key}
        - {address: 10.2.0.1, asn: 65000, password_file: bgp.key, multihop: true}
    city-b:
      peers:
        - {address: 10.1.0.1, asn: 65000, password_file: bgp.key, multihop: true}
        - {address: 10.2.0.1, asn: 65000, password_file: bgp.key}
  vips: [203.0.113.30, 203.0.113.40, 203.0.113.41]
`

const zone = `
@ 300 IN SOA ns1.shop.example. hostmaster.shop.example. 1 3600 600 604800 300
@ 300 IN NS ns1.shop.example.
ns1 300 IN A 10.1.0.5
pay 300 IN A 203.0.113.30
`

const haproxyConfig = `
defaults
  mode http
  timeout connect 1s
  timeout client 1s
  timeout server 1s
frontend pay
  bind :::8080 v4v6
  http-request return status 200
`

// pharosNode is a running node with a load balancer on its host.
type pharosNode struct {
	*host.Host
	n        *network
	dir      string // of the configuration
	node     *testkit.Node
	balancer *host.Process
}

// pharos runs a command on the node's host until it succeeds: the node may not have all check results
// that the command needs.
func (p *pharosNode) pharos(args ...string) (out string) {
	p.n.t.Helper()
	eventually(p.n.t, func() (err error) {
		out, err = p.node.Run(args...)
		return err
	})
	return out
}

func (p *pharosNode) startBalancer() {
	p.n.t.Helper()
	p.balancer = p.n.start(p.Host, "haproxy", "-db", "-f", filepath.Join(p.dir, "haproxy.cfg"))
}

// startNodes starts a cluster with a node and a load balancer in each site.
func startNodes(t *testing.T, n *network, config string) (a, b *pharosNode) {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{"shop.zone": zone, "bgp.key": "change-me\n", "haproxy.cfg": haproxyConfig, "gossip.keys": testkit.NewGossipKey()}
	var all []*pharosNode
	for _, name := range []string{"edge-a1", "edge-b1"} {
		p := &pharosNode{Host: n.node(name), n: n, dir: dir}
		p.node = testkit.NewNode(t, p.Host, dir, name)
		config = strings.Replace(config, "KEY-"+name[5:], p.node.NewKey(), 1)
		all = append(all, p)
	}
	files["pharos.yaml"] = config
	testkit.WriteFiles(t, dir, files)
	for _, p := range all {
		p.startBalancer()
		p.node.Launch()
	}
	for _, p := range all {
		p.node.AwaitReady()
	}
	return all[0], all[1]
}

// TestNode announces the VIP of two running nodes, and follows failures and orders.
func TestNode(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird(), n.frr()}
	a, b := startNodes(t, n, nodeConfig)
	routed := func(cause string, hops ...string) {
		t.Helper()
		for _, core := range routers {
			n.routed(core, vip, hops...)
		}
		t.Logf("%s: the core routers use %v", cause, hops)
	}
	const hopA, hopB = "10.1.0.5", "10.2.0.5"
	routed("start", hopA, hopB)

	var times []time.Duration
	for i := range tier.Size(1, 5) {
		if i > 0 {
			a.startBalancer()
			routed("load balancer repaired", hopA, hopB)
		}
		start := time.Now()
		if err := a.balancer.Kill(); err != nil {
			t.Fatal(err)
		}
		routed("load balancer killed", hopB)
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	t.Logf("load balancer killed → no next hop on both core routers: median %v, worst %v of %d", times[len(times)/2], times[len(times)-1], len(times))
	for _, page := range []struct{ args, want string }{
		{"bgp", "low preference on edge-a1"},
		{"status --verbose", "low preference on edge-a1"},
		{"explain pay.shop.example", `edge-a1 +low preference +connection refused`},
		{"explain pay.shop.example", `edge-b1 +announced`},
	} {
		eventually(t, func() error {
			out := b.pharos(strings.Fields(page.args)...)
			if !regexp.MustCompile(page.want).MatchString(out) {
				return fmt.Errorf("pharos %s on edge-b1: expected %q:\n%s", page.args, page.want, out)
			}
			return nil
		})
	}
	n.shows("safety rule last-announcer", func() (string, error) {
		return fmt.Sprint(b.node.Run("drain", "node/edge-b1", "--dry-run")), nil
	})
	if err := b.balancer.Kill(); err != nil {
		t.Fatal(err)
	}
	routed("all load balancers killed", hopA, hopB)
	a.startBalancer()
	routed("one load balancer repaired", hopA)
	b.startBalancer()
	routed("both load balancers repaired", hopA, hopB)

	b.pharos("drain", "site/city-a", "--reason", "maintenance")
	routed("site drained on another node", hopB)
	b.pharos("undrain", "site/city-a")
	routed("drain ended", hopA, hopB)

	b.pharos("drain", "node/edge-a1", "--reason", "maintenance")
	routed("node drained", hopB)
	n.routed(routers[0], "203.0.113.40")
	n.shows("^203.0.113.41$", func() (answer string, err error) {
		err = b.Do(func() error { answer, _, err = resolve("portal.shop.example.", "10.2.0.5"); return err })
		return answer, err
	})
	n.shows("all bgp nodes of city-a are drained, edge-a1 by", func() (string, error) { return b.node.Run("status", "--verbose") })
	b.pharos("undrain", "node/edge-a1", "--return-now", "--reason", "done")
	routed("drain of the node ended", hopA, hopB)

	b.pharos("drain", "vip/203.0.113.40", "--reason", "maintenance")
	for _, core := range routers {
		n.routed(core, "203.0.113.40")
	}
	n.restartRouter(a, routers[0], routers[1], hopA, hopB)
	n.stopInOrder(a, routers[0])
	routed("node stopped", hopB)
	a.startWithoutPassword()
	routed("node started, password readable again", hopA, hopB)
}

// startWithoutPassword starts a node while the password of its core routers can't be read. The node answers DNS queries.
func (p *pharosNode) startWithoutPassword() {
	p.n.t.Helper()
	key := filepath.Join(p.dir, "bgp.key")
	if err := os.Rename(key, key+".away"); err != nil {
		p.n.t.Fatal(err)
	}
	p.node.Start()
	eventually(p.n.t, func() error {
		return p.Do(func() error { _, _, err := resolve("pay.shop.example.", "10.1.0.5"); return err })
	})
	eventually(p.n.t, func() error {
		if out := p.pharos("status", "--verbose"); !strings.Contains(out, "bgp.key: no such file or directory") {
			return fmt.Errorf("expected an alarm about the password:\n%s", out)
		}
		return nil
	})
	if err := os.Rename(key+".away", key); err != nil {
		p.n.t.Fatal(err)
	}
}

// restartRouter restarts a core router. Until the session is up again, the node answers DNS queries, and the other router
// keeps its routes. The kernel of the restarted router keeps old routes, so only the session shows the restart.
func (n *network) restartRouter(p *pharosNode, restarts, stays *cores.Router, hops ...string) {
	n.t.Helper()
	await := func(down bool) {
		n.t.Helper()
		eventually(n.t, func() error {
			if err := p.Do(func() error { _, _, err := resolve("pay.shop.example.", "10.1.0.5"); return err }); err != nil {
				n.t.Fatalf("DNS does not answer while a core router restarts: %v", err)
			}
			if kept, err := stays.NextHops(vip); err != nil || !slices.Equal(kept, hops) {
				n.t.Fatalf("the other core router uses %v, %v, expected %v", kept, err, hops)
			}
			if out := p.pharos("bgp"); strings.Contains(out, "no TCP answer") != down {
				return fmt.Errorf("expected that a session is down: %v\n%s", down, out)
			}
			return nil
		})
	}
	if err := restarts.Kill(); err != nil {
		n.t.Fatal(err)
	}
	await(true)
	if err := restarts.Start(); err != nil {
		n.t.Fatal(err)
	}
	await(false)
}

// stopInOrder stops a node. It must answer DNS queries until the core router has no route to it.
func (n *network) stopInOrder(p *pharosNode, core *cores.Router) {
	n.t.Helper()
	client := n.client()
	p.node.Signal(syscall.SIGTERM)
	eventually(n.t, func() error {
		unanswered := client.Do(func() error { _, _, err := resolve("pay.shop.example.", "10.1.0.5"); return err })
		hops, err := core.NextHops(vip)
		if err != nil || !slices.Contains(hops, "10.1.0.5") {
			return err
		}
		if unanswered != nil {
			n.t.Fatalf("DNS stopped before the route was withdrawn: %v", unanswered)
		}
		return errors.New("the route is not withdrawn")
	})
	p.node.Stop(stopTime)
}
