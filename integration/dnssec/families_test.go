package dnssec

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// ipv6Of returns the IPv6 address of the host with an IPv4 address.
func ipv6Of(address string) netip.Addr { return netip.MustParseAddr("2001:db8::" + address) }

// addIPv6 gives a host an IPv6 address. It must be the newest host of the network.
func addIPv6(n *Network, address string) *host.Host {
	h, own, router := n.Host(address), ipv6Of(address), ipv6Of(ClientAddress)
	port := fmt.Sprint("port", len(n.hosts))
	for _, end := range []host.End{{Host: h, Device: "eth0"}, {Host: n.Router, Device: port}} {
		n.must(end.Host.Set(map[string]string{
			"net/ipv6/conf/" + end.Device + "/accept_dad":   "0",
			"net/ipv6/conf/" + end.Device + "/disable_ipv6": "0",
		}))
	}
	n.must(n.Router.Set(map[string]string{"net/ipv6/conf/all/forwarding": "1"}))
	n.must(n.Router.AddAddress(port, router))
	n.must(n.Router.Route(netip.PrefixFrom(own, 128), port, netip.Addr{}, netip.Addr{}))
	n.must(h.AddAddress("eth0", own))
	n.must(h.Route(netip.MustParsePrefix("::/0"), "eth0", router, netip.Addr{}))
	return h
}

// startHAProxy starts a load balancer that answers over both families.
func startHAProxy(n *Network, on *host.Host) *host.Process {
	n.Write(map[string]string{"haproxy.cfg": `global
  maxconn 200
frontend lb
  mode http
  timeout client 10s
  bind :::80 v4v6
  http-request return status 200
`})
	return testkit.Start(n.t, on, exec.Command("haproxy", "-db", "-f", n.Dir+"/haproxy.cfg"), testkit.NewLog(n.t, "haproxy"))
}

// leadsTo returns a check that all nodes answer A and AAAA with one load balancer.
func leadsTo(n *Network, balancer string) func() error {
	return func() (err error) {
		for _, node := range NodeAddresses() {
			answer, failure := n.Ask(node, "www."+Zone, dns.TypeAAAA)
			if failure == nil && (len(answer.Answer) != 1 || !strings.HasSuffix(answer.Answer[0].String(), ipv6Of(balancer).String())) {
				failure = fmt.Errorf("%s answers %v, expected %s", node, answer.Answer, ipv6Of(balancer))
			}
			err = errors.Join(err, failure, n.Answers(node, "www."+Zone, balancer)())
		}
		return err
	}
}

func TestFailoverWhileOneFamilyIsDown(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		version       string // the flag of ip
		address       func(string) string
		status, alarm string
	}{
		"ipv6": {"-6", func(a string) string { return ipv6Of(a).String() }, "shop is up, but not over IPv6", "IPv6 is down for shop"},
		"ipv4": {"-4", func(a string) string { return a }, "shop is down over IPv4", "shop is down over IPv4"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := NewNetwork(t)
			for _, node := range NodeAddresses() {
				addIPv6(n, node)
			}
			a := startHAProxy(n, addIPv6(n, lbA))
			startHAProxy(n, addIPv6(n, lbB))
			n.Write(map[string]string{"shop.zone": ZoneFile(1, "")})
			c := n.StartCluster(fmt.Sprintf(`
dns: {zones: [{name: shop.example., file: shop.zone}]}
services:
  shop:
    names: [www.shop.example.]
    check: {http: {url: "http://{address}/"}}
    return: {policy: hold, hold: 0s}
    endpoints: [{site: city-a, addresses: [%s, "%s"]}, {site: city-b, addresses: [%s, "%s"]}]
`, lbA, ipv6Of(lbA), lbB, ipv6Of(lbB)))
			node := c.Nodes[2]
			isHealthy := testkit.True("no problems", func() bool {
				_, err := node.Run("status", "--check")
				return err == nil
			})
			testkit.Eventually(t, isHealthy)
			testkit.Eventually(t, leadsTo(n, lbA))
			drop := func(verb, balancer string) {
				n.MustRun("ip", tc.version, "rule", verb, "to", tc.address(balancer), "blackhole")
			}

			drop("add", lbA)
			testkit.Eventually(t, leadsTo(n, lbB))
			drop("add", lbB)
			testkit.Eventually(t, prints(node, tc.status, "status"))
			testkit.Eventually(t, prints(node, tc.alarm, "alarm", "list"))
			testkit.Eventually(t, leadsTo(n, lbA))

			n.must(a.Kill())
			testkit.Eventually(t, leadsTo(n, lbB))
			testkit.Eventually(t, prints(node, tc.status, "status"))
			out, _ := node.Run("status")
			t.Log(out)

			drop("del", lbA)
			drop("del", lbB)
			startHAProxy(n, n.Host(lbA))
			testkit.Eventually(t, isHealthy)
			testkit.Eventually(t, leadsTo(n, lbA))
		})
	}
}
