package api

import (
	"net"
	"net/netip"
	"sync"
)

// Limits of the connections to a TLS listener. Clients open them before they authenticate, and
// each needs a file descriptor, as health checks and DNS over TCP do.
const (
	maxConns       = 256 // the kernel queues further connections
	maxConnsSource = 64  // for each source address; further connections are closed
)

// limitedListener enforces these limits.
type limitedListener struct {
	net.Listener
	slots  chan struct{}
	closed chan struct{}
	once   sync.Once // closes closed

	mu       sync.Mutex
	bySource map[netip.Addr]int
}

func limitConns(l net.Listener) *limitedListener {
	return &limitedListener{Listener: l, slots: make(chan struct{}, maxConns), closed: make(chan struct{}), bySource: map[netip.Addr]int{}}
}

func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		select {
		case l.slots <- struct{}{}:
		case <-l.closed:
			return nil, net.ErrClosed
		}
		c, err := l.Listener.Accept()
		if err != nil {
			<-l.slots
			return nil, err
		}
		source := sourceOf(c.RemoteAddr().String())
		if !l.acquire(source) {
			_ = c.Close()
			<-l.slots
			continue
		}
		return &limitedConn{Conn: c, release: sync.OnceFunc(func() { l.release(source) })}, nil
	}
}

func (l *limitedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

func (l *limitedListener) acquire(source netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bySource[source] >= maxConnsSource {
		return false
	}
	l.bySource[source]++
	return true
}

func (l *limitedListener) release(source netip.Addr) {
	l.mu.Lock()
	if l.bySource[source]--; l.bySource[source] == 0 {
		delete(l.bySource, source)
	}
	l.mu.Unlock()
	<-l.slots
}

// sourceOf returns the address by which the connections and failed sign-ins of a client are
// counted: an IPv4 address or an IPv6 /64. It is the zero address for the Unix socket.
func sourceOf(remote string) netip.Addr {
	at, _ := netip.ParseAddrPort(remote)
	source := at.Addr().Unmap().WithZone("")
	if source.Is6() {
		p, _ := source.Prefix(64)
		source = p.Addr()
	}
	return source
}

// limitedConn releases its slot when it is closed.
type limitedConn struct {
	net.Conn
	release func()
}

func (c *limitedConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}
