package cluster

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A path is the way from one node to another. Votes are small datagrams, so they pass on paths that
// can't carry the entries for a node that restarts. A test of a path therefore sends each kind of
// packet that gossip needs (ADR 73). On a stream, an echo follows the handshake:
//
//	client  echoFrame (1) · its own gossip port (2) · size (2) · random bytes (size)
//	server  the same bytes (size) · the PathFault of its own path to the client (1) ·
//	        the number of its tests in a row that the client has not answered at all (4)
const (
	echoFrame  = 0xEC
	echoHeader = 5
	echoResult = 5
	maxEcho    = 9216 // fills a jumbo frame

	pathTimeout = tcpTimeout // for each step of a test: a path that is slower fails a join too
	// echoTimeout is the time limit of the server. If it closed the stream first, the client could
	// not tell that packets were dropped.
	echoTimeout = 2 * pathTimeout
	pingRepeat  = 250 * time.Millisecond

	// largestMessage is the size of the largest datagram before its encryption. memberlist adds a
	// type and a checksum to a packet.
	largestMessage = datagram + 1 + 5
)

// pingMessage is memberlist's type of a ping, and {SeqNo: 1} in MessagePack. Without a name and an
// address, any node answers to the sender's port. It ignores further bytes.
const pingMessage = "\x00" + "\x81\xa5SeqNo\x01"

// errNoEcho is the error of a stream that ends after the handshake. If the other node lacks
// the first gossip key of this node, it answers no datagram either.
var errNoEcho = errors.New("the stream has ended after the handshake")

// Path has the results of a test. An error is nil if its step has passed or was left out.
type Path struct {
	Stream        error     // of a connection and its handshake; ErrWrongKey leaves out all other steps
	Segment       error     // of a full TCP segment in each direction; left out after an error of Stream
	Datagram      error     // of a small datagram and its answer
	LargeDatagram error     // of the largest datagram of gossip; left out after an error of Datagram
	Reverse       PathFault // of the opposite path, as the other node has found it

	// unanswered counts the last tests of the other node that got no answer at all. This node may
	// have been down or cut off during them.
	unanswered uint32
}

// PathFault is the kind of packets that do not pass to a running node. Echoes carry it.
type PathFault uint8

// The faults of a path.
const (
	NoPathFault PathFault = iota
	StreamsFail
	SegmentsDropped
	DatagramsFail
	LargeDatagramsDropped
	NothingPasses // only the target can tell that from its own outage, so no echo carries it
)

// Fault returns the first fault of the path. A node that does not answer at all, or has another
// gossip key, has none: it is unreachable, which the status shows.
func (p Path) Fault() PathFault {
	switch {
	case errors.Is(p.Stream, ErrWrongKey), p.Stream != nil && p.Datagram != nil:
		return NoPathFault
	case p.Stream != nil:
		return StreamsFail
	case p.Segment != nil:
		return SegmentsDropped
	case p.Datagram != nil:
		return DatagramsFail
	case p.LargeDatagram != nil:
		return LargeDatagramsDropped
	}
	return NoPathFault
}

// silent reports whether nothing has shown that the other node runs.
func (p Path) silent() bool {
	return p.Stream != nil && p.Datagram != nil && !errors.Is(p.Stream, errNoEcho)
}

// CheckPath tests the path from the listen address of a node to another node, without joining the
// cluster. It takes at most twice the timeout.
func CheckPath(ctx context.Context, keysFile string, from, to netip.AddrPort, timeout time.Duration) Path {
	keys, err := readKeys(keysFile)
	if err != nil {
		return Path{Stream: err, Datagram: err}
	}
	return pathTest{keys, from, to, timeout}.run(ctx)
}

type pathTest struct {
	keys     [][]byte
	from, to netip.AddrPort
	timeout  time.Duration // for each step
}

func (t pathTest) run(ctx context.Context) Path {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var p Path
	var pinging sync.WaitGroup
	pinging.Go(func() {
		p.Datagram = t.ping(ctx, len(pingMessage))
		if p.Datagram == nil {
			p.LargeDatagram = t.ping(ctx, largestMessage)
		}
	})
	t.testStream(ctx, &p)
	if errors.Is(p.Stream, ErrWrongKey) { // the ping would only wait for its time limit
		cancel()
		pinging.Wait()
		return Path{Stream: p.Stream}
	}
	pinging.Wait()
	return p
}

// testStream sets Stream, Segment and the results of the opposite path.
func (t pathTest) testStream(ctx context.Context, p *Path) {
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: t.from.Addr().AsSlice()}, Deadline: time.Now().Add(t.timeout)}
	conn, err := d.DialContext(ctx, "tcp", t.to.String())
	if err != nil {
		p.Stream = err
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	p.Stream = errors.Join(conn.SetDeadline(d.Deadline), clientHandshake(conn, t.keys, t.to))
	if p.Stream != nil {
		return
	}
	switch err := t.requestEcho(conn.(*net.TCPConn), p); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		p.Segment = err
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		p.Stream = fmt.Errorf("%w: %w", errNoEcho, err)
	default:
		p.Stream = err
	}
}

// requestEcho sends one full segment, and sets the results of the opposite path.
func (t pathTest) requestEcho(conn *net.TCPConn, p *Path) error {
	size, err := segmentSize(conn)
	if err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Now().Add(min(t.timeout, pathTimeout))); err != nil {
		return err
	}
	size = min(size, maxEcho)
	request := binary.BigEndian.AppendUint16([]byte{echoFrame}, t.from.Port())
	request = binary.BigEndian.AppendUint16(request, uint16(size))
	if _, err := conn.Write(append(request, randomBytes(size)...)); err != nil {
		return err
	}
	answer := make([]byte, size+echoResult)
	if _, err := io.ReadFull(conn, answer); err != nil {
		return err
	}
	if reverse := PathFault(answer[size]); reverse <= LargeDatagramsDropped { // else of a later release
		p.Reverse = reverse
	}
	p.unanswered = binary.BigEndian.Uint32(answer[size+1:])
	return nil
}

// answerEcho answers a request. pathTo returns the state of the path to the client's port.
func answerEcho(from io.Reader, to io.Writer, pathTo func(port uint16) pathState) error {
	header := make([]byte, echoHeader)
	if _, err := io.ReadFull(from, header); err != nil {
		return err
	}
	port, size := binary.BigEndian.Uint16(header[1:]), binary.BigEndian.Uint16(header[3:])
	if size > maxEcho {
		return fmt.Errorf("echo: found %d octets, expected at most %d", size, maxEcho)
	}
	answer := make([]byte, size+echoResult)
	if _, err := io.ReadFull(from, answer[:size]); err != nil {
		return err
	}
	back := pathTo(port)
	answer[size] = byte(back.confirmed())
	binary.BigEndian.PutUint32(answer[size+1:], back.silent)
	_, err := to.Write(answer)
	return err
}

// segmentSize returns the number of bytes in the largest packet of a connection.
func segmentSize(conn *net.TCPConn) (size int, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	closed := raw.Control(func(fd uintptr) { size, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
	return size, errors.Join(closed, err)
}

// randomBytes returns bytes that no tunnel can compress.
func randomBytes(size int) []byte {
	b := make([]byte, size)
	rand.Read(b)
	return b
}

// ping repeats a ping of some size until it is answered, because a single loss proves nothing. A
// node without the first key does not answer.
func (t pathTest) ping(ctx context.Context, size int) error {
	message, err := encrypt(t.keys[0], append([]byte(pingMessage), make([]byte, size-len(pingMessage))...))
	if err != nil {
		return err
	}
	conn, err := net.DialUDP("udp", &net.UDPAddr{IP: t.from.Addr().AsSlice()}, net.UDPAddrFromAddrPort(t.to))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	for end := time.Now().Add(t.timeout); ; {
		err := pingOnce(conn, message)
		// After EMSGSIZE, the kernel has the MTU of the path, and sends fragments.
		lost := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, syscall.EMSGSIZE)
		if !lost || time.Now().After(end) {
			return err
		}
	}
}

func pingOnce(conn net.Conn, message []byte) error {
	if err := conn.SetDeadline(time.Now().Add(pingRepeat)); err != nil {
		return err
	}
	if _, err := conn.Write(message); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, largestMessage))
	return err
}

// encrypt returns a datagram in the format of memberlist.
func encrypt(key, message []byte) ([]byte, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	gcm, err := cipher.NewGCMWithRandomNonce(block) // it puts the nonce first, as memberlist does
	if err != nil {
		return nil, err
	}
	return gcm.Seal([]byte{encryptionVersion}, nil, message, nil), nil
}
