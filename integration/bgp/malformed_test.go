package bgp

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestMalformed has many peers send broken UPDATE messages at once. A panic while decoding one would
// end the whole node. The session with a healthy router must stay up.
func TestMalformed(t *testing.T) {
	tier.System(t)
	const peers, updates = 40, 2000
	n := newNetwork(t)
	core := n.bird()
	cfg := config("edge-a1")
	broken := n.newHost("broken")
	n.connect(broken, "a", "100")
	var processed atomic.Int64
	var all sync.WaitGroup
	defer all.Wait()
	for i := range peers {
		address := netip.AddrFrom4([4]byte{10, 1, 0, byte(100 + i)})
		if i > 0 {
			n.ip(broken, "address add", address.String()+"/32", "dev", device("a"))
		}
		l, err := broken.Listen("tcp", netip.AddrPortFrom(address, 179).String())
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		random := rand.New(rand.NewPCG(1, uint64(i)))
		all.Go(func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				sendMalformed(conn, address, random, &processed)
			}
		})
		cfg.Peers = append(cfg.Peers, bgp.Peer{Address: address, ASN: 65000})
	}

	s := startSpeaker(t, n.node("edge-a1"), cfg)
	s.set(route(vip, bgp.Announced))
	s.up("10.1.0.1")
	before := peerOf(s.status(), "10.1.0.1")
	eventually(t, func() error {
		if got := processed.Load(); got < updates {
			return fmt.Errorf("%d messages processed, expected %d", got, updates)
		}
		return nil
	})
	if after := peerOf(s.status(), "10.1.0.1"); after.Since != before.Since {
		t.Errorf("the session with the healthy router was reset: %+v, before %+v", after, before)
	}
	n.routed(core, vip, "10.1.0.5")
	if err := s.process.Stop(stopTime); err != nil {
		t.Error(err)
	}
}

// Message types (RFC 4271, RFC 2918).
const (
	open         = 1
	update       = 2
	keepalive    = 4
	routeRefresh = 5
)

// sendMalformed establishes a session and sends broken UPDATE messages until the other end closes it.
// A request to send all routes again follows each: the answer shows that the message was processed.
func sendMalformed(conn net.Conn, id netip.Addr, random *rand.Rand, processed *atomic.Int64) {
	defer conn.Close()
	hello := append([]byte{4, 0xfd, 0xe8, 0, 90}, id.AsSlice()...)                    // version, ASN 65000, hold time, identifier
	hello = append(hello, 16, 2, 14, 1, 4, 0, 1, 0, 1, 2, 0, 65, 4, 0, 0, 0xfd, 0xe8) // IPv4 unicast, route refresh, ASN of four bytes
	if _, err := conn.Write(append(message(open, hello), message(keepalive, nil)...)); err != nil {
		return
	}
	if !receive(conn, keepalive) {
		return
	}
	for {
		m := append(message(update, malformedUpdate(random)), message(routeRefresh, []byte{0, 1, 0, 1})...)
		if _, err := conn.Write(m); err != nil {
			return
		}
		answered := receive(conn, update)
		processed.Add(1)
		if !answered {
			return
		}
	}
}

// receive reads messages up to one of this type. It returns false if the connection ends before.
func receive(conn net.Conn, kind byte) bool {
	header := make([]byte, 19)
	for {
		if _, err := io.ReadFull(conn, header); err != nil {
			return false
		}
		if _, err := io.CopyN(io.Discard, conn, int64(binary.BigEndian.Uint16(header[16:]))-19); err != nil {
			return false
		}
		if header[18] == kind {
			return true
		}
	}
}

// message adds the header (RFC 4271, section 4.1).
func message(kind byte, body []byte) []byte {
	m := make([]byte, 16, 19+len(body))
	for i := range m {
		m[i] = 0xff
	}
	m = binary.BigEndian.AppendUint16(m, uint16(19+len(body)))
	return append(append(m, kind), body...)
}

// malformedUpdate returns a valid UPDATE with one more attribute of random type and content, or with
// a few random bytes changed.
func malformedUpdate(random *rand.Rand) []byte {
	attributes := []byte{
		0x40, 1, 1, 0, // ORIGIN
		0x40, 2, 6, 2, 1, 0, 0, 0xfd, 0xe8, // AS_PATH
		0x40, 3, 4, 10, 1, 0, 100, // NEXT_HOP
	}
	extra := make([]byte, random.IntN(40))
	for i := range extra {
		extra[i] = byte(random.IntN(256) >> random.IntN(8)) // small numbers are often valid lengths and types
	}
	attributes = append(attributes, 0xc0, byte(4+random.IntN(60)), byte(len(extra)))
	attributes = append(attributes, extra...)
	body := binary.BigEndian.AppendUint16([]byte{0, 0}, uint16(len(attributes)))
	body = append(append(body, attributes...), 24, 198, 51, 100)
	if random.IntN(4) == 0 {
		for range 1 + random.IntN(3) {
			body[random.IntN(len(body))] = byte(random.IntN(256))
		}
	}
	return body
}
