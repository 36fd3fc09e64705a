package link

import (
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// TestReflectorRules sends packets that a reflector must not answer, and then one that it must. The
// only reply belongs to the last one, and is not larger.
func TestReflectorRules(t *testing.T) {
	self, node, stranger := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.0.3")
	port := testkit.FreePort(t)
	m := New(Config{Address: self, Port: port}, slog.New(slog.DiscardHandler), nil)
	m.Set(Plan{Nodes: []netip.Addr{node}})
	run(t, m)
	listen := func(a netip.Addr, port uint16) *net.UDPConn {
		c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, port)))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	send := func(from *net.UDPConn, b []byte) {
		if _, err := from.WriteToUDPAddrPort(b, netip.AddrPortFrom(self, port)); err != nil {
			t.Fatal(err)
		}
	}
	request := appendRequest(nil, 1, 1, 1)
	good, unknown, reflector := listen(node, 0), listen(stranger, 0), listen(node, port)
	b := make([]byte, 2000)
	testkit.Eventually(t, func() error { // until the socket is open
		send(unknown, request)
		send(reflector, request)
		send(good, request[:baseSize-1])
		send(good, make([]byte, maxPacket+1))
		send(good, appendRequest(nil, 2, 1, 1))
		_ = good.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		n, err := good.Read(b)
		if r, ok := parseReply(b[:n]); err == nil && (!ok || r.request != 2 || n != len(request)) {
			t.Fatalf("found a reply of %d octets to request %d", n, r.request)
		}
		return err
	})
	for _, c := range []*net.UDPConn{good, unknown, reflector} { // all replies have arrived: loopback keeps their order
		_ = c.SetReadDeadline(time.Now().Add(time.Millisecond))
		if n, err := c.Read(b); err == nil {
			t.Errorf("%s received a reply of %d octets", c.LocalAddr(), n)
		}
	}
}

// Forged requests from the address of a node neither keep out a new session nor displace an old one.
func TestForgedSessionsKeepNoNodeOut(t *testing.T) {
	r, now := reflector{sessions: map[reflectorKey]*reflectorSession{}}, time.Now()
	request := func(id int) uint32 {
		s := r.session(reflectorKey{netip.MustParseAddr("192.0.2.1"), uint16(id)}, now)
		s.count++
		return s.count
	}
	request(0)
	request(0)
	for id := range 3 * maxSessions {
		request(2 + id)
	}
	request(1)
	if old, fresh := request(0), request(1); old != 3 || fresh != 2 || len(r.sessions) != maxSessions {
		t.Errorf("found %d and %d requests in %d sessions, want 3 and 2 in %d", old, fresh, len(r.sessions), maxSessions)
	}
}
