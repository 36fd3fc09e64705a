package faults

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy/words"
)

// star is a router with nftables, and the nodes a, b and c at a site each. Their hosts have the
// addresses 10.1.0.5, 10.2.0.5 and 10.3.0.5.
type star struct {
	t      *testing.T
	dir    string
	router *host.Host
	nodes  map[string]*testkit.Node
	keys   map[string]string // public keys
}

var starNodes = []string{"a", "b", "c"}

func newStar(t *testing.T) *star {
	t.Helper()
	s := &star{t: t, dir: testkit.ShortDir(t), nodes: map[string]*testkit.Node{}, keys: map[string]string{}}
	s.router = s.newHost("router")
	s.must(s.router.Forward())
	for i, name := range starNodes {
		h, port := s.newHost(name), "to-"+name
		own, gateway := netip.AddrFrom4([4]byte{10, byte(i + 1), 0, 5}), netip.AddrFrom4([4]byte{10, byte(i + 1), 0, 1})
		s.must(host.Cable(i+1, host.End{Host: h, Device: "eth0"}, host.End{Host: s.router, Device: port}))
		s.must(h.AddAddress("eth0", own))
		s.must(s.router.AddAddress(port, gateway))
		s.must(h.Route(netip.MustParsePrefix("0.0.0.0/0"), "eth0", gateway, netip.Addr{}))
		s.must(s.router.Route(netip.PrefixFrom(own, 32), port, netip.Addr{}, netip.Addr{}))
		s.nodes[name] = testkit.NewNode(t, h, s.dir, name)
		s.keys[name] = s.nodes[name].NewKey()
	}
	testkit.WriteFiles(t, s.dir, map[string]string{
		"gossip.keys": testkit.NewGossipKey(),
		"shop.zone":   "$TTL 60\n@ IN SOA ns1 hostmaster 1 3600 600 86400 60\n@ IN NS ns1\nns1 IN A 192.0.2.1\n",
	})
	return s
}

func (s *star) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *star) newHost(name string) *host.Host {
	s.t.Helper()
	h, err := host.New(name)
	s.must(err)
	s.t.Cleanup(func() { s.must(h.Close()) })
	return h
}

// start starts all nodes, and waits until they have met. settings replaces their addresses.
func (s *star) start(settings map[string]string, sections string) {
	s.t.Helper()
	text := "cluster: {keys_file: gossip.keys}\nsites: {a: {metro: m}, b: {metro: m}, c: {metro: m}}\n" +
		"dns: {listen: \"{address}\", zones: [{name: shop.example., file: shop.zone}]}\n" + sections + "nodes:\n"
	for i, name := range starNodes {
		own := cmp.Or(settings[name], fmt.Sprintf("address: 10.%d.0.5", i+1))
		text += fmt.Sprintf("  %s: {site: %[1]s, public_key: %q, %s}\n", name, s.keys[name], own)
	}
	testkit.WriteFiles(s.t, s.dir, map[string]string{"pharos.yaml": text})
	for _, n := range s.nodes {
		n.Start()
	}
	s.await(s.calm)
}

func (s *star) nft(commands string) {
	s.t.Helper()
	if out, err := s.router.Run(s.t.Context(), "nft", commands); err != nil {
		s.t.Fatalf("%v\n%s", err, out)
	}
}

// await waits until a check passes for each node.
func (s *star) await(check func(node string) error) {
	s.t.Helper()
	for _, name := range starNodes {
		testkit.Eventually(s.t, func() error { return check(name) })
	}
}

func (s *star) alarms(node string) (list []alarm, err error) {
	out, err := s.nodes[node].Run("alarm", "list", "-o", "json")
	if err != nil {
		return nil, err
	}
	return list, json.Unmarshal([]byte(out), &list)
}

func (s *star) calm(node string) error {
	list, err := s.alarms(node)
	if len(list) > 0 {
		return fmt.Errorf("%s has the alarms %+v", node, list)
	}
	return err
}

// doctor returns the findings of 'pharos doctor ports' that have a result, one on each line.
func (s *star) doctor(node, result string) (lines string) {
	s.t.Helper()
	out, _ := s.nodes[node].Run("doctor", "ports", "--config", s.nodes[node].Config, "--node", node, "--timeout", "3s", "-o", "json")
	var report struct {
		Findings []struct{ Object, Result, Text, Remedy string }
	}
	if err := json.NewDecoder(strings.NewReader(out)).Decode(&report); err != nil {
		s.t.Fatalf("%v in\n%s", err, out)
	}
	for _, f := range report.Findings {
		if f.Result == result {
			lines += fmt.Sprintf("%s: %s: %s\n", f.Object, f.Text, f.Remedy)
		}
	}
	return lines
}

// TestPartlyBlockedGossip drops some packets of the node a, the first to send notifications.
// Each node raises an alarm, and doctor names the cause, also after a restart.
func TestPartlyBlockedGossip(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for _, c := range []struct {
		name, rules   string
		cause, remedy string
	}{
		{"tunnel", "oifname to-a ip length > 1400 drop; iifname to-a ip length > 1400 drop", "large TCP packets between", "lower the MTU"},
		{"tunnel-in-one-direction", "oifname to-a ip length > 1400 drop", "large TCP packets between", "lower the MTU"},
		{"large-datagrams", "oifname to-a ip protocol udp ip length > 1200 drop", "large UDP packets from b to a", "lower the MTU"},
		{"tcp", "oifname to-a tcp dport 7946 drop; iifname to-a tcp dport 7946 drop", "TCP from", "allow tcp port 7946"},
		{"inbound-tcp", "oifname to-a tcp dport 7946 reject with tcp reset", "TCP from b to a fails", "allow tcp port 7946 from 10.2.0.5 to 10.1.0.5"},
		{"inbound-udp", "oifname to-a udp dport 7946 drop", "UDP from b to a fails", "allow udp port 7946 from 10.2.0.5 to 10.1.0.5"},
		{"all-inbound", "oifname to-a th dport 7946 drop", "TCP and UDP from b to a fail", "allow tcp and udp port 7946 from 10.2.0.5 to 10.1.0.5"},
		// Votes pass as answers to those of a.
		{"only-outbound", "ct state established accept; oifname to-a th dport 7946 drop", "TCP from b to a fails", "allow tcp port 7946 from 10.2.0.5"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newStar(t)
			s.start(nil, "")
			// Between b and c, a firewall without state passes only port 7946: no fault.
			const stateless = "iifname != to-a oifname != to-a udp dport != 7946 drop; "
			s.nft("table ip wan { chain cut { type filter hook forward priority 0; " + stateless + c.rules + "; }; }")
			s.await(func(node string) error {
				list, err := s.alarms(node)
				named := func(a alarm) bool {
					return a.Cause == "gossip/a/b" && strings.Contains(a.Reason, c.cause) && strings.Contains(a.Advice, words.Capital(c.remedy))
				}
				if !slices.ContainsFunc(list, named) {
					return fmt.Errorf("%s has no alarm with %q: %+v, %v", node, c.cause, list, err)
				}
				return nil
			})

			s.nodes["a"].Kill()
			s.nodes["a"].Start()
			testkit.Eventually(t, func() error {
				found := s.doctor("a", "failed")
				// If nothing arrives, doctor can't tell a firewall from a wrong key, and names both.
				needlessDoubt := strings.Contains(found, "public_key") && c.name != "all-inbound"
				if !strings.Contains(found, c.remedy) || needlessDoubt {
					return fmt.Errorf("doctor has found %q, expected %q and no needless doubt about a key", found, c.remedy)
				}
				return nil
			})

			if list, err := s.alarms("b"); err != nil || slices.ContainsFunc(list, func(a alarm) bool { return a.Cause == "gossip/b/c" }) {
				t.Errorf("found %+v, %v, expected no alarm for b and c", list, err)
			}

			s.nft("delete table ip wan")
			s.await(s.calm)
		})
	}
}
