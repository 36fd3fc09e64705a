package sandbox

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

func TestCables(t *testing.T) {
	tier.System(t)
	s := start(t, Config{Cables: 2, Gateways: []netip.Prefix{netip.MustParsePrefix("10.1.8.1/24")}})
	var machines []*net.UDPConn
	for _, c := range s.Cables() {
		conn, err := net.DialUDP("udp", net.UDPAddrFromAddrPort(c.Machine), net.UDPAddrFromAddrPort(c.Sandbox))
		must(t, err)
		defer conn.Close()
		machines = append(machines, conn)
	}
	stranger, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(s.Cables()[0].Sandbox))
	must(t, err)
	defer stranger.Close()

	header := []byte("\xff\xff\xff\xff\xff\xff\x02\x00\x00\x00\x00\x01\x88\xb5") // a broadcast of the type for experiments
	jumbo := slices.Concat(header, bytes.Repeat([]byte("j"), 9000))
	for frame, end := make([]byte, 1<<16), time.Now().Add(time.Minute); ; {
		_, _ = stranger.Write(slices.Concat(header, bytes.Repeat([]byte("s"), 100)))
		_, err := machines[0].Write(jumbo)
		must(t, err)
		must(t, machines[1].SetReadDeadline(time.Now().Add(100*time.Millisecond))) // the port may not forward yet
		if n, _ := machines[1].Read(frame); bytes.Equal(frame[:n], jumbo) {
			break
		} else if bytes.HasPrefix(frame[:n], header) || time.Now().After(end) {
			t.Fatalf("found the frame %.40q, expected that of the other machine", frame[:n])
		}
	}
	// With a socket of the host, a program could reach production.
	must(t, s.Run(limited(t), script(s, `! ls -l /proc/self/fd/ /proc/1/fd/ | grep socket && ip link show drill | grep 'mtu 1500'`)))
}
