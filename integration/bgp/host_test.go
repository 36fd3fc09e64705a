package bgp

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestFirstSeconds checks that BFD is up before the BGP session, and then freezes the node. Its address
// in the cluster is in a management network. The hold time is too long to notice the freeze in time.
func TestFirstSeconds(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	bird := n.bird("hold time 9", "hold time 600")
	h, cfg := n.node("edge-a1"), config("edge-a1")
	n.ip(h, "address add 192.168.7.5/32 dev lo")
	cfg.Address = netip.MustParseAddr("192.168.7.5")
	cfg.Peers = []bgp.Peer{{Address: netip.MustParseAddr("10.1.0.1"), ASN: 65000, Password: "wrong", BFD: 300 * time.Millisecond, Hold: 600 * time.Second}}
	s := startSpeaker(t, h, cfg)
	s.set(route(vip, bgp.Announced))
	sessions := func() (string, error) { return bird.Show("bfd sessions") }
	n.shows(`10.1.0.5 .* Up `, sessions) // some routers require BFD first

	cfg.Peers[0].Password = "change-me"
	s.reconfigure(cfg)
	n.routed(bird, vip, "10.1.0.5")
	n.shows(`10.1.0.5 .* Up `, sessions)
	if p := peerOf(s.status(), "10.1.0.1"); p.Source.String() != "10.1.0.5" {
		t.Errorf("expected the source 10.1.0.5: %+v", p)
	}
	if err := s.process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	n.lost("node frozen", []*cores.Router{bird})
}

// TestSourceBehindNAT has a listen address that the host would not choose as a source.
func TestSourceBehindNAT(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	h, cfg := n.node("edge-a1"), config("edge-a1")
	n.ip(h, "address add 10.1.0.77/24 dev", device("a"))
	cfg.Address, cfg.Listen = netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr("10.1.0.77")
	s := startSpeaker(t, h, cfg)
	eventually(t, func() error {
		if p := peerOf(s.status(), "10.1.0.1"); p.Source != cfg.Listen {
			return fmt.Errorf("found %+v, expected the source %s", p, cfg.Listen)
		}
		return nil
	})
}

// daemonConfig is a routing daemon that has a BFD session with the core router of city-a.
const daemonConfig = `
router id 10.1.0.7;
protocol device { }
protocol bfd { interface "*" { interval 300 ms; multiplier 3; }; neighbor 10.1.0.1 local %s; }
`

// TestRoutingDaemon runs BIRD on the host of a node. Its BFD session must stay up.
func TestRoutingDaemon(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	for address, want := range map[string]string{"10.1.0.6": "up ", "10.1.0.5": "down another program on this host has a BFD session"} {
		t.Run(address, func(t *testing.T) {
			n := newNetwork(t)
			n.bird()
			h, dir := n.node("edge-a1"), t.TempDir()
			n.ip(h, "address add 10.1.0.6/24 dev", device("a"))
			conf, socket := filepath.Join(dir, "bird.conf"), filepath.Join(dir, "socket")
			if err := os.WriteFile(conf, fmt.Appendf(nil, daemonConfig, address), 0o600); err != nil {
				t.Fatal(err)
			}
			n.start(h, "bird", "-f", "-c", conf, "-s", socket)
			sessions := func() (string, error) { return h.Run(t.Context(), "birdc", "-s", socket, "show bfd sessions") }
			n.shows(` Up .* 0.900`, sessions)
			before, _ := sessions()

			s := startSpeaker(t, h, config("edge-a1"))
			s.up("10.1.0.1")
			n.shows("^"+want, func() (string, error) {
				p := peerOf(s.status(), "10.1.0.1")
				return p.BFD + " " + p.BFDError, nil
			})
			if err := s.process.Stop(stopTime); err != nil {
				t.Error(err)
			}
			// BIRD prints the start of the session with milliseconds that vary.
			if after, _ := sessions(); !strings.HasPrefix(after, before[:strings.Index(before, " Up ")+len(" Up         00:00:00")]) {
				t.Errorf("the daemon's session changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}

// TestOtherBGPDaemon starts BIRD on the host of a node. It could announce the VIPs by itself.
func TestOtherBGPDaemon(t *testing.T) {
	tier.System(t)
	const warning = "another BGP daemon"
	n := newNetwork(t)
	a, _ := startNodes(t, n, nodeConfig)
	if out := a.pharos("reload"); strings.Contains(out, warning) {
		t.Errorf("no daemon runs:\n%s", out)
	}
	daemon := n.run(cores.NewBIRD(a.Host, examples+"bird.conf", t.TempDir()))
	n.shows(`edge_a2 .* (Active|Connect)`, func() (string, error) { return daemon.Show("protocols") })
	for _, command := range [][]string{{"reload"}, {"doctor", "ports"}} {
		if out := fmt.Sprint(a.node.Run(command...)); !strings.Contains(out, warning) {
			t.Errorf("pharos %s has no warning:\n%s", command[0], out)
		}
	}
}

// dualStackConfig is nodeConfig with an IPv6 VIP for pay, and an IPv6 session for each node.
var dualStackConfig = strings.NewReplacer(
	"address: "+vip, "addresses: ["+vip+`, "`+vip6+`"]`,
	"vips: [", `vips: ["`+vip6+`", `,
	"10.2.0.1, asn: 65000, password_file: bgp.key, multihop: true", `"2001:db8:1::1", asn: 65000, password_file: bgp.key`,
	"10.2.0.1, asn: 65000, password_file: bgp.key}", "10.2.0.1, asn: 65000, password_file: bgp.key}\n"+
		`        - {address: "2001:db8:2::1", asn: 65000, password_file: bgp.key}`,
).Replace(nodeConfig)

// TestRepliesOfVIPs moves the default routes of a node to a management network, and then removes them.
func TestRepliesOfVIPs(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.bird()
	a, _ := startNodes(t, n, dualStackConfig)
	n.routed(core, vip, "10.1.0.5", "10.2.0.5")
	n.routed(core, portalA, "10.1.0.5")
	n.shows(vip6, func() (string, error) { return a.Run(t.Context(), "ip", "address", "show", "lo") })
	n.ip(a.Host, "link add office up type bridge")
	n.set(a.Host, "net/ipv6/conf/office/disable_ipv6", "0")
	n.ip(a.Host, "address add 192.168.7.5/24 dev office")
	n.ip(a.Host, "route add 10.2.0.0/24 via 10.1.0.1")
	for _, step := range []struct{ change, want string }{
		{"route show", ""},
		{"route replace default via 192.168.7.1", vip + " and 1 more leave by office"},
		{"rule add from " + vip + " table 7", vip + " and 1 more leave by office"}, // the table is empty
		{"route add default via 10.1.0.1 table 7", portalA + " leave by office"},
		{"route del default", portalA + " have no default route"},
		{"rule add from " + portalA + " table main priority 32766", ""},
		{"route add default via 192.168.7.1", ""},
		{"route replace default via 192.168.7.1 table 7", ""},
		{"-6 route replace default dev office", vip6 + " leave by office"},
		{"-6 route del default", vip6 + " have no default route"},
		{"-6 rule add from 2001:db8:30::/64 table main priority 32766", ""},
	} {
		n.ip(a.Host, step.change)
		for _, command := range [][]string{{"reload"}, {"doctor", "ports"}} {
			out := strings.Join(strings.Fields(fmt.Sprint(a.node.Run(command...))), " ")
			warns := strings.Contains(out, "replies from")
			if warns != (step.want != "") || !strings.Contains(out, step.want) {
				t.Errorf("ip %s: expected the warning %q of pharos %s:\n%s", step.change, step.want, command[0], out)
			}
		}
	}
}
