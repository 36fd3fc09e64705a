package dnssec

import (
	"fmt"
	"net"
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

// ClientAddress is the address of the router, from which tests send their queries.
const ClientAddress = "10.0.0.1"

// Network is a router with one host for each server.
type Network struct {
	Dir    string // has the configuration of the nodes, their zone files and their keys
	Router *host.Host

	t         testing.TB
	hosts     map[string]*host.Host // by address
	resolvers int
}

// NewNetwork returns a network without servers. It is removed when the test ends.
func NewNetwork(t testing.TB) *Network {
	t.Helper()
	n := &Network{Dir: testkit.ShortDir(t), t: t, hosts: map[string]*host.Host{}}
	n.Router = n.newHost("router")
	n.must(n.Router.Forward())
	n.must(n.Router.AddAddress("lo", netip.MustParseAddr(ClientAddress)))
	return n
}

func (n *Network) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *Network) newHost(name string) *host.Host {
	h, err := host.New(name)
	n.must(err)
	n.t.Cleanup(func() { _ = h.Close() })
	return h
}

// Host returns the host with an IPv4 address. The first call creates it.
func (n *Network) Host(address string) *host.Host {
	if h := n.hosts[address]; h != nil {
		return h
	}
	h := n.newHost(address)
	n.hosts[address] = h
	own, router := netip.MustParseAddr(address), netip.MustParseAddr(ClientAddress)
	port := fmt.Sprint("port", len(n.hosts))
	n.must(host.Cable(len(n.hosts), host.End{Host: n.Router, Device: port}, host.End{Host: h, Device: "eth0"}))
	n.must(h.AddAddress("eth0", own))
	n.must(h.Route(netip.MustParsePrefix("0.0.0.0/0"), "eth0", router, own))
	n.must(n.Router.Route(netip.PrefixFrom(own, 32), port, netip.Addr{}, router))
	return h
}

// Write writes texts to files in Dir, by their relative paths.
func (n *Network) Write(files map[string]string) {
	n.t.Helper()
	testkit.WriteFiles(n.t, n.Dir, files)
}

// Run runs a program in Dir on the router, and returns its standard output and error.
func (n *Network) Run(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Dir = n.Dir
	var out []byte
	err := n.Router.Do(func() (err error) {
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return string(out), err
}

// MustRun is Run for programs whose failure ends the test.
func (n *Network) MustRun(program string, args ...string) string {
	n.t.Helper()
	out, err := n.Run(program, args...)
	n.must(err)
	return out
}

// Exchange sends a query to a server over UDP, and again over TCP if the answer is truncated.
func (n *Network) Exchange(server string, query *dns.Msg) (answer *dns.Msg, err error) {
	err = n.Router.Do(func() (err error) {
		for _, transport := range []string{"udp", "tcp"} {
			client := dns.Client{Net: transport, Timeout: 10 * time.Second}
			answer, _, err = client.Exchange(query, net.JoinHostPort(server, "53"))
			if err != nil || !answer.Truncated {
				break
			}
		}
		return err
	})
	return answer, err
}

// Ask sends a query with the bits DO and RD.
func (n *Network) Ask(server, name string, qtype uint16) (*dns.Msg, error) {
	return n.Exchange(server, new(dns.Msg).SetQuestion(name, qtype).SetEdns0(1232, true))
}

// Serial returns the serial that a server has for Zone.
func (n *Network) Serial(server string) (uint32, error) {
	answer, err := n.Ask(server, Zone, dns.TypeSOA)
	if err != nil {
		return 0, err
	}
	for _, rr := range answer.Answer {
		if soa, ok := rr.(*dns.SOA); ok {
			return soa.Serial, nil
		}
	}
	return 0, fmt.Errorf("%s answers %s without a SOA record", server, dns.RcodeToString[answer.Rcode])
}

// Answers returns a check that a server answers a name with exactly these IPv4 addresses.
func (n *Network) Answers(server, name string, addresses ...string) func() error {
	return func() error {
		answer, err := n.Ask(server, name, dns.TypeA)
		if err != nil {
			return err
		}
		var found []string
		for _, rr := range answer.Answer {
			if a, ok := rr.(*dns.A); ok {
				found = append(found, a.A.String())
			}
		}
		slices.Sort(found)
		if !slices.Equal(found, slices.Sorted(slices.Values(addresses))) {
			return fmt.Errorf("%s answers %s with %s %v, expected %s",
				server, name, dns.RcodeToString[answer.Rcode], found, strings.Join(addresses, " "))
		}
		return nil
	}
}

// Balancer is an endpoint that passes the health check {tcp: {port: 80}} while it is up.
type Balancer struct {
	network  *Network
	host     *host.Host
	listener net.Listener // nil while it is down
	stopped  chan struct{}
}

// Balancer returns an endpoint with an IPv4 address, which is up.
func (n *Network) Balancer(address string) *Balancer {
	b := &Balancer{network: n, host: n.Host(address)}
	b.Up()
	n.t.Cleanup(b.Down)
	return b
}

// Up makes the endpoint accept connections. It must be down.
func (b *Balancer) Up() {
	listener, err := b.host.Listen("tcp", ":80")
	b.network.must(err)
	b.listener, b.stopped = listener, make(chan struct{})
	go func() {
		defer close(b.stopped)
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_ = conn.Close()
		}
	}()
}

// Down makes the endpoint refuse connections.
func (b *Balancer) Down() {
	if b.listener != nil {
		_ = b.listener.Close()
		<-b.stopped
		b.listener = nil
	}
}
