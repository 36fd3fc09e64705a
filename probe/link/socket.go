package link

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// socket is a UDP socket whose packets have timestamps from the kernel. Only one goroutine may send.
type socket struct {
	conn *net.UDPConn
	raw  syscall.RawConn
	next uint32 // the kernel's number of the next packet that is sent
}

// packet is a received packet.
type packet struct {
	data []byte // valid until the handler returns
	from netip.AddrPort
	at   int64 // time of receipt in nanoseconds since 1970
	ttl  byte
	// userspace marks a time of receipt that is not from the kernel. Linux starts its timestamps in
	// deferred work after the first socket of the host asks for them, so the first packets have none.
	userspace bool
}

const timestamping = unix.SOF_TIMESTAMPING_SOFTWARE | unix.SOF_TIMESTAMPING_RX_SOFTWARE | unix.SOF_TIMESTAMPING_TX_SOFTWARE |
	unix.SOF_TIMESTAMPING_OPT_ID | unix.SOF_TIMESTAMPING_OPT_TSONLY

// openSocket opens a socket. The address may be missing on the host: it can be added later.
func openSocket(at netip.AddrPort) (*socket, error) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		set := func(fd, level, option, value int) {
			err = errors.Join(err, unix.SetsockoptInt(fd, level, option, value))
		}
		return errors.Join(c.Control(func(raw uintptr) {
			fd := int(raw)
			set(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPING, timestamping)
			if at.Addr().Is4() {
				set(fd, unix.SOL_IP, unix.IP_FREEBIND, 1)
				set(fd, unix.SOL_IP, unix.IP_RECVTTL, 1)
			} else {
				set(fd, unix.SOL_IPV6, unix.IPV6_FREEBIND, 1)
				set(fd, unix.SOL_IPV6, unix.IPV6_RECVHOPLIMIT, 1)
			}
		}), err)
	}}
	conn, err := config.ListenPacket(context.Background(), "udp", at.String())
	if err != nil {
		return nil, fmt.Errorf("open the UDP port: %w", err)
	}
	udp := conn.(*net.UDPConn)
	raw, err := udp.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, udp.Close())
	}
	return &socket{conn: udp, raw: raw}, nil
}

// send sends a packet and returns the number that identifies its transmit time.
func (s *socket) send(b []byte, to netip.AddrPort) (uint32, error) {
	if _, err := s.conn.WriteToUDPAddrPort(b, to); err != nil {
		return 0, errors.Join(err, s.restartNumbers())
	}
	s.next++
	return s.next - 1, nil
}

// restartNumbers makes the kernel number packets from 0 again. After an error, it is unknown
// whether the packet was counted.
func (s *socket) restartNumbers() error {
	s.next = 0
	var err error
	return errors.Join(s.raw.Control(func(fd uintptr) {
		for _, flags := range []int{timestamping &^ unix.SOF_TIMESTAMPING_OPT_ID &^ unix.SOF_TIMESTAMPING_OPT_TSONLY, timestamping} {
			err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPING, flags))
		}
	}), err)
}

// pollPause is the pause after an event that Go's poller can't wait for: an error queue that is not
// empty while the send buffer is full.
const pollPause = time.Millisecond

// read calls received for each packet, and sent with the transmit time of each packet that left,
// until the socket is closed.
func (s *socket) read(received func(packet), sent func(number uint32, at int64)) {
	buffer, control := make([]byte, maxPacket+1), make([]byte, 512)
	drain := func(fd uintptr) bool {
		for s.readSent(int(fd), buffer, control, sent) || s.readPacket(int(fd), buffer, control, received) {
		}
		return false
	}
	for {
		err := s.raw.Read(drain)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		time.Sleep(pollPause)
		if err := s.raw.Control(func(fd uintptr) { drain(fd) }); err != nil {
			return // closed
		}
	}
}

// readSent reads a transmit time. It returns false if none is queued.
func (s *socket) readSent(fd int, buffer, control []byte, sent func(uint32, int64)) bool {
	_, n, _, _, err := unix.Recvmsg(fd, buffer, control, unix.MSG_ERRQUEUE|unix.MSG_DONTWAIT)
	if err != nil {
		return errors.Is(err, unix.EINTR)
	}
	m := parseControl(control[:n])
	if m.sent && m.at != 0 {
		sent(m.number, m.at)
	}
	return true
}

// readPacket reads a packet. It returns false if none is queued.
func (s *socket) readPacket(fd int, buffer, control []byte, received func(packet)) bool {
	size, n, _, from, err := unix.Recvmsg(fd, buffer, control, unix.MSG_DONTWAIT)
	if err != nil {
		return errors.Is(err, unix.EINTR)
	}
	p := packet{data: buffer[:size]}
	switch a := from.(type) {
	case *unix.SockaddrInet4:
		p.from = netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		p.from = netip.AddrPortFrom(netip.AddrFrom16(a.Addr), uint16(a.Port))
	}
	m := parseControl(control[:n])
	p.at, p.ttl = m.at, m.ttl
	if p.at == 0 {
		p.at, p.userspace = time.Now().UnixNano(), true
	}
	if size <= maxPacket {
		received(p)
	}
	return true
}

// controlData is the content of the control messages of a packet.
type controlData struct {
	at     int64 // timestamp, 0 if there is none
	ttl    byte
	sent   bool // it is the timestamp of the sent packet with this number
	number uint32
}

func parseControl(b []byte) controlData {
	var c controlData
	for len(b) >= unix.SizeofCmsghdr {
		header, data, rest, err := unix.ParseOneSocketControlMessage(b)
		if err != nil {
			break
		}
		b = rest
		level, kind := header.Level, header.Type
		isTTL := level == unix.SOL_IP && kind == unix.IP_TTL || level == unix.SOL_IPV6 && kind == unix.IPV6_HOPLIMIT
		isError := level == unix.SOL_IP && kind == unix.IP_RECVERR || level == unix.SOL_IPV6 && kind == unix.IPV6_RECVERR
		switch {
		case level == unix.SOL_SOCKET && kind == unix.SO_TIMESTAMPING && len(data) >= 16:
			c.at = int64(binary.NativeEndian.Uint64(data))*int64(time.Second) + int64(binary.NativeEndian.Uint64(data[8:]))
		case isTTL && len(data) >= 4:
			c.ttl = byte(binary.NativeEndian.Uint32(data))
		case isError && len(data) >= 16:
			// struct sock_extended_err: errno (4), origin (1), type, code, padding, info (4), data (4)
			c.sent, c.number = data[4] == unix.SO_EE_ORIGIN_TIMESTAMPING, binary.NativeEndian.Uint32(data[12:])
		}
	}
	return c
}

// port returns the local port.
func (s *socket) port() uint16 { return uint16(s.conn.LocalAddr().(*net.UDPAddr).Port) }

func (s *socket) close() { _ = s.conn.Close() }
