package cluster

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

// anySender is the filter of a network without a configuration.
var anySender = filter{
	isNode: func(netip.Addr) bool { return true }, keys: func() [][]byte { return [][]byte{gossipKey(1)} }, dropped: func(netip.Addr, error) {},
	pathTo: func(netip.AddrPort) pathState { return pathState{} },
}

// attacker has the address of a node, but no key. It records the messages of a peer with the key, and sends altered ones to
// its victim. On streams it is a man in the middle: they begin with a valid handshake.
type attacker struct {
	victim *Gossip
	at     netip.AddrPort // of the victim
	logs   *logBuffer
	peer   *memberlist.Memberlist
	udp    *net.UDPConn
	tcp    *net.TCPListener
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newAttacker(t testing.TB) *attacker {
	t.Helper()
	a := &attacker{at: testkit.FreeAddress(t), logs: &logBuffer{}}
	members := map[policy.NodeID]Member{"n1": {Site: "s1", Address: a.at.String(), PublicKey: keyOf(1).Public().(publicKey)}}
	r, _, err := New(Config{Cluster: "prod", Self: "n1", Key: keyOf(1), Members: members, Incarnation: 1}, nil, time.Now())
	must(t, err)
	keys := filepath.Join(t.TempDir(), "gossip.keys")
	must(t, os.WriteFile(keys, []byte("AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n"), 0o600)) // of the corpus
	a.victim, err = NewGossip(GossipConfig{
		Cluster: "prod", Self: "n1", Members: members, KeysFile: keys, Decoder: NewDecoder("n1", r.Keyring()), Log: slog.New(slog.NewTextHandler(a.logs, nil)),
	})
	must(t, err)
	t.Cleanup(func() { _ = a.victim.Close() })

	c := memberlist.DefaultLANConfig()
	c.Name, c.BindAddr, c.BindPort, c.SecretKey, c.EnableCompression, c.LogOutput = "peer", a.at.Addr().String(), int(testkit.FreePort(t)), gossipKey(1), false, io.Discard
	a.peer, err = memberlist.Create(c)
	must(t, err)
	t.Cleanup(func() { _ = a.peer.Shutdown() })

	own := testkit.FreeAddress(t)
	a.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(own))
	must(t, err)
	t.Cleanup(func() { _ = a.udp.Close() })
	a.tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(own))
	must(t, err)
	t.Cleanup(func() { _ = a.tcp.Close() })
	return a
}

// record returns a real message as a datagram and as a frame of a stream. As a padding, its last byte is too long.
func (a *attacker) record(t testing.TB) (datagram, frame []byte) {
	t.Helper()
	content, own := bytes.Repeat([]byte{0xFF}, 32), a.udp.LocalAddr().(*net.UDPAddr)
	to := &memberlist.Node{Addr: own.IP, Port: uint16(own.Port)}
	must(t, a.peer.SendBestEffort(to, content))
	datagram = make([]byte, maxUDP)
	size, err := a.udp.Read(datagram)
	must(t, err)
	must(t, a.peer.SendReliable(to, content))
	conn, err := a.tcp.Accept()
	must(t, err)
	defer conn.Close()
	frame, err = io.ReadAll(conn)
	must(t, err)
	return datagram[:size], frame
}

// sendDatagram returns when the victim has read a datagram, and has answered a later one.
func (a *attacker) sendDatagram(t testing.TB, from *net.UDPConn, message []byte) {
	t.Helper()
	_, err := from.WriteToUDPAddrPort(message[:min(len(message), 60_000)], a.at)
	must(t, err)
	testkit.Eventually(t, func() error {
		_, err := a.peer.Ping("n1", net.UDPAddrFromAddrPort(a.at))
		return err
	})
}

// sendStream returns when the victim has closed the stream.
func (a *attacker) sendStream(t testing.TB, from netip.Addr, data []byte) {
	t.Helper()
	conn, err := net.DialTCP("tcp", &net.TCPAddr{IP: from.AsSlice()}, net.TCPAddrFromAddrPort(a.at))
	if err == nil { // the victim can close it at any time
		_ = clientHandshake(conn, anySender.keys(), a.at)
		writeAndWait(conn, data)
	}
}

// answerJoin lets the victim open a stream, and returns when it has read the answer.
func (a *attacker) answerJoin(t testing.TB, data []byte) {
	t.Helper()
	joined := make(chan struct{})
	go func() {
		defer close(joined)
		_, _ = a.victim.list.Join([]string{a.tcp.Addr().String()}) // any result is right
	}()
	conn, err := a.tcp.AcceptTCP()
	must(t, err)
	_ = serverHandshake(conn, anySender.keys(), a.tcp.Addr().(*net.TCPAddr).AddrPort()) // fails if the victim has timed out
	writeAndWait(conn, data)
	<-joined
}

// writeAndWait ignores errors, because the other side closes a stream that it rejects.
func writeAndWait(conn *net.TCPConn, data []byte) {
	defer conn.Close()
	_, _ = conn.Write(data)
	_ = conn.CloseWrite()
	_, _ = io.Copy(io.Discard, conn)
}

// FuzzTransport sends altered real messages to memberlist: as a datagram, on a stream, and as the answer on a stream of the
// node. A panic of memberlist ends the process.
func FuzzTransport(f *testing.F) {
	a := newAttacker(f)
	datagram, frame := a.record(f)
	f.Add(bytes.Clone(datagram))
	f.Add(bytes.Clone(frame))
	datagram[0], frame[frameHeader] = 0, 0
	f.Add(datagram)
	f.Add(frame)
	f.Add([]byte{echoFrame, 0x1F, 0x0A, 0, 2, 'h', 'i'})
	f.Fuzz(func(t *testing.T, message []byte) {
		a.sendDatagram(t, a.udp, message)
		a.sendStream(t, a.at.Addr(), message)
		a.answerJoin(t, message)
	})
}

// TestMessagesOfStrangersAreDropped sends real messages from an address of no node, and then from that of a node. Their content
// is no packet of Pharos, which the decoder logs.
func TestMessagesOfStrangersAreDropped(t *testing.T) {
	a := newAttacker(t)
	datagram, frame := a.record(t)
	stranger := netip.MustParseAddr("127.0.0.99")
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: stranger.AsSlice()})
	must(t, err)
	defer udp.Close()
	_, err = udp.WriteToUDPAddrPort(datagram, a.at) // the pings of sendDatagram would be counted too
	must(t, err)
	a.sendStream(t, stranger, frame)
	testkit.Until(t, "two refused messages", func() bool { return a.victim.Stats().Refused == 2 })
	if !a.logs.has("messages are dropped", "from=127.0.0.99", errStranger.Error()) || a.logs.has("packet refused") {
		t.Errorf("found the log\n%s\nwant only dropped messages of the stranger", a.logs)
	}
	a.sendStream(t, a.at.Addr(), frame)
	testkit.Until(t, "the message of a node is decoded", func() bool { return a.logs.has("packet refused") })
}
