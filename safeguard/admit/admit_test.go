package admit

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// client is a connection from an address that always has bytes to read.
type client struct {
	net.Conn
	from   netip.Addr
	closed bool
}

func (c *client) RemoteAddr() net.Addr       { return net.TCPAddrFromAddrPort(netip.AddrPortFrom(c.from, 1)) }
func (c *client) LocalAddr() net.Addr        { return &net.TCPAddr{} }
func (c *client) Read(b []byte) (int, error) { return len(b), nil }
func (c *client) Close() error               { c.closed = true; return nil }

// port is a listener whose clients are added by the test.
type port struct {
	net.Listener
	limited *Listener
	clients []*client
}

const maxAnonymous = 16

func newPort() *port {
	p := &port{}
	p.limited = Listen(p, maxAnonymous, slog.New(slog.DiscardHandler))
	return p
}

func (p *port) Accept() (net.Conn, error) { return p.clients[len(p.clients)-1], nil }

// connect returns a new connection that has reached a stage.
func (p *port) connect(from string, s stage, name string) *Conn {
	p.clients = append(p.clients, &client{from: netip.MustParseAddr(from)})
	conn, _ := p.limited.Accept()
	if s >= anonymous {
		_, _ = conn.Read(make([]byte, 1))
	}
	if s == authenticated {
		conn.(*Conn).Authenticated(name)
	}
	return conn.(*Conn)
}

func (p *port) open() int {
	return len(slices.DeleteFunc(slices.Clone(p.clients), func(c *client) bool { return c.closed }))
}

func TestFloodsDisplaceOnlyThemselves(t *testing.T) {
	const operator = "192.0.2.1"
	same := func(int) string { return operator }
	other := func(int) string { return "192.0.2.66" }
	for _, tt := range []struct {
		name         string
		own, flood   stage
		from         func(int) string
		known        bool // the operator has authenticated before
		limit, count int
	}{
		{"idle, from another address", silent, silent, other, false, maxSilent, 1100},
		{"idle, from the same address", anonymous, silent, same, false, maxSilent + 1, 1100},
		{"sending, from another address", anonymous, anonymous, other, false, maxAnonymous, 100},
		{"sending, from the same address", authenticated, anonymous, same, false, maxAnonymous + 1, 100},
		{"from one IPv6 network", anonymous, anonymous, func(i int) string { return fmt.Sprintf("2001:db8::%x", i) }, false, maxAnonymous, 100},
		{"from one IPv6 /48", anonymous, anonymous, func(i int) string { return fmt.Sprintf("2001:db8:0:%x::1", i) }, false, maxAnonymous, 100},
		{"from one IPv4 /24", anonymous, anonymous, func(i int) string { return fmt.Sprintf("198.51.100.%d", i) }, false, maxAnonymous, 100},
		{"each from a new network", anonymous, anonymous, func(i int) string { return fmt.Sprintf("2001:db8:%x::1", i) }, true, maxAnonymous, 100},
		{"with another token", authenticated, authenticated, same, false, maxAuthenticated, 600},
	} {
		p := newPort()
		if tt.known {
			_ = p.connect(operator, authenticated, "ann").Close()
		}
		own := p.connect(operator, tt.own, "ann")
		for i := range tt.count {
			p.connect(tt.from(i), tt.flood, "mallory")
		}
		if closed := own.Conn.(*client).closed; closed || p.open() != tt.limit {
			t.Errorf("%s: the operator's connection is closed: %t; %d are open, want %d", tt.name, closed, p.open(), tt.limit)
		}
		if p.connect(operator, authenticated, "ann").Conn.(*client).closed {
			t.Errorf("%s: a new connection of the operator is closed", tt.name)
		}
	}
}

func TestClosedConnectionsAreForgotten(t *testing.T) {
	p := newPort()
	for s := silent; s < closed; s++ {
		c := p.connect("192.0.2.1", s, "ann")
		_, _ = c.Close(), c.Close()
		c.Authenticated("late")
	}
	for s, q := range p.limited.stages {
		if len(q.conns)+len(q.byClient) > 0 {
			t.Errorf("stage %d has %+v", s, q)
		}
	}
}

func TestLogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := Log(slog.New(slog.NewTextHandler(&out, nil)))
		for i := range 1000 {
			log.With("number", i).Warn("flood")
		}
		time.Sleep(time.Minute)
		log.Warn("later")
		if got := out.String(); strings.Count(got, "flood") != linesPerMinute || !strings.Contains(got, "later omitted_lines=990") {
			t.Errorf("found the log\n%s", got)
		}
	})
}
