package admit

import (
	"log/slog"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// stage is the progress of a connection. Connections displace only those of their own stage.
type stage int32

const (
	accepted  stage = iota // is in no queue yet
	silent                 // has sent nothing, and costs a few KiB
	anonymous              // has sent bytes
	authenticated
	closed
)

const (
	maxSilent        = 1024
	maxAuthenticated = 512

	// An address that has authenticated before counts as having this many connections less. That
	// protects it from clients with a new address for each connection.
	knownAllowance = 8
	maxKnown       = 4096
)

// Listener limits the open connections of a net.Listener.
type Listener struct {
	net.Listener
	log *slog.Logger

	mu     sync.Mutex // guards the fields below
	stages [closed]queue
	known  map[string]bool // sources that have authenticated
}

// queue has the connections of a stage, the oldest first.
type queue struct {
	limit    int
	conns    []*Conn
	byClient map[string]int // has the networks of the clients too
}

// Listen returns a listener with at most maxAnonymous connections that have sent bytes and are not
// authenticated. Its Accept returns a *Conn.
func Listen(l net.Listener, maxAnonymous int, log *slog.Logger) *Listener {
	limited := &Listener{Listener: l, log: Log(log), known: map[string]bool{}}
	for s, limit := range [closed]int{silent: maxSilent, anonymous: maxAnonymous, authenticated: maxAuthenticated} {
		limited.stages[s] = queue{limit: limit, byClient: map[string]int{}}
	}
	return limited
}

// Accept returns the next connection.
func (l *Listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &Conn{Conn: conn, listener: l}
	c.source, c.network = sourceOf(conn.RemoteAddr())
	c.advance(silent, c.source)
	return c, nil
}

// sourceOf returns the names under which the connections from an address are counted: an IPv4
// address and its /24, an IPv6 /64 and its /48, or "local" for a Unix socket.
func sourceOf(remote net.Addr) (source, network string) {
	at, is := remote.(*net.TCPAddr)
	if !is {
		return "local", ""
	}
	addr := at.AddrPort().Addr().Unmap()
	prefix := func(bits int) string { return netip.PrefixFrom(addr, bits).Masked().String() }
	if addr.Is6() {
		return prefix(64), prefix(48)
	}
	return addr.String(), prefix(24)
}

// move puts a connection into a later stage. It returns the connection that must be closed to make
// room, nil if there is none.
func (l *Listener) move(c *Conn, to stage, client string) (victim *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if stage(c.stage.Load()) >= to {
		return nil
	}
	l.leave(c, to)
	if to == closed {
		return nil
	}
	if to == authenticated {
		if len(l.known) >= maxKnown {
			clear(l.known)
		}
		l.known[c.source], c.network = true, ""
	}
	q := &l.stages[to]
	c.client, q.conns = client, append(q.conns, c)
	q.byClient[client]++
	q.byClient[c.network]++
	if len(q.conns) > q.limit {
		victim = l.victim(q)
		l.leave(victim, closed)
	}
	return victim
}

// victim returns the oldest connection of the client that has the most, added to those of its
// network. The caller holds mu.
func (l *Listener) victim(q *queue) (oldest *Conn) {
	most := math.MinInt
	for _, c := range q.conns {
		count := q.byClient[c.client] + q.byClient[c.network]
		if count <= most {
			continue
		}
		if l.known[c.client] {
			count -= 2 * knownAllowance // each connection is in both counts
		}
		if count > most {
			oldest, most = c, count
		}
	}
	return oldest
}

// leave removes a connection from its queue, and sets its next stage. The caller holds mu.
func (l *Listener) leave(c *Conn, next stage) {
	from := stage(c.stage.Swap(int32(next)))
	if from == accepted {
		return
	}
	q := &l.stages[from]
	q.conns = slices.DeleteFunc(q.conns, func(other *Conn) bool { return other == c })
	for _, name := range []string{c.client, c.network} {
		q.byClient[name]--
		if q.byClient[name] == 0 {
			delete(q.byClient, name)
		}
	}
}

// Conn is a connection of a Listener, which may close it at any time.
type Conn struct {
	net.Conn
	listener *Listener
	source   string
	stage    atomic.Int32 // changed under listener.mu
	client   string       // the source, or the name that has authenticated; guarded by listener.mu
	network  string       // of the source, empty after the authentication; guarded by listener.mu
}

func (c *Conn) advance(to stage, client string) {
	if stage(c.stage.Load()) >= to {
		return
	}
	if victim := c.listener.move(c, to, client); victim != nil {
		_ = victim.Conn.Close()
		c.listener.log.Warn("too many connections: closed the oldest of the client that has the most",
			"listener", c.LocalAddr().String(), "client", victim.client)
	}
}

// Authenticated records that the client has proven a name. From now on, only other authenticated
// connections can displace the connection.
func (c *Conn) Authenticated(name string) { c.advance(authenticated, name) }

func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.advance(anonymous, c.source)
	}
	return n, err
}

// Close closes the connection and frees its place.
func (c *Conn) Close() error {
	c.advance(closed, "")
	return c.Conn.Close()
}
