package bgp

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/tier"
)

// announcerConfig is the usual setup without Pharos: BIRD announces the VIP of the host.
const announcerConfig = `
router id 10.1.0.5;
protocol device { }
protocol bfd { interface "*" { interval 300 ms; multiplier 3; }; }
protocol static vip { ipv4; route 203.0.113.30/32 blackhole; }
protocol bgp core {
  local as 65010;
  neighbor %s as 65000;
  password "change-me";
  bfd on;
  hold time 9;
  connect delay time 1;
  connect retry time 1;
  error wait time 1, 1;
  ipv4 { import none; export where proto = "vip"; next hop self; };
}
`

// healthScript withdraws the route after two failed checks in a row, as the service of nodeConfig does.
const healthScript = `
failed=0
while sleep 0.2; do
  if timeout 0.1 bash -c 'exec 3<>/dev/tcp/203.0.113.30/8080' 2>/dev/null; then
    test $failed -lt 2 || birdc -s "$0" enable vip
    failed=0
  else
    failed=$((failed + 1))
    test $failed -ne 2 || birdc -s "$0" disable vip
  fi
done`

// announcer is BIRD on the host of a node.
type announcer struct {
	*host.Host
	n            *network
	conf, socket string
	process      *host.Process
}

func newAnnouncer(n *network, name, router string) *announcer {
	n.t.Helper()
	dir := n.t.TempDir()
	b := &announcer{Host: n.node(name), n: n, conf: filepath.Join(dir, "bird.conf"), socket: filepath.Join(dir, "socket")}
	if err := os.WriteFile(b.conf, fmt.Appendf(nil, announcerConfig, router), 0o600); err != nil {
		n.t.Fatal(err)
	}
	n.ip(b.Host, "address add", vip+"/32", "dev lo")
	b.start()
	n.t.Cleanup(func() { _ = b.process.Kill() })
	return b
}

func (b *announcer) start() {
	b.n.t.Helper()
	b.process = b.n.start(b.Host, "bird", "-f", "-c", b.conf, "-s", b.socket)
}

// bfdUp waits until the core router has the route, and BFD protects the session.
func (b *announcer) bfdUp(core *cores.Router, hop string) {
	b.n.t.Helper()
	b.n.routed(core, vip, hop)
	eventually(b.n.t, func() error {
		out, err := b.Run(b.n.t.Context(), "birdc", "-s", b.socket, "show bfd sessions")
		if err == nil && !strings.Contains(out, " Up ") {
			err = fmt.Errorf("no BFD session: %s", out)
		}
		return err
	})
	time.Sleep(unprotectedTime)
}

// TestOtherAnnouncer measures the failures of TestKilled, TestBFD and TestNode with BIRD and a health
// script in place of Pharos.
func TestOtherAnnouncer(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	for _, site := range []struct {
		core                    *cores.Router
		name, site, router, hop string
	}{{n.bird(), "edge-a1", "a", "10.1.0.1", "10.1.0.5"}, {n.frr(), "edge-b1", "b", "10.2.0.1", "10.2.0.5"}} {
		b := newAnnouncer(n, site.name, site.router)
		b.bfdUp(site.core, site.hop)
		n.unplug(b.Host, site.site)
		n.lost("node unreachable", []*cores.Router{site.core})
		n.plug(b.Host, site.site)

		b.bfdUp(site.core, site.hop)
		if err := b.process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		n.lost("BIRD frozen", []*cores.Router{site.core})
		if err := b.process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}

		b.bfdUp(site.core, site.hop)
		if err := b.process.Kill(); err != nil {
			t.Fatal(err)
		}
		n.lost("BIRD killed", []*cores.Router{site.core})
		b.start()

		conf := filepath.Join(t.TempDir(), "haproxy.cfg")
		if err := os.WriteFile(conf, []byte(haproxyConfig), 0o600); err != nil {
			t.Fatal(err)
		}
		balancer := n.start(b.Host, "haproxy", "-db", "-f", conf)
		b.bfdUp(site.core, site.hop)
		script := n.start(b.Host, "bash", "-c", healthScript, b.socket)
		t.Cleanup(func() { _ = script.Kill() })
		eventually(t, func() error {
			conn, err := b.Dial(t.Context(), "tcp", vip+":8080")
			if err == nil {
				err = conn.Close()
			}
			return err
		})
		n.routed(site.core, vip, site.hop)
		if err := balancer.Kill(); err != nil {
			t.Fatal(err)
		}
		n.lost("load balancer killed", []*cores.Router{site.core})
	}
}
