package main

import (
	"net"
	"net/netip"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

// batchConn sends queries from many addresses and receives their answers, in batches. A local
// route must cover the addresses.
type batchConn struct {
	*ipv4.PacketConn
	udp     *net.UDPConn
	answers []ipv4.Message
}

func newBatchConn(conn net.PacketConn) *batchConn {
	c := &batchConn{PacketConn: ipv4.NewPacketConn(conn), udp: conn.(*net.UDPConn)}
	c.setOption(unix.SO_RCVBUFFORCE, 64<<20)
	for range 64 {
		c.answers = append(c.answers, ipv4.Message{Buffers: [][]byte{make([]byte, 512)}, OOB: make([]byte, 128)})
	}
	return c
}

func (c *batchConn) setOption(name, value int) {
	check(must(c.udp.SyscallConn()).Control(func(fd uintptr) { check(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, name, value)) }))
}

func (c *batchConn) send(queries []ipv4.Message) {
	for len(queries) > 0 {
		queries = queries[must(c.WriteBatch(queries, 0)):]
	}
}

// read waits for answers. They are valid until the next call.
func (c *batchConn) read() ([]ipv4.Message, error) {
	n, err := c.ReadBatch(c.answers, 0)
	return c.answers[:max(n, 0)], err
}

// forgedQuery returns a query for an address, with EDNS.
func forgedQuery(name string, from netip.Addr, to string) ipv4.Message {
	return ipv4.Message{
		Buffers: [][]byte{must(new(dns.Msg).SetQuestion(name, dns.TypeA).SetEdns0(1232, false).Pack())},
		OOB:     (&ipv4.ControlMessage{Src: from.AsSlice()}).Marshal(),
		Addr:    net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to)),
	}
}

func isTruncated(answer ipv4.Message) bool { return answer.Buffers[0][2]&0x02 != 0 }
