package bgp

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"regexp"
	"sync"
	"syscall"
	"time"

	"github.com/osrg/gobgp/v4/pkg/packet/bfd"
	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/safeguard/bounded"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	bfdPort         = 3784  // RFC 5881
	bfdMultihopPort = 4784  // RFC 5883
	bfdSourcePorts  = 49152 // and all above
	bfdTTL          = 255
	bfdClass        = 0xc0 // CS6, as routers use it: a full line must not end the session

	// bfdListenFirst is the time in which a router sends a packet of a session that is up, with usual intervals.
	bfdListenFirst = 1100 * time.Millisecond
)

// detector runs the BFD session with a router, whatever the state of the BGP session.
type detector struct {
	source, router netip.Addr
	multihop       bool
	sessions       *sessions // of BGP; woken after a failure
	stop           func()    // returns after the goroutine has ended

	mu       sync.Mutex
	interval time.Duration
	session  bfdSession
	gate     bfdGate
	err      error // why the port can't be used
}

func startDetector(source netip.Addr, p Peer, sessions *sessions) *detector {
	d := &detector{source: source, router: p.Address, multihop: p.Multihop, sessions: sessions, interval: p.BFD, session: newBFDSession(p.BFD)}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	d.stop = func() { cancel(); running.Wait() }
	running.Go(func() {
		for pause := time.Second; ctx.Err() == nil; pause = min(2*pause, 30*time.Second) {
			err := d.run(ctx)
			d.mu.Lock()
			d.err = err
			d.mu.Unlock()
			supervise.Sleep(ctx, pause)
		}
	})
	return d
}

func (d *detector) setInterval(interval time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.interval = interval
}

// state returns a copy of the session, and the reason if the port can't be used.
func (d *detector) state() (bfdSession, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session, d.err
}

// run keeps the session until ctx ends or the port can't be used.
func (d *detector) run(ctx context.Context) error {
	c, err := openBFD(ctx, d.source, d.router, d.multihop)
	if err != nil {
		return err
	}
	defer c.close()
	defer context.AfterFunc(ctx, func() { _ = c.in.Close() })()
	return d.keep(c)
}

// keep runs the session until the receiving socket is closed.
func (d *detector) keep(c *bfdSockets) (err error) {
	// A router has one session for each address. If that is up with another program on this host,
	// the first packet from here would end it.
	var p *bfdPacket
	if c.shared() {
		if p, err = c.read(time.Now().Add(bfdListenFirst)); err != nil {
			return err // without AdminDown, for the same reason
		}
	}
	if p != nil && p.State == bfd.StateUp {
		return fmt.Errorf("another program on this host has a BFD session with the router from %s: set another source for this peer", d.source)
	}
	for err == nil {
		p, err = c.read(d.step(c, p, time.Now()))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.session.change(bfd.StateAdminDown, bfd.DiagnosticAdministrativelyDown, time.Now())
	c.send(d.session.packet(false))
	d.session = newBFDSession(d.interval)
	return err
}

// step takes a packet, which may be nil, and sends those that are due. It returns the time of the next step.
func (d *detector) step(c *bfdSockets, p *bfdPacket, now time.Time) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = nil
	waits := p != nil && p.offersEcho && d.session.state == bfd.StateDown && !d.gate.open(d.sessions.get(d.router), now)
	if p != nil && !waits && d.session.receive(p.BFDHeader, now) && p.Poll {
		c.send(d.session.packet(true))
	}
	d.session.setInterval(d.interval)
	send, next := d.session.tick(now)
	if send {
		c.send(d.session.packet(false))
	}
	if d.session.failed.Equal(now) {
		d.sessions.wake()
	}
	return next
}

// bfdSockets are the sockets of one session.
type bfdSockets struct {
	in, out *net.UDPConn
	to      netip.AddrPort
}

// openBFD opens the sockets of a session. The receiving socket is bound to the source and connected
// to the router, with any port. A routing daemon on this host therefore keeps all other packets.
func openBFD(ctx context.Context, source, router netip.Addr, multihop bool) (*bfdSockets, error) {
	c := &bfdSockets{to: netip.AddrPortFrom(router, bfdPort)}
	if multihop {
		c.to = netip.AddrPortFrom(router, bfdMultihopPort)
	}
	level, receiveTTL, sendTTL, class := unix.IPPROTO_IP, unix.IP_RECVTTL, unix.IP_TTL, unix.IP_TOS
	if router.Is6() {
		level, receiveTTL, sendTTL, class = unix.IPPROTO_IPV6, unix.IPV6_RECVHOPLIMIT, unix.IPV6_UNICAST_HOPS, unix.IPV6_TCLASS
	}
	dialer := net.Dialer{Control: socketOptions([3]int{unix.SOL_SOCKET, unix.SO_REUSEADDR, 1}, [3]int{level, receiveTTL, 1})}
	var err error
	c.in, err = dialer.DialUDP(ctx, "udp", netip.AddrPortFrom(source, c.to.Port()), netip.AddrPortFrom(router, 0))
	if errors.Is(err, unix.EADDRINUSE) {
		return nil, fmt.Errorf("another program on this host does not share UDP port %d: turn its BFD off, or set bfd: off", c.to.Port())
	} else if err != nil {
		return nil, err
	}
	listener := net.ListenConfig{Control: socketOptions([3]int{level, sendTTL, bfdTTL}, [3]int{level, class, bfdClass})}
	from := netip.AddrPortFrom(source, uint16(bfdSourcePorts+rand.IntN(1<<16-bfdSourcePorts)))
	out, err := listener.ListenPacket(ctx, "udp", from.String()) // if the port is in use, the next attempt has another
	if err != nil {
		_ = c.in.Close()
		return nil, err
	}
	c.out = out.(*net.UDPConn)
	return c, nil
}

// socketOptions returns a function that sets options, each given as level, name and value.
func socketOptions(options ...[3]int) func(_, _ string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var failed error
		err := c.Control(func(fd uintptr) {
			for _, o := range options {
				failed = errors.Join(failed, unix.SetsockoptInt(int(fd), o[0], o[1], o[2]))
			}
		})
		return errors.Join(err, failed)
	}
}

// shared reports whether another program may listen on the port. Unlike its socket, those of this
// package are connected.
func (c *bfdSockets) shared() bool {
	file := "/proc/self/net/udp"
	if c.to.Addr().Is6() {
		file += "6"
	}
	sockets, err := bounded.ReadFile(file, 16<<20)
	return err != nil || regexp.MustCompile(fmt.Sprintf(":%04X 0+:0000 ", c.to.Port())).Match(sockets)
}

type bfdPacket struct {
	bfd.BFDHeader
	offersEcho bool // as FRR does: see bfdGate
}

// read returns the next packet; nil at the deadline.
func (c *bfdSockets) read(deadline time.Time) (*bfdPacket, error) {
	_ = c.in.SetReadDeadline(deadline) // it fails only if the read does
	var data, control [64]byte
	for {
		n, controlLen, _, _, err := c.in.ReadMsgUDPAddrPort(data[:], control[:])
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, nil
		} else if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil {
			continue // from ICMP, which anyone can send
		}
		if p := decodeBFD(data[:n]); p != nil && (c.to.Port() == bfdMultihopPort || fromNeighbor(control[:controlLen])) {
			return p, nil
		}
	}
}

// decodeBFD returns nil for a malformed packet. Padding may follow the packet (RFC 5880, section 6.8.6; RFC 9764).
func decodeBFD(data []byte) *bfdPacket {
	var p bfdPacket
	if len(data) < 4 || int(data[3]) > len(data) || p.UnmarshalBinary(data[:data[3]]) != nil {
		return nil
	}
	p.offersEcho = binary.BigEndian.Uint32(data[20:]) != 0
	return &p
}

// fromNeighbor reports whether a packet has passed no router, by its TTL (RFC 5881, section 5).
func fromNeighbor(control []byte) bool {
	messages, _ := unix.ParseSocketControlMessage(control)
	return len(messages) == 1 && len(messages[0].Data) == 4 && binary.NativeEndian.Uint32(messages[0].Data) == bfdTTL
}

// send ignores errors: the router notices missing packets.
func (c *bfdSockets) send(p bfd.BFDHeader) {
	if data, err := p.MarshalBinary(); err == nil {
		_ = c.out.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
		_, _ = c.out.WriteToUDPAddrPort(data, c.to)
	}
}

func (c *bfdSockets) close() { _, _ = c.in.Close(), c.out.Close() }
