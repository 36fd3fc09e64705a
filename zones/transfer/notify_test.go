package transfer

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestNotify(t *testing.T) {
	socket := must(net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}))(t)
	defer socket.Close()
	address, listen := socket.LocalAddr().(*net.UDPAddr).AddrPort(), netip.MustParseAddrPort("127.0.0.9:53")
	p := New(Config{
		Zones: map[string][]*Secondary{origin: {{Addresses: []netip.AddrPort{address}}}}, Listen: []netip.AddrPort{listen},
	}, slog.New(slog.DiscardHandler))
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	running.Go(func() { _ = p.Run(ctx) })

	content := must(NewContent(testZone(t, ""), nil, nil))(t)
	announce := func(serial uint32) {
		p.Offer(content, serial)
		p.Notify(origin)
	}
	start, messages := time.Now(), 0
	// receive waits for a serial, and returns a function that rejects its message.
	receive := func(serial uint32) (reject func()) {
		for buf := make([]byte, 512); ; {
			_ = socket.SetDeadline(time.Now().Add(time.Minute))
			n, from, err := socket.ReadFromUDPAddrPort(buf)
			var m dns.Msg
			if err != nil || m.Unpack(buf[:n]) != nil || m.Opcode != dns.OpcodeNotify || from.Addr() != listen.Addr() {
				t.Fatalf("found %v from %s, %v", &m, from, err)
			}
			if messages++; time.Since(start) < time.Duration(messages-1)*notifyInterval {
				t.Fatalf("%d messages in %s", messages, time.Since(start))
			}
			if m.Answer[0].(*dns.SOA).Serial == serial {
				return func() {
					_, _ = socket.WriteToUDPAddrPort(must(new(dns.Msg).SetRcode(&m, dns.RcodeRefused).Pack())(t), from)
				}
			}
		}
	}
	announce(1)
	receive(1)
	for serial := range uint32(50) {
		announce(serial + 2)
	}
	receive(51)
	receive(51)() // repeated, because it was not answered
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		if f, _ := p.LastFailure(origin, address.Addr()); f.Reason == NotifyRejected {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("found the failure %q, expected %q", f.Reason, NotifyRejected)
		}
	}
	// No attempt is left, but the secondary is still behind.
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			p.Observed(origin, address, 50)
		}
	})
	receive(51)
}

// TestOutdatedFailures has a secondary that gets its versions from another node.
func TestOutdatedFailures(t *testing.T) {
	address := netip.MustParseAddrPort("192.0.2.53:53")
	p := New(Config{Zones: map[string][]*Secondary{origin: {{Addresses: []netip.AddrPort{address}}}}}, slog.New(slog.DiscardHandler))
	content := must(NewContent(testZone(t, ""), nil, nil))(t)
	expect := func(serial uint32, want Reason) {
		t.Helper()
		p.Observed(origin, address, serial)
		if f, _ := p.LastFailure(origin, address.Addr()); f.Reason != want {
			t.Errorf("with serial %d: found %q, expected %q", serial, f.Reason, want)
		}
	}
	p.Offer(content, 2)
	p.record(origin, address.Addr(), Busy)
	expect(1, Busy)
	expect(2, "")
	p.record(origin, address.Addr(), WrongSignature)
	expect(2, WrongSignature)
	time.Sleep(time.Millisecond)
	p.Offer(content, 3)
	expect(2, WrongSignature)
	expect(3, "")
}
