package integration

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
)

// zoneFile is a zone that a server loads from a file.
type zoneFile struct{ name, path string }

// startKnot runs knotd with the zones until the test ends, and returns its address.
func startKnot(t *testing.T, zs []zoneFile) netip.AddrPort {
	t.Helper()
	return startPeer(t, zs, "  - domain: %s\n    file: %s\n", `server:
  listen: 127.0.0.1@%[1]d
  rundir: %[2]s
  identity: ""
database:
  storage: %[2]s
log:
- target: stderr
  any: warning
template:
- id: default
  journal-content: none
  zonefile-sync: -1
  zonefile-load: whole
zone:
`, "/usr/sbin/knotd", "-c")
}

// startNSD runs nsd with the zones until the test ends, and returns its address.
func startNSD(t *testing.T, zs []zoneFile) netip.AddrPort {
	t.Helper()
	return startPeer(t, zs, "zone:\n  name: %s\n  zonefile: %s\n", `server:
  ip-address: 127.0.0.1
  port: %[1]d
  username: ""
  database: ""
  zonesdir: %[2]s
  pidfile: %[2]s/nsd.pid
  xfrdfile: %[2]s/xfrd.state
  xfrdir: %[2]s
  zonelistfile: %[2]s/zone.list
remote-control:
  control-enable: no
`, "/usr/sbin/nsd", "-d", "-c")
}

// startNamed runs named with the zones until the test ends, and returns its address.
func startNamed(t *testing.T, zs []zoneFile) netip.AddrPort {
	t.Helper()
	return startPeer(t, zs, "zone %q { type primary; file %q; };\n", `options {
  listen-on port %[1]d { 127.0.0.1; };
  listen-on-v6 { none; };
  directory %[2]q;
  pid-file none;
  session-keyfile none;
  recursion no;
  notify no;
};
controls {};
`, "/usr/sbin/named", "-g", "-c")
}

// startPeer runs a DNS server in the foreground until the test ends, and returns its address once
// it answers for the last zone. The head of its configuration takes a port and a directory, each
// zone entry a name and a file. The path of the configuration is added to the command.
func startPeer(t *testing.T, zs []zoneFile, zone, head string, command ...string) netip.AddrPort {
	t.Helper()
	dir := t.TempDir()
	at := testkit.FreeAddress(t)
	var text strings.Builder
	fmt.Fprintf(&text, head, at.Port(), dir)
	for _, z := range zs {
		fmt.Fprintf(&text, zone, z.name, z.path)
	}
	conf := filepath.Join(dir, "server.conf")
	if err := os.WriteFile(conf, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	server := testkit.Start(t, nil, exec.Command(command[0], append(command[1:], conf)...), testkit.NewLog(t, command[0]))
	t.Cleanup(func() { _ = server.Stop(10 * time.Second) }) // it ends its own processes
	c := dns.Client{Timeout: time.Second}
	testkit.Eventually(t, testkit.WhileRunning(server, func() error {
		r, _, err := c.Exchange(new(dns.Msg).SetQuestion(zs[len(zs)-1].name, dns.TypeSOA), at.String())
		if err != nil || r.Rcode != dns.RcodeSuccess {
			return fmt.Errorf("%s does not answer: %v %v", command[0], r, err)
		}
		return nil
	}))
	return at
}

// dnsPeer is a DNS server that is asked over one TCP connection, so that no answer is truncated.
type dnsPeer struct {
	t    *testing.T
	at   netip.AddrPort
	conn *dns.Conn
}

func (p *dnsPeer) ask(name string, qtype uint16) *dns.Msg {
	p.t.Helper()
	q := new(dns.Msg).SetQuestion(name, qtype)
	q.RecursionDesired = false
	c := dns.Client{Net: "tcp", Timeout: 10 * time.Second}
	for try := 1; ; try++ {
		var err error
		if p.conn == nil {
			p.conn, err = c.Dial(p.at.String())
			if err != nil {
				p.t.Fatal(err)
			}
			p.t.Cleanup(func() { p.conn.Close() })
		}
		r, _, err := c.ExchangeWithConn(q, p.conn)
		if err == nil {
			return r
		}
		p.conn.Close()
		p.conn = nil
		if try == 3 {
			p.t.Fatalf("%v: %s %s: %v", p.at, name, dns.TypeToString[qtype], err)
		}
	}
}
