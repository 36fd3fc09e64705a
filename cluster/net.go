package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/scloudstack/pharos/safeguard/admit"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

// network is memberlist's transport over UDP and TCP on one address. Unlike memberlist's default
// transport, it reuses a single read buffer, dials from its bound address, and drops blocked and
// filtered messages. It authenticates and limits the open streams, and closes them in Shutdown.
type network struct {
	own      netip.AddrPort // in the configuration: other nodes dial it, also if the sockets have another address
	addr     netip.AddrPort
	udp      *net.UDPConn
	tcp      *admit.Listener
	packets  chan *memberlist.Packet
	incoming chan net.Conn
	blocked  *atomic.Pointer[blockList]
	filter   filter
	log      *slog.Logger
	stats    *counters

	ctx   context.Context // ends with the network
	close context.CancelFunc
	once  sync.Once
	wg    sync.WaitGroup

	mu      sync.Mutex // guards streams
	streams map[net.Conn]struct{}
}

const (
	maxHandshakes = 512
	maxUDP        = 65535
	udpBuffer     = 4 << 20
	errorPause    = 100 * time.Millisecond // prevents a busy loop; the socket's buffer stores packets meanwhile
)

func listen(addr, own netip.AddrPort, blocked *atomic.Pointer[blockList], allowed filter, stats *counters, log *slog.Logger) (*network, error) {
	udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(addr))
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	bound := udp.LocalAddr().(*net.UDPAddr).AddrPort()
	tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(bound))
	if err != nil {
		udp.Close()
		return nil, fmt.Errorf("gossip: %w", err)
	}
	if err := udp.SetReadBuffer(udpBuffer); err != nil {
		log.Warn("gossip receive buffer not enlarged", "err", err)
	}
	// The kernel keeps datagrams for a dead host on the same link while it asks for its address, up to the default
	// size of this buffer (unres_qlen_bytes in arp(7)). They would hold up those for all other nodes.
	if err := udp.SetWriteBuffer(udpBuffer); err != nil {
		log.Warn("gossip send buffer not enlarged", "err", err)
	}
	n := &network{
		addr: unmapped(bound), own: own, udp: udp, tcp: admit.Listen(tcp, maxHandshakes, log),
		blocked: blocked, filter: allowed, log: admit.Log(log), stats: stats,
		packets: make(chan *memberlist.Packet, 256), incoming: make(chan net.Conn),
		streams: map[net.Conn]struct{}{},
	}
	n.ctx, n.close = context.WithCancel(context.Background())
	n.wg.Add(2)
	go n.readPackets()
	go n.accept()
	return n, nil
}

func (n *network) readPackets() {
	defer n.wg.Done()
	buf := make([]byte, maxUDP)
	for {
		size, from, err := n.udp.ReadFromUDPAddrPort(buf)
		at := time.Now()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // an ICMP error for an earlier packet, or a lasting error of the socket
			n.log.Warn("gossip packet not read", "err", err)
			if !supervise.Sleep(n.ctx, errorPause) {
				return
			}
			continue
		case n.blocked.Load().hasAddr(from) || !n.filter.allowsDatagram(from, buf[:size]):
			continue
		}
		n.stats.received.Add(uint64(size))
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:size]...), From: net.UDPAddrFromAddrPort(from), Timestamp: at}
		select {
		case n.packets <- p:
		case <-n.ctx.Done():
			return
		}
	}
}

func (n *network) accept() {
	defer n.wg.Done()
	for {
		conn, err := n.tcp.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of file descriptors until other connections close
			n.log.Warn("gossip stream not accepted", "err", err)
			if !supervise.Sleep(n.ctx, errorPause) {
				return
			}
			continue
		}
		from := conn.RemoteAddr().(*net.TCPAddr).AddrPort()
		if n.blocked.Load().hasAddr(from) || !n.filter.allowsSender(from) {
			conn.Close()
			continue
		}
		n.wg.Go(func() { n.authenticate(conn.(*admit.Conn), from) })
	}
}

// authenticate dispatches an accepted stream if its client has a gossip key.
func (n *network) authenticate(conn *admit.Conn, from netip.AddrPort) {
	s, err := n.open(conn, from, n.own, time.Now().Add(tcpTimeout), serverHandshake)
	if err != nil {
		if errors.Is(err, errHandshake) || errors.Is(err, errWrongNode) || errors.Is(err, ErrWrongKey) {
			n.filter.dropped(hostOf(from), err)
		}
		return
	}
	conn.Authenticated("node at " + hostOf(from).String())
	if err := n.dispatch(s, hostOf(from)); err != nil {
		n.log.Info("gossip stream has ended early", "from", hostOf(from), "err", err)
	}
}

// dispatch answers an echo, and passes any other stream to memberlist, which then closes it.
func (n *network) dispatch(s *stream, from netip.Addr) error {
	_ = s.SetDeadline(time.Now().Add(echoTimeout)) // if the stream is closed, Peek fails too
	first, err := s.buffered.Peek(1)
	if err != nil {
		s.Close()
		return err
	}
	if first[0] == echoFrame {
		defer s.Close()
		return answerEcho(s.buffered, s.Conn, func(port uint16) pathState { return n.filter.pathTo(netip.AddrPortFrom(from, port)) })
	}
	select {
	case n.incoming <- s:
	case <-n.ctx.Done():
		s.Close()
	}
	return nil
}

// open returns the stream of a connection after its handshake. After an error it closes the connection.
func (n *network) open(conn net.Conn, peer, server netip.AddrPort, deadline time.Time, handshake func(io.ReadWriter, [][]byte, netip.AddrPort) error) (*stream, error) {
	s, ok := n.track(conn, peer)
	err := net.ErrClosed
	if ok {
		err = conn.SetDeadline(deadline)
	}
	if err == nil {
		err = handshake(conn, n.filter.keys(), server)
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// stream is a connection that the network tracks until it is closed.
type stream struct {
	net.Conn
	n        *network
	buffered *bufio.Reader // of Conn, after the handshake
	frames   frameReader
	once     sync.Once
}

// track registers a connection for Shutdown. ok is false after Shutdown.
func (n *network) track(conn net.Conn, peer netip.AddrPort) (s *stream, ok bool) {
	s = &stream{Conn: conn, n: n, buffered: bufio.NewReader(conn)}
	s.frames = frameReader{stream: s.buffered, reject: func() { n.filter.dropped(hostOf(peer), errEncryption) }}
	n.mu.Lock()
	defer n.mu.Unlock()
	select {
	case <-n.ctx.Done():
		return s, false
	default:
	}
	n.streams[conn] = struct{}{}
	n.wg.Add(1)
	return s, true
}

func (s *stream) Close() error {
	s.once.Do(func() {
		s.n.mu.Lock()
		if _, tracked := s.n.streams[s.Conn]; tracked {
			delete(s.n.streams, s.Conn)
			s.n.wg.Done()
		}
		s.n.mu.Unlock()
	})
	return s.Conn.Close()
}

func (s *stream) Read(b []byte) (int, error) {
	n, err := s.frames.Read(b)
	s.n.stats.received.Add(uint64(n))
	return n, err
}

func (s *stream) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b)
	s.n.stats.sent.Add(uint64(n))
	return n, err
}

// FinalAdvertiseAddr returns the address that memberlist announces to other nodes.
func (n *network) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return n.own.Addr().AsSlice(), int(n.own.Port()), nil
}

// WriteTo sends a datagram.
func (n *network) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	if n.blocked.Load().hasAddr(to) {
		return time.Now(), nil
	}
	_, err = n.udp.WriteToUDPAddrPort(b, to)
	n.stats.sent.Add(uint64(len(b)))
	return time.Now(), err
}

// PacketCh returns the received datagrams.
func (n *network) PacketCh() <-chan *memberlist.Packet { return n.packets }

// DialTimeout opens a stream.
func (n *network) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	if n.blocked.Load().hasAddr(to) {
		return nil, errBlocked
	}
	d := net.Dialer{Deadline: time.Now().Add(timeout)}
	if !n.addr.Addr().IsUnspecified() {
		d.LocalAddr = &net.TCPAddr{IP: n.addr.Addr().AsSlice()}
	}
	conn, err := d.DialContext(n.ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	s, err := n.open(conn, to, to, d.Deadline, clientHandshake)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// StreamCh returns the accepted streams.
func (n *network) StreamCh() <-chan net.Conn { return n.incoming }

// Shutdown closes all sockets and waits for their readers.
func (n *network) Shutdown() error {
	n.once.Do(func() {
		n.close()
		n.udp.Close()
		n.tcp.Close()
		n.mu.Lock()
		for conn := range n.streams {
			conn.Close()
		}
		n.mu.Unlock()
	})
	n.wg.Wait()
	return nil
}
