package bgp

import (
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/osrg/gobgp/v4/pkg/packet/bfd"
	"golang.org/x/sys/unix"
)

// routerSocket opens the sockets of a session and that of its router, which receives the TTL and the class of packets.
// The router's socket also makes the port look shared.
func routerSocket(t *testing.T) (*bfdSockets, *net.UDPConn) {
	source := netip.MustParseAddr("127.37.84.3")
	listener := net.ListenConfig{Control: socketOptions([3]int{unix.IPPROTO_IP, unix.IP_RECVTTL, 1}, [3]int{unix.IPPROTO_IP, unix.IP_RECVTOS, 1})}
	router, err := listener.ListenPacket(t.Context(), "udp", netip.AddrPortFrom(source.Next(), bfdPort).String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = router.Close() })
	_ = router.SetDeadline(time.Now().Add(time.Minute))
	c, err := openBFD(t.Context(), source, source.Next(), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.close)
	return c, router.(*net.UDPConn)
}

func downPacket(discriminator uint32) []byte {
	data, _ := (&bfd.BFDHeader{Version: 1, State: bfd.StateDown, DetectTimeMultiplier: 3, MyDiscriminator: discriminator}).MarshalBinary()
	return data
}

// TestBFDSendsNothingWhileItListens stops a session before it knows whether a routing daemon has one with the router.
// AdminDown would end that. The first packet must therefore be the one that the test sends afterwards.
func TestBFDSendsNothingWhileItListens(t *testing.T) {
	c, router := routerSocket(t)
	_ = c.in.Close()
	_ = (&detector{session: newBFDSession(time.Second)}).keep(c)
	_ = c.out.SetWriteDeadline(time.Time{})
	_, _ = c.out.WriteToUDPAddrPort(downPacket(2), c.to)
	var data, control [64]byte
	n, controlLen, _, _, err := router.ReadMsgUDP(data[:], control[:])
	if err != nil || !slices.Equal(data[:n], downPacket(2)) {
		t.Errorf("found %x, %v", data[:n], err)
	}
	messages, _ := unix.ParseSocketControlMessage(control[:controlLen])
	if len(messages) != 2 || !slices.Contains(messages[0].Data, 255) || messages[1].Data[0] != 0xc0 {
		t.Errorf("found %v, expected the TTL 255 and the class CS6", messages)
	}
}

func TestBFDAcceptsOnlyWholePacketsOfNeighbors(t *testing.T) {
	c, router := routerSocket(t)
	raw, _ := router.SyscallConn()
	send := func(ttl int, data []byte) {
		if err := socketOptions([3]int{unix.IPPROTO_IP, unix.IP_TTL, ttl})("", "", raw); err != nil {
			t.Fatal(err)
		}
		_, _ = router.WriteTo(data, c.in.LocalAddr())
	}
	send(254, downPacket(1))
	send(255, downPacket(2)[:23])
	send(255, nil)
	send(255, append(downPacket(3), make([]byte, 1000)...))
	send(255, downPacket(4))
	if p, err := c.read(time.Now().Add(time.Minute)); p == nil || p.MyDiscriminator != 3 {
		t.Errorf("found %+v, %v; expected the padded packet", p, err)
	}
}

// FuzzBFD checks that no packet makes the session panic or spin.
func FuzzBFD(f *testing.F) {
	f.Add(downPacket(1))
	f.Add([]byte{0x20, 0x40, 3, 4})
	f.Add(append([]byte{0x20, 0x40, 255, 24, 0, 0, 0, 1, 0, 0, 0, 0}, slices.Repeat([]byte{255}, 12)...))
	f.Fuzz(func(t *testing.T, data []byte) {
		b, now := newBFDSession(time.Second), time.Unix(1, 0)
		if p := decodeBFD(data); p != nil {
			b.receive(p.BFDHeader, now)
		}
		for range 10 {
			_, next := b.tick(now)
			if !next.After(now) {
				t.Fatalf("the next tick is at %v, expected after %v", next, now)
			}
			now = next
		}
	})
}
