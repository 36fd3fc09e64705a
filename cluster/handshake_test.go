package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

func (a *attacker) dial(t *testing.T) *net.TCPConn {
	t.Helper()
	conn, err := net.DialTCP("tcp", &net.TCPAddr{IP: a.at.Addr().AsSlice()}, net.TCPAddrFromAddrPort(a.at))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Clients at the address of a node announce frames of 20 MiB. memberlist gets none of their bytes.
func TestAnonymousStreamsCostNoMemory(t *testing.T) {
	a := newAttacker(t)
	frame := binary.BigEndian.AppendUint32([]byte{encryptedFrame}, 20<<20)
	frame = append(frame, bytes.Repeat([]byte{encryptionVersion}, 64<<10)...)
	for i := range 24 {
		conn := a.dial(t)
		if i%2 == 0 {
			_ = clientHandshake(conn, [][]byte{gossipKey(2)}, a.at)
		}
		writeAndWait(conn, frame)
	}
	testkit.Until(t, "the streams are refused", func() bool { return a.logs.has(errHandshake.Error()) && a.logs.has("not installed here") })
	if got, lines := a.victim.Stats().ReceivedBytes, strings.Count(a.logs.String(), "\n"); got != 0 || lines != 2 {
		t.Errorf("memberlist has read %d bytes, want none and one line for each reason:\n%s", got, a.logs)
	}
}

func TestIdleStreamsKeepNoPeerOut(t *testing.T) {
	a := newAttacker(t)
	_, frame := a.record(t)
	for range 520 {
		a.dial(t)
	}
	a.sendStream(t, a.at.Addr(), frame)
	testkit.Until(t, "the message of a node is decoded", func() bool { return a.logs.has("packet refused") })
}

// recorder keeps the bytes that are written to a stream.
type recorder struct {
	io.ReadWriter
	written bytes.Buffer
}

func (r *recorder) Write(b []byte) (int, error) {
	r.written.Write(b)
	return r.ReadWriter.Write(b)
}

// During a change of keys, both sides prove different keys. Neither side of a handshake can be replayed.
func TestHandshakeCannotBeReplayed(t *testing.T) {
	keys, at := [][]byte{gossipKey(1), gossipKey(2)}, netip.MustParseAddrPort("192.0.2.1:7946")
	near, far := net.Pipe()
	client, server, ended := &recorder{ReadWriter: near}, &recorder{ReadWriter: far}, make(chan error)
	go func() { ended <- serverHandshake(server, [][]byte{keys[1], keys[0]}, at) }()
	must(t, errors.Join(clientHandshake(client, keys, at), <-ended))

	replay := func(r *recorder) io.ReadWriter {
		return struct {
			io.Reader
			io.Writer
		}{&r.written, io.Discard}
	}
	for _, err := range []error{serverHandshake(replay(client), keys, at), clientHandshake(replay(server), keys, at)} {
		if !errors.Is(err, ErrWrongKey) {
			t.Errorf("found %v, want %v", err, ErrWrongKey)
		}
	}
}

// relay is a connection that replaces the bytes old by new in the data that it forwards.
type relay struct {
	net.Conn
	old, new []byte
}

func (r relay) Write(b []byte) (int, error) { return r.Conn.Write(bytes.ReplaceAll(b, r.old, r.new)) }

// Somebody at the address of a lost node passes a dial on to another node, as it is or with that node's address.
func TestHandshakeCannotBeRelayed(t *testing.T) {
	keys := [][]byte{gossipKey(1)}
	lost, victim := netip.MustParseAddrPort("192.0.2.1:7946"), netip.MustParseAddrPort("192.0.2.2:7946")
	for claimed, want := range map[netip.AddrPort]error{lost: errWrongNode, victim: ErrWrongKey} {
		near, far := net.Pipe()
		ended := make(chan error)
		go func() { ended <- clientHandshake(relay{near, addressBytes(lost), addressBytes(claimed)}, keys, lost) }()
		err := serverHandshake(far, keys, victim)
		_ = far.Close()
		if clientErr := <-ended; !errors.Is(err, want) || clientErr == nil {
			t.Errorf("as %s: the server found %v, want %v; the client found %v", claimed, err, want, clientErr)
		}
	}
}
