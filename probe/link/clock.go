package link

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"
)

// ClockOffset sends one request from the address of a node, and returns by how much the clock of the
// reflector is ahead (RFC 5905 §8). It waits for the reply until the deadline of ctx.
func ClockOffset(ctx context.Context, from netip.Addr, to netip.AddrPort) (time.Duration, error) {
	d := net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
	conn, err := d.DialContext(ctx, "udp", to.String())
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return 0, err
	}
	// A request in the session of a link would look like a lost reply there.
	const noSession = 0
	sent, packet := time.Now().UnixNano(), make([]byte, maxPacket)
	if _, err := conn.Write(appendRequest(nil, 0, noSession, sent)); err != nil {
		return 0, err
	}
	size, err := conn.Read(packet)
	if err != nil {
		return 0, err
	}
	back := fromNTP(toNTP(time.Now().UnixNano())) // in the era of the reply
	r, valid := parseReply(packet[:size])
	if !valid {
		return 0, errors.New("the reply is no STAMP packet")
	}
	return time.Duration(r.received-fromNTP(toNTP(sent))+r.sent-back) / 2, nil
}
