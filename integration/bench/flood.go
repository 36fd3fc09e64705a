package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

const (
	floodRate    = 50_000 // queries per second
	defaultLimit = 500
	floodedName  = "www.shop.example."
	victims      = "198.51.100.0/24"
	nameServer   = "192.0.2.53:53"
	resolver     = "198.51.100.53:53"
)

// The resolver caches nothing, so that each of its queries meets the flood. As usual, the zone
// has two name servers. Both are addresses of the node, so neither is free of the flood.
const floodResolverConfig = `server:
  interface: 198.51.100.53
  outgoing-interface: 198.51.100.53
  access-control: 0.0.0.0/0 allow
  do-ip6: no
  do-daemonize: no
  use-syslog: no
  username: ""
  chroot: ""
  pidfile: ""
  module-config: iterator
  cache-max-ttl: 0
stub-zone:
  name: shop.example.
  stub-addr: 192.0.2.53
  stub-addr: 192.0.2.54
`

// floodLab is a node and the Internet, each in a network namespace. The Internet has the flooded
// network with Unbound in it, and a client in another network.
type floodLab struct {
	node     *testkit.Node
	internet *host.Host
	forged   *batchConn // sends from all addresses of the flooded network, and gets the answers
	queries  []ipv4.Message

	truncated atomic.Int64
	mu        sync.Mutex // guards whole
	whole     []int64    // times of arrival in nanoseconds
}

// newFloodLab starts all programs. rateLimit is the value of dns.rate_limit.
func newFloodLab(ctx context.Context, t testkit.TB, rateLimit string) *floodLab {
	server, internet := connectedHosts(ctx, t)
	dir := testkit.ShortDir(t)
	l := &floodLab{node: testkit.NewNode(t, server, dir, ""), internet: internet}
	l.configure(rateLimit)
	testkit.WriteFiles(t, dir, map[string]string{
		"shop.zone":    "$TTL 300\n@ SOA ns1 hostmaster 1 3600 600 86400 60\n@ NS ns1\nns1 A 192.0.2.53\nwww A 192.0.2.80\n",
		"unbound.conf": floodResolverConfig,
	})
	l.node.Start()
	unbound := testkit.Start(t, internet, exec.Command("unbound", "-c", filepath.Join(dir, "unbound.conf")), testkit.NewLog(t, "unbound"))
	testkit.Eventually(t, testkit.WhileRunning(unbound, func() error {
		conn, err := internet.Dial(ctx, "tcp", resolver)
		if err != nil {
			return err
		}
		return conn.Close()
	}))

	l.forged = newBatchConn(must(internet.ListenPacket("udp4", ":0")))
	l.forged.setOption(unix.SO_TIMESTAMPING, unix.SOF_TIMESTAMPING_RX_SOFTWARE|unix.SOF_TIMESTAMPING_SOFTWARE)
	for i := range floodRate/1000 + 1 {
		l.queries = append(l.queries, forgedQuery(floodedName, netip.AddrFrom4([4]byte{198, 51, 100, byte(1 + 4*i)}), nameServer))
	}
	var receiving sync.WaitGroup
	receiving.Go(l.receive)
	t.Cleanup(func() { _ = l.forged.Close(); receiving.Wait() })
	return l
}

func connectedHosts(ctx context.Context, t testkit.TB) (server, internet *host.Host) {
	server, internet = must(host.New("server")), must(host.New("internet"))
	t.Cleanup(func() { check(errors.Join(server.Close(), internet.Close())) })
	ends := [2]host.End{{Host: server, Device: "eth0"}, {Host: internet, Device: "eth0"}}
	addrs := [2]netip.Addr{netip.MustParseAddrPort(nameServer).Addr(), netip.MustParseAddr("203.0.113.9")}
	check(host.Cable(1, ends[0], ends[1]))
	for i, end := range ends {
		check(end.Host.AddAddress(end.Device, addrs[i]))
		check(end.Neighbour(addrs[1-i], must(ends[1-i].Address())))
		check(end.Host.Route(netip.MustParsePrefix("0.0.0.0/0"), end.Device, addrs[1-i], addrs[i]))
	}
	check(server.AddAddress("eth0", addrs[0].Next()))
	must(internet.Run(ctx, "ip", "route", "add", "local", victims, "dev", "lo"))
	return server, internet
}

func (l *floodLab) configure(rateLimit string) {
	write(l.node.Config, "node: {name: ns1}\ndns:\n  listen: 0.0.0.0\n  zones: [{name: shop.example., file: shop.zone}]\n  rate_limit: "+rateLimit+"\n")
}

// receive counts the answers to the flood until the socket is closed.
func (l *floodLab) receive() {
	for {
		answers, err := l.forged.read()
		if err != nil {
			return
		}
		for _, a := range answers {
			if isTruncated(a) {
				l.truncated.Add(1)
				continue
			}
			at, _, _ := stamp(a.OOB[:a.NN]) // the kernel may not have begun to stamp yet
			l.mu.Lock()
			l.whole = append(l.whole, cmp.Or(at, time.Now().UnixNano()))
			l.mu.Unlock()
		}
	}
}

// wholeAnswers returns the number of whole answers to the flood, and the most within any second.
func (l *floodLab) wholeAnswers() (all, most int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	slices.Sort(l.whole)
	for i, at := range l.whole {
		end, _ := slices.BinarySearch(l.whole, at+int64(time.Second))
		most = max(most, end-i)
	}
	return len(l.whole), most
}

// lookUp sends a single query for the flooded name from outside the flooded network. It returns an
// error unless the address arrives.
func (l *floodLab) lookUp(ctx context.Context, server string, timeout time.Duration) error {
	conn, err := l.internet.Dial(ctx, "udp", server)
	if err != nil {
		return err
	}
	defer conn.Close()
	client := dns.Client{Timeout: timeout}
	a, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(floodedName, dns.TypeA), &dns.Conn{Conn: conn})
	if err == nil && len(a.Answer) != 1 {
		return fmt.Errorf("no address from %s:\n%v", server, a)
	}
	return err
}

// lookUps are the results of a client during the flood.
type lookUps struct {
	failed int       // queries
	gaveUp int       // look-ups, after three failed queries, as in dig
	times  []float64 // milliseconds
}

// lookUpUntil queries a server 100 times per second, as far as its answers allow.
func (l *floodLab) lookUpUntil(ctx context.Context, server string, end time.Time) (r lookUps) {
	for tick := time.Tick(10 * time.Millisecond); time.Now().Before(end) && ctx.Err() == nil; <-tick {
		start := time.Now()
		tries := 0
		for tries < 3 && l.lookUp(ctx, server, 5*time.Second) != nil {
			tries++
		}
		r.failed, r.gaveUp = r.failed+tries, r.gaveUp+tries/3
		r.times = append(r.times, 1000*time.Since(start).Seconds())
	}
	return r
}

func (r lookUps) String() string {
	return fmt.Sprintf("%d of %d look-ups succeeded, %d queries failed; median %.1f ms, slowest %.1f ms",
		len(r.times)-r.gaveUp, len(r.times), r.failed, median(r.times), percentile(r.times, 100))
}

// benchFlood floods a node with the default limit. It fails if the limit is exceeded, or if another
// client suffers.
func benchFlood(ctx context.Context, o options) {
	check(os.Setenv("PHAROS", o.pharos))
	inSession(func(s *session) {
		l := newFloodLab(ctx, s, "{}")
		start, sent := time.Now(), 0
		end := start.Add(time.Duration(o.seconds) * time.Second)
		var resolved, other lookUps
		var clients sync.WaitGroup
		clients.Go(func() { resolved = l.lookUpUntil(ctx, resolver, end) })
		clients.Go(func() { other = l.lookUpUntil(ctx, nameServer, end) })
		for due := start; due.Before(end) && ctx.Err() == nil; due = due.Add(time.Millisecond) {
			time.Sleep(time.Until(due))
			// With even bursts, truncation and drops would alternate in step with the timers of Unbound.
			burst := l.queries[rand.IntN(3):]
			l.forged.send(burst)
			sent += len(burst)
		}
		seconds := time.Since(start).Seconds()
		clients.Wait()
		whole, most := l.wholeAnswers()
		fmt.Printf("%.0f queries/s from %s for %.1f s\n", float64(sent)/seconds, victims, seconds)
		fmt.Printf("  whole answers:           %.0f/s, at most %d in any second\n", float64(whole)/seconds, most)
		fmt.Printf("  truncated answers:       %.0f/s\n", float64(l.truncated.Load())/seconds)
		fmt.Printf("  Unbound in that network: %v\n  another client:          %v\n", resolved, other)
		if most > defaultLimit || resolved.gaveUp > 0 || other.failed > 0 {
			s.Fatalf("want at most %d whole answers in a second, answers from Unbound, and no loss for the other client", defaultLimit)
		}
	})
}
