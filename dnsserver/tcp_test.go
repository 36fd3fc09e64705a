package dnsserver

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

func dialTCP(t testing.TB, s *Server) net.Conn {
	t.Helper()
	c, err := net.DialTimeout("tcp", s.Addrs()[0].String(), 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	return c
}

func framed(b []byte) []byte { return append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...) }

func readFramed(c net.Conn) ([]byte, error) {
	var l [2]byte
	if _, err := io.ReadFull(c, l[:]); err != nil {
		return nil, err
	}
	b := make([]byte, binary.BigEndian.Uint16(l[:]))
	_, err := io.ReadFull(c, b)
	return b, err
}

func TestTCPPipelining(t *testing.T) {
	s := serve(t, Config{Listen: loopback[:1]}, smallData(t))
	c := dialTCP(t, s)
	const n = 3000
	var all []byte
	for i := range n {
		q := packed(t, "www.shop.example.", dns.TypeA)
		binary.BigEndian.PutUint16(q, uint16(i))
		all = append(all, framed(q)...)
	}
	go func() {
		// In pieces that cut through questions.
		for len(all) > 0 {
			k := min(777, len(all))
			if _, err := c.Write(all[:k]); err != nil {
				return
			}
			all = all[k:]
		}
	}()
	for i := range n {
		b, err := readFramed(c)
		if err != nil {
			t.Fatalf("answer %d: %v", i, err)
		}
		if got := binary.BigEndian.Uint16(b); got != uint16(i) || b[7] != 1 {
			t.Fatalf("answer %d: %x", i, b)
		}
	}
}

func closedByPeer(c net.Conn) bool {
	_, err := c.Read(make([]byte, 1))
	return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
}

func TestTCPIdle(t *testing.T) {
	s := serve(t, Config{Listen: loopback[:1], TCP: TCPConfig{Idle: 50 * time.Millisecond}}, smallData(t))
	c := dialTCP(t, s)
	if !closedByPeer(c) {
		t.Error("an idle connection stayed open")
	}
	// An octet now and then does not keep one.
	c = dialTCP(t, s)
	stop := time.Now().Add(5 * time.Second)
	q := framed(packed(t, strings.Repeat("a.", 100)+"shop.example.", dns.TypeA))
	for _, b := range q {
		if _, err := c.Write([]byte{b}); err != nil {
			return
		}
		if err := c.SetReadDeadline(time.Now().Add(10 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if closedByPeer(c) {
			return
		}
		if time.Now().After(stop) {
			break
		}
	}
	t.Error("a connection that dribbles stayed open")
}

// TestTCPSlowReader: who asks and does not read is cut off.
func TestTCPSlowReader(t *testing.T) {
	s := serve(t, Config{Listen: loopback[:1], TCP: TCPConfig{Idle: 100 * time.Millisecond}}, rulesData(t))
	c := dialTCP(t, s)
	q := framed(packed(t, "big.shop.example.", dns.TypeTXT))
	for range 1 << 20 {
		if _, err := c.Write(q); err != nil {
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal("not cut off")
			}
			return
		}
	}
	t.Error("took everything")
}

func TestTCPGarbage(t *testing.T) {
	s := serve(t, Config{Listen: loopback[:1]}, smallData(t))
	c := dialTCP(t, s)
	if _, err := c.Write([]byte{0, 3, 1, 2, 3}); err != nil {
		t.Fatal(err)
	}
	if !closedByPeer(c) {
		t.Error("stayed open")
	}
	// What was asked before it is answered.
	c = dialTCP(t, s)
	if _, err := c.Write(append(framed(packed(t, "www.shop.example.", dns.TypeA)), 0, 3, 1, 2, 3)); err != nil {
		t.Fatal(err)
	}
	if b, err := readFramed(c); err != nil || b[7] != 1 {
		t.Errorf("%x %v", b, err)
	}
	if !closedByPeer(c) {
		t.Error("stayed open")
	}
	// A whole message that is malformed is answered.
	c = dialTCP(t, s)
	if _, err := c.Write(framed(make([]byte, 12))); err != nil {
		t.Fatal(err)
	}
	if b, err := readFramed(c); err != nil || b[3] != dns.RcodeFormatError {
		t.Errorf("%x %v", b, err)
	}
}

// Clients must leave file descriptors for the health checks, the gossip and the API.
func TestTCPClientsGetHalfOfTheOpenFiles(t *testing.T) {
	const openFiles = 200
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: openFiles, Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	s := serve(t, Config{Listen: loopback[:1], TCP: TCPConfig{MaxPerSource: openFiles, Idle: time.Hour}}, smallData(t))
	// The clients of this test need descriptors too.
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	var clients []net.Conn
	for range openFiles/2 + 1 {
		c, err := net.Dial("tcp", s.Addrs()[0].String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		clients = append(clients, c)
	}
	if err := clients[0].SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if !closedByPeer(clients[0]) {
		t.Error("the longest idle connection is still open")
	}
}

func TestTCPLimits(t *testing.T) {
	s := serve(t, Config{Listen: loopback[:1], TCP: TCPConfig{MaxConns: 3, MaxPerSource: 2}}, smallData(t))
	from := func(ip string) net.Conn {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}, Timeout: 5 * time.Second}
		c, err := d.Dial("tcp", s.Addrs()[0].String())
		if errors.Is(err, syscall.ECONNRESET) {
			return nil
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		return c
	}
	works := func(c net.Conn) bool {
		if c == nil {
			return false // refused before the dialler knew
		}
		if _, err := c.Write(framed(packed(t, "www.shop.example.", dns.TypeA))); err != nil {
			return false
		}
		_, err := readFramed(c)
		return err == nil
	}
	expect := func(what string, found, expected bool) {
		t.Helper()
		if found != expected {
			t.Errorf("%s: found %t, expected %t", what, found, expected)
		}
	}
	first, second := from("127.0.0.2"), from("127.0.0.2")
	expect("first connection of a source works", works(first), true)
	expect("second connection of a source works", works(second), true)
	other := from("127.0.0.3")
	expect("connection of another source works", works(other), true)

	third := from("127.0.0.2")
	expect("third connection of a source works", works(third), true)
	expect("the longest idle one of the source is closed", closedByPeer(first), true)
	expect("the other one of the source works", works(second), true)
	expect("the one of the other source works", works(other), true)

	expect("fourth connection in all works", works(from("127.0.0.4")), true)
	expect("the longest idle one is closed", closedByPeer(third), true)
	expect("one that was used after it works", works(second), true)
	expect("number of connections is at most 3", s.tcp.count() <= 3, true)

	if !works(from("127.0.0.2")) {
		t.Fatal("second connection of a source does not work")
	}
	s.tcp.mu.Lock()
	for c := range s.tcp.conns {
		if c.source == netip.MustParseAddr("127.0.0.2") {
			c.idle.Store(0) // as while it is answered
		}
	}
	s.tcp.mu.Unlock()
	expect("connection of a source without an idle one works", works(from("127.0.0.2")), false)
}

// A client that does not read its answers has no claim to its place.
func TestTCPSlowReaderIsDisplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &tcpServer{conns: map[*tcpConn]struct{}{}, sources: map[netip.Addr]int{}}
		server.limits.Store(&TCPConfig{Idle: time.Minute})
		near, _ := net.Pipe()
		slow, written := &tcpConn{Conn: near}, make(chan error)
		server.conns[slow] = struct{}{}
		go func() { written <- server.write(slow, []byte("answer")) }()
		synctest.Wait()
		next, _ := net.Pipe()
		admitted := server.replace(&tcpConn{Conn: next}, netip.Addr{})
		if err := <-written; !admitted || !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("the new connection is admitted: %t; the write to the slow reader: %v", admitted, err)
		}
	})
}
