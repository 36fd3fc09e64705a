package checks

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// The addresses of the load balancers.
const (
	cityA   = "10.1.8.1"
	cityB   = "10.2.8.1"
	remote  = "10.3.8.1"
	foreign = "10.9.8.1" // of another company
)

const resolver = "10.0.0.1"

var servers = []string{"10.0.0.11", "10.0.0.12", "10.0.0.13"}

// configuration needs the keys of the nodes, and the services.
const configuration = `
cluster: {keys_file: gossip.keys}
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  remote: {metro: far, role: standby}
nodes:
  a1: {site: city-a, address: 10.0.0.11, public_key: %q}
  b1: {site: city-b, address: 10.0.0.12, public_key: %q}
  r1: {site: remote, address: 10.0.0.13, public_key: %q}
dns:
  listen: ["{address}:53"]
  rate_limit: off
  zones: [{name: shop.example., file: shop.zone}]
defaults:
  ttl: 1s
  check: {timeout: 900ms, rise: 2}
  endpoints: [{site: city-a, address: 10.1.8.1}, {site: city-b, address: 10.2.8.1}, {site: remote, address: 10.3.8.1}]
services:
%s`

const unbound = `
server:
  interface: 10.0.0.1
  access-control: 0.0.0.0/0 allow
  module-config: iterator
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
stub-zone:
  name: shop.example
  stub-addr: 10.0.0.11
  stub-addr: 10.0.0.12
  stub-addr: 10.0.0.13
auth-zone:
  name: partner.example
  zonefile: DIR/partner.zone
  for-downstream: no
`

func zone(records string) string {
	return "$TTL 1\n@ SOA ns h 1 3600 600 86400 1\n@ NS ns\nns A 10.0.0.11\n" + records
}

// world is a cluster with its load balancers.
type world struct {
	t     *testing.T
	net   *host.Host
	dir   string
	nodes []*testkit.Node
}

func newWorld(t *testing.T) *world {
	h, err := host.New("checks")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	w := &world{t: t, net: h, dir: testkit.ShortDir(t)}
	for _, a := range append([]string{resolver, cityA, cityB, remote, foreign}, servers...) {
		w.must(h.AddAddress("lo", netip.MustParseAddr(a)))
	}
	w.write(map[string]string{
		"gossip.keys": testkit.NewGossipKey(), "unbound.conf": unbound,
		"resolv.conf":  "nameserver " + resolver + "\nsearch shop.example\n",
		"shop.zone":    zone("old CNAME www\nfixed A " + cityA + "\nportal A " + foreign + "\nid CNAME sso.partner.example.\n"),
		"partner.zone": zone("shop CNAME edge\nedge CNAME www.shop.example.\ncopy A " + cityA + "\nsso A " + foreign + "\n"),
	})
	w.start("unbound", "-d", "-c", w.dir+"/unbound.conf")
	testkit.Eventually(t, func() error { return w.answers(resolver, "sso.partner.example.", foreign) })
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// write writes files, in which DIR stands for their folder.
func (w *world) write(files map[string]string) {
	for name, text := range files {
		testkit.WriteFiles(w.t, w.dir, map[string]string{name: strings.ReplaceAll(text, "DIR", w.dir)})
	}
}

func (w *world) start(program string, args ...string) *host.Process {
	return testkit.Start(w.t, w.net, exec.Command(program, args...), testkit.NewLog(w.t, program))
}

// startBalancer starts a HAProxy. ADDRESS in its frontends stands for its address, and they must
// open the port 80.
func (w *world) startBalancer(address, frontends string) *host.Process {
	const defaults = "global\n maxconn 200\ndefaults\n mode http\n timeout client 10s\n"
	w.write(map[string]string{address + ".cfg": defaults + strings.ReplaceAll(frontends, "ADDRESS", address)})
	p := w.start("haproxy", "-db", "-f", w.dir+"/"+address+".cfg")
	testkit.Eventually(w.t, testkit.WhileRunning(p, func() error {
		conn, err := w.net.Dial(w.t.Context(), "tcp", address+":80")
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return p
}

// writeCertificate writes a self-signed certificate to NAME.pem with its key, and returns it alone.
func (w *world) writeCertificate(name string, life time.Duration, until time.Time, hosts ...string) string {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	w.must(err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: hosts[0]}, DNSNames: hosts, NotBefore: until.Add(-life), NotAfter: until}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	w.must(err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	w.must(err)
	public := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	testkit.WriteFiles(w.t, w.dir, map[string]string{name + ".pem": public + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))})
	return public
}

func (w *world) startNodes(services string) {
	var values []any
	for _, name := range []string{"a1", "b1", "r1"} {
		n := testkit.NewNode(w.t, w.net, w.dir, name)
		n.Wrapper = []string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`, w.dir + "/resolv.conf"}
		w.nodes, values = append(w.nodes, n), append(values, n.NewKey())
	}
	w.write(map[string]string{"pharos.yaml": fmt.Sprintf(configuration, append(values, services)...)})
	for _, n := range w.nodes {
		n.Launch()
	}
	for _, n := range w.nodes {
		n.AwaitReady()
	}
}

// answers returns an error unless a server answers a name with one address.
func (w *world) answers(server, name, want string) error {
	conn, err := w.net.Dial(w.t.Context(), "udp", server+":53")
	if err != nil {
		return err
	}
	defer conn.Close()
	m, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
	if err == nil && (len(m.Answer) != 1 || dns.Field(m.Answer[0], 1) != want) {
		err = fmt.Errorf("%s answers %s with %v, expected %s", server, name, m.Answer, want)
	}
	return err
}

// metric returns the value of a series of a node, or "" if it has none.
func (w *world) metric(n *testkit.Node, series string) string {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", testkit.Socket(n.DataDir))
		},
	}}
	resp, err := client.Get("http://node/metrics")
	w.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	w.must(err)
	_, rest, _ := strings.Cut(string(text), "\n"+series+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// awaitHealth waits until the endpoints of services at a site are up, or down.
func (w *world) awaitHealth(site, address string, up bool, services ...string) {
	w.t.Helper()
	want := map[bool]string{true: "1", false: "0"}[up]
	testkit.Eventually(w.t, func() error {
		var wrong []string
		for _, s := range services {
			series := fmt.Sprintf("pharos_endpoint_up{endpoint=%q,service=%q,site=%q}", address, s, site)
			if w.metric(w.nodes[0], series) != want {
				wrong = append(wrong, s)
			}
		}
		if len(wrong) > 0 {
			return fmt.Errorf("pharos_endpoint_up at %s is not %s for %v", site, want, wrong)
		}
		return nil
	})
}
