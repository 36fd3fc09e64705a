package bgp

import (
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestRequests sends up to 600 requests per second while an operator drains an endpoint, and while a node
// that announces a shared VIP restarts.
func TestRequests(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	routers := []*cores.Router{n.bird(), n.frr()}
	a, _ := startNodes(t, n, nodeConfig)
	routed := func(vip string, hops ...string) {
		t.Helper()
		for _, core := range routers {
			n.routed(core, vip, hops...)
		}
	}
	const hopA, hopB, vipA, vipB = "10.1.0.5", "10.2.0.5", "203.0.113.40", "203.0.113.41"
	routed(vip, hopA, hopB)
	routed(vipA, hopA)
	routed(vipB, hopB)
	client := n.client()

	portal := startClients(t, client, "portal.shop.example.")
	a.pharos("drain", "endpoint/portal/city-a", "--reason", "maintenance")
	routed(vipA)
	sent, rate, failures := portal.stop()
	t.Logf("endpoint drained: %d requests, %.0f per second, %d failed", sent, rate, len(failures))
	if len(failures) > 0 {
		t.Errorf("clients that respect the TTL received errors: %v", failures[0])
	}

	pay := startClients(t, client, "pay.shop.example.")
	a.node.Stop(stopTime)
	routed(vip, hopB)
	a.node.Start()
	routed(vip, hopA, hopB)
	sent, rate, failures = pay.stop()
	t.Logf("node restarted: %d requests, %.0f per second, %d failed: %v", sent, rate, len(failures), errors.Join(failures...))
}

const (
	clientCount     = 30
	requestInterval = 50 * time.Millisecond // of each client
	requestTime     = 10 * time.Millisecond // between the connection and its request
	queryTimeout    = 10 * time.Second
	preferenceTime  = 100 * time.Millisecond // for the preferred name server, after the other has answered
)

var nameServers = []string{"10.1.0.5", "10.2.0.5"}

// clients send requests to the address of a name. Each name server is preferred by half of them, so that
// a wrong answer of either fails requests.
type clients struct {
	all      sync.WaitGroup
	began    time.Time
	end      chan struct{}
	sent     atomic.Int64
	mu       sync.Mutex
	failures []error
}

func startClients(t *testing.T, h *host.Host, name string) *clients {
	c := &clients{began: time.Now(), end: make(chan struct{})}
	for i := range clientCount {
		preferred := nameServers[i%len(nameServers)]
		c.all.Go(func() {
			if err := h.Do(func() error { c.run(name, preferred); return nil }); err != nil {
				t.Error(err)
			}
		})
	}
	return c
}

// stop ends the clients. It returns the number of requests, their rate per second, and the errors.
func (c *clients) stop() (sent int, rate float64, failures []error) {
	close(c.end)
	c.all.Wait()
	sent = int(c.sent.Load())
	return sent, float64(sent) / time.Since(c.began).Seconds(), c.failures
}

// run sends requests until stop. It keeps an answer of the DNS server for its TTL.
func (c *clients) run(name, preferredServer string) {
	tick := time.NewTicker(requestInterval)
	defer tick.Stop()
	var address string
	var expires time.Time
	for {
		select {
		case <-c.end:
			return
		case <-tick.C:
		}
		var err error
		if time.Now().After(expires) {
			address, expires, err = resolveAtAny(name, preferredServer)
		}
		if err == nil {
			err = request(address)
		}
		c.sent.Add(1)
		if err != nil {
			c.mu.Lock()
			c.failures = append(c.failures, err)
			c.mu.Unlock()
		}
	}
}

func resolve(name, server string) (string, time.Time, error) {
	q := new(dns.Msg).SetQuestion(name, dns.TypeA)
	r, _, err := (&dns.Client{Timeout: queryTimeout}).Exchange(q, server+":53")
	if err != nil {
		return "", time.Time{}, err
	}
	return addressIn(r, name)
}

// resolveAtAny sends one query to all name servers. It fails only if none of them answers
// at that moment. Queries in turn could meet each server during its restart: Linux limits the rate of
// "port unreachable", so a client may wait out its timeout at the first one.
func resolveAtAny(name, preferredServer string) (string, time.Time, error) {
	query, err := new(dns.Msg).SetQuestion(name, dns.TypeA).Pack()
	if err != nil {
		return "", time.Time{}, err
	}
	conn, err := net.ListenUDP("udp4", nil)
	if err != nil {
		return "", time.Time{}, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(queryTimeout)); err != nil {
		return "", time.Time{}, err
	}
	for _, server := range nameServers {
		if _, err := conn.WriteToUDP(query, &net.UDPAddr{IP: net.ParseIP(server), Port: 53}); err != nil {
			return "", time.Time{}, err
		}
	}
	r, err := readPreferred(conn, preferredServer)
	if err != nil {
		return "", time.Time{}, fmt.Errorf("ask %s: %w", nameServers, err)
	}
	return addressIn(r, name)
}

// readPreferred returns the answer of a server, or that of another one if the server stays silent.
func readPreferred(conn *net.UDPConn, server string) (*dns.Msg, error) {
	var answer *dns.Msg
	for {
		packet := make([]byte, dns.MinMsgSize)
		n, from, err := conn.ReadFromUDP(packet)
		if err != nil && answer != nil {
			return answer, nil
		}
		if err != nil {
			return nil, err
		}
		answer = new(dns.Msg)
		if err := answer.Unpack(packet[:n]); err != nil || from.IP.String() == server {
			return answer, err
		}
		if err := conn.SetDeadline(time.Now().Add(preferenceTime)); err != nil {
			return nil, err
		}
	}
}

// addressIn returns the only address of an answer, and the end of its TTL.
func addressIn(r *dns.Msg, name string) (string, time.Time, error) {
	if len(r.Answer) != 1 {
		return "", time.Time{}, fmt.Errorf("expected one address of %s: %v", name, r)
	}
	a := r.Answer[0].(*dns.A)
	return a.A.String(), time.Now().Add(time.Duration(a.Hdr.Ttl) * time.Second), nil
}

func request(address string) error {
	conn, err := (&net.Dialer{Timeout: 10 * time.Second, FallbackDelay: -1}).Dial("tcp", address+":8080")
	if err != nil {
		return err
	}
	defer conn.Close()
	<-time.After(requestTime)
	if _, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return err
	}
	text, err := io.ReadAll(conn)
	if err == nil && !strings.HasPrefix(string(text), "HTTP/1.0 200") && !strings.HasPrefix(string(text), "HTTP/1.1 200") {
		err = fmt.Errorf("%s answered %q", address, text)
	}
	return err
}
