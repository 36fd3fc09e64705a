package link

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// echo is a packet that a socket sent to itself.
type echo struct {
	packet
	left           int64 // its transmit time
	before, queued int64 // times before it was sent, and after it had arrived but before it was read
}

func openLoopback(t *testing.T, address string) *socket {
	t.Helper()
	s, err := openSocket(netip.AddrPortFrom(netip.MustParseAddr(address), 0))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	return s
}

func control(t *testing.T, s *socket, f func(fd int) error) {
	t.Helper()
	var failure error
	if err := s.raw.Control(func(fd uintptr) { failure = f(int(fd)) }); err != nil || failure != nil {
		t.Fatal(err, failure)
	}
}

// sendToSelf sends a packet, and reads it and its transmit time.
func sendToSelf(t *testing.T, s *socket) echo {
	t.Helper()
	e := echo{before: time.Now().UnixNano()}
	number, err := s.send([]byte{1}, s.conn.LocalAddr().(*net.UDPAddr).AddrPort())
	if err != nil {
		t.Fatal(err)
	}
	control(t, s, func(fd int) error {
		testkit.Until(t, "a queued packet", func() bool { size, _ := unix.IoctlGetInt(fd, unix.SIOCINQ); return size > 0 })
		e.queued = time.Now().UnixNano()
		buffer, messages := make([]byte, maxPacket+1), make([]byte, 512)
		s.readSent(fd, buffer, messages, func(n uint32, at int64) {
			if n == number {
				e.left = at
			}
		})
		s.readPacket(fd, buffer, messages, func(p packet) { e.packet = p })
		return nil
	})
	if e.data == nil {
		t.Fatalf("packet %d was dropped", number)
	}
	return e
}

// Only the kernel can know a time of receipt before the packet is read.
func TestKernelTimestamps(t *testing.T) {
	tier.System(t)
	for _, address := range []string{"127.0.0.1", "::1"} {
		t.Run(address, func(t *testing.T) {
			s := openLoopback(t, address)
			testkit.Until(t, "that the kernel starts its timestamps", func() bool { return !sendToSelf(t, s).userspace })
			for range 3 {
				e := sendToSelf(t, s)
				if e.userspace || e.left < e.before || e.at < e.left || e.at > e.queued || e.ttl == 0 {
					t.Errorf("found %+v", e)
				}
			}
		})
	}
}

// A packet without a timestamp is no loss. Its result is marked, at whichever end it arrives.
func TestPacketWithoutTimestamp(t *testing.T) {
	s := openLoopback(t, "127.0.0.1")
	control(t, s, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPING, 0) })
	if e := sendToSelf(t, s); !e.userspace || e.at < e.queued {
		t.Errorf("found %+v", e)
	}

	r := reflector{sessions: map[reflectorKey]*reflectorSession{}}
	sender := openLoopback(t, "127.0.0.1").conn.LocalAddr().(*net.UDPAddr).AddrPort()
	r.answer(s, packet{data: appendRequest(nil, 0, 1, 1), from: sender, at: 1, userspace: true}, time.Now())
	r.left(s.next-1, 2)
	if got := r.sessions[reflectorKey{sender.Addr(), 1}]; got.count != 1 || got.sent != 0 {
		t.Errorf("found %+v, want a reply without a follow-up", got)
	}

	w := newWorld(t, Budget{}, reflector1)
	w.userspace = true
	if got := w.run(time.Second); got.State != OK || !got.Userspace {
		t.Errorf("found %+v", got)
	}
}
