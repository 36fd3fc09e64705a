package cloud

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

const (
	balancer = "lb.elb.example."
	steered  = "shop.example." // the top of its zone
	knot     = "10.0.0.1:5301"
	resolver = "10.0.0.1:5302"
)

var (
	nodeNames = []string{"a1", "b1", "c1"}
	servers   = []string{"10.0.0.11:53", "10.0.0.12:53", "10.0.0.13:53"}
)

// configuration needs the role of the site cloud, the keys of the nodes, and the endpoints.
const configuration = `
cluster: {keys_file: gossip.keys}
sites:
  city-a: {metro: city}
  city-b: {metro: city}
  cloud: {%s}
nodes:
  a1: {site: city-a, address: 10.0.0.11, roles: [dns, probe, plan, replicate], public_key: %q}
  b1: {site: city-b, address: 10.0.0.12, roles: [dns, probe], public_key: %q}
  c1: {site: cloud, address: 10.0.0.13, roles: [dns, probe, plan, replicate], public_key: %q}
dns:
  listen: ["{address}:53"]
  resolvers: ["` + resolver + `"]
  rate_limit: off
  zones: [{name: shop.example., file: shop.zone}]
services:
  shop:
    names: [shop.example.]
    check: {http: {url: "http://{address}/"}, timeout: 900ms, rise: 2}
%s`

func zone(name, records string) string {
	return fmt.Sprintf("$ORIGIN %s\n@ 5 SOA ns h 1 3600 600 86400 5\n@ 5 NS ns\nns 5 A 10.0.0.1\n%s\n", name, records)
}

// world is a cloud and a cluster.
type world struct {
	t       *testing.T
	net     *host.Host
	dir     string
	nodes   []*testkit.Node
	unbound *host.Process
}

// newWorld starts the servers of the cloud. The load balancer has no name yet.
func newWorld(t *testing.T) *world {
	h, err := host.New("cloud")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	w := &world{t: t, net: h, dir: testkit.ShortDir(t)}
	w.addAddresses("10.0.0.1", "10.0.0.11", "10.0.0.12", "10.0.0.13", "203.0.113.10")
	w.write(map[string]string{
		"elb.zone": zone("elb.example.", ""), "shop.zone": zone(steered, ""), "gossip.keys": testkit.NewGossipKey(),
		"knot.conf": `
server:
  listen: 10.0.0.1@5301
  rundir: DIR
database:
  storage: DIR
acl:
  - id: update
    address: 10.0.0.0/24
    action: update
zone:
  - domain: elb.example
    file: DIR/elb.zone
    acl: update
    zonefile-sync: -1
`,
		"unbound.conf": `
server:
  interface: 10.0.0.1@5302
  access-control: 0.0.0.0/0 allow
  module-config: iterator
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
stub-zone:
  name: elb.example
  stub-addr: 10.0.0.1@5301
`,
		"haproxy.cfg": "global\n maxconn 200\nfrontend lb\n mode http\n timeout client 10s\n bind :80\n http-request return status 200\n",
	})
	w.start("knotd", "-c", w.dir+"/knot.conf")
	w.start("haproxy", "-db", "-f", w.dir+"/haproxy.cfg")
	testkit.Eventually(t, func() error { return errors.Join(w.publish(), w.get("203.0.113.10")) })
	w.startResolver()
	return w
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

func (w *world) startResolver() {
	w.unbound = w.start("unbound", "-d", "-c", w.dir+"/unbound.conf")
	testkit.Eventually(w.t, func() error { _, _, err := w.lookUp(resolver, "ns.elb.example."); return err })
}

func (w *world) startNodes(cloudSite, rest string) {
	values := []any{cloudSite}
	for _, name := range nodeNames {
		n := testkit.NewNode(w.t, w.net, w.dir, name)
		w.nodes, values = append(w.nodes, n), append(values, n.NewKey())
	}
	w.write(map[string]string{"pharos.yaml": fmt.Sprintf(configuration, append(values, rest)...)})
	for _, n := range w.nodes {
		n.Launch()
	}
	for _, n := range w.nodes {
		n.AwaitReady()
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) addAddresses(list ...string) {
	for _, a := range list {
		w.must(w.net.AddAddress("lo", netip.MustParseAddr(a)))
	}
}

func (w *world) removeAddresses(list ...string) {
	for _, a := range list {
		w.must(w.net.RemoveAddress("lo", netip.MustParseAddr(a)))
	}
}

func (w *world) exchange(server string, m *dns.Msg) (*dns.Msg, error) {
	conn, err := w.net.Dial(context.Background(), "udp", server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	reply, _, err := new(dns.Client).ExchangeWithConn(m, &dns.Conn{Conn: conn})
	if err == nil && reply.Rcode != dns.RcodeSuccess {
		err = fmt.Errorf("%s from %s", dns.RcodeToString[reply.Rcode], server)
	}
	return reply, err
}

// publish replaces the addresses of the load balancer in DNS. Without any, its name does not exist.
func (w *world) publish(addresses ...string) error {
	m := new(dns.Msg).SetUpdate("elb.example.")
	m.RemoveName([]dns.RR{&dns.ANY{Hdr: dns.RR_Header{Name: balancer}}})
	for _, a := range addresses {
		m.Insert([]dns.RR{&dns.A{Hdr: dns.RR_Header{Name: balancer, Rrtype: dns.TypeA, Ttl: 5}, A: net.ParseIP(a)}})
	}
	_, err := w.exchange(knot, m)
	return err
}

// lookUp returns the sorted addresses of a name, and their TTL.
func (w *world) lookUp(server, name string) (list []string, ttl time.Duration, err error) {
	m, err := w.exchange(server, new(dns.Msg).SetQuestion(name, dns.TypeA))
	if err != nil {
		return nil, 0, err
	}
	for _, rr := range m.Answer {
		a, is := rr.(*dns.A)
		if !is {
			return nil, 0, fmt.Errorf("found %s, expected only A records", rr)
		}
		list, ttl = append(list, a.A.String()), time.Duration(a.Hdr.Ttl)*time.Second
	}
	slices.Sort(list)
	if len(list) == 0 {
		err = fmt.Errorf("no address from %s", server)
	}
	return list, ttl, err
}

// awaitAnswer waits until all nodes answer with exactly these addresses.
func (w *world) awaitAnswer(want ...string) {
	w.t.Helper()
	for _, server := range servers {
		testkit.Eventually(w.t, func() error { return w.answers(server, want...) })
	}
}

func (w *world) answers(server string, want ...string) error {
	got, _, err := w.lookUp(server, steered)
	if err == nil && !slices.Equal(got, want) {
		err = fmt.Errorf("%s answers %v, expected %v", server, got, want)
	}
	return err
}

// awaitOutput waits until the output of a command has a text, whatever its exit status, and returns it.
func (w *world) awaitOutput(n *testkit.Node, want string, args ...string) (out string) {
	w.t.Helper()
	testkit.Eventually(w.t, func() error {
		if out, _ = n.Run(args...); !strings.Contains(out, want) {
			return fmt.Errorf("found no %q in:\n%s", want, out)
		}
		return nil
	})
	return out
}

func (w *world) get(address string) error {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: w.net.Dial, DisableKeepAlives: true}}
	resp, err := client.Get("http://" + address + "/")
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}
