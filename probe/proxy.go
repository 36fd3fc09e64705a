package probe

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// ProxyProtocol is the version of HAProxy's PROXY protocol with which each connection starts; 0
// for none.
type ProxyProtocol uint8

// The versions of https://www.haproxy.org/download/2.6/doc/proxy-protocol.txt.
const (
	ProxyV1 ProxyProtocol = 1 // text, section 2.1
	ProxyV2 ProxyProtocol = 2 // binary, section 2.2
)

// header returns the header for a TCP connection. It has the real addresses instead of the command
// LOCAL, so that the check takes the same path through the receiver as a client.
func (v ProxyProtocol) header(from, to netip.AddrPort) []byte {
	source, destination := from.Addr().WithZone(""), to.Addr().WithZone("")
	name, code := "TCP4", byte(0x11)
	if destination.Is6() {
		name, code = "TCP6", 0x21
	}
	if v == ProxyV1 {
		return fmt.Appendf(nil, "PROXY %s %s %s %d %d\r\n", name, source, destination, from.Port(), to.Port())
	}
	addresses := append(source.AsSlice(), destination.AsSlice()...)
	addresses = binary.BigEndian.AppendUint16(addresses, from.Port())
	addresses = binary.BigEndian.AppendUint16(addresses, to.Port())
	const signature, commandProxy = "\r\n\r\n\x00\r\nQUIT\n", 0x21
	header := append([]byte(signature), commandProxy, code)
	header = binary.BigEndian.AppendUint16(header, uint16(len(addresses)))
	return append(header, addresses...)
}

// sendProxyHeader sends the header, which must precede all other data, also that of TLS.
func (c *conn) sendProxyHeader(v ProxyProtocol) error {
	var local unix.Sockaddr
	var err error
	if closed := c.raw.Control(func(fd uintptr) { local, err = unix.Getsockname(int(fd)) }); closed != nil {
		return closed
	}
	if err != nil {
		return os.NewSyscallError("getsockname", err)
	}
	var from netip.AddrPort
	switch a := local.(type) {
	case *unix.SockaddrInet4:
		from = netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		from = netip.AddrPortFrom(netip.AddrFrom16(a.Addr), uint16(a.Port))
	}
	c.noDelay() // the request must not wait for the acknowledgment of the header
	_, err = c.Write(v.header(from, c.remote))
	return err
}
