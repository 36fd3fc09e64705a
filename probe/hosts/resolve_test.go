package hosts

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

var question = dns.Question{Name: "lb.example.", Qtype: dns.TypeA, Qclass: dns.ClassINET}

func message(t testing.TB, rcode int, records string) *dns.Msg {
	m := &dns.Msg{Response: true, RecursionAvailable: true, Rcode: rcode, Question: []dns.Question{question}}
	for line := range strings.Lines(records) {
		rr, err := dns.NewRR(line)
		if err != nil {
			t.Fatal(err)
		}
		m.Answer = append(m.Answer, rr)
	}
	return m
}

func TestRead(t *testing.T) {
	r := Resolver{Steered: []string{"*.apps.shop.", "www.shop."}, Reserved: map[netip.Addr]bool{netip.MustParseAddr("192.0.2.9"): true}}
	referral := message(t, 0, "")
	referral.RecursionAvailable = false
	for want, m := range map[string]*dns.Msg{
		"[192.0.2.1] [] 7s":                             message(t, 0, "b. 60 A 192.0.2.1\nLB.example. 7 CNAME B.\nother. 1 A 192.0.2.2\nb. 60 A 192.0.2.1"),
		"[] [127.0.0.1 169.254.169.254 192.0.2.9 224.0": message(t, 0, "lb.example. A 127.0.0.1\nlb.example. A 169.254.169.254\nlb.example. A 224.0.0.1\nlb.example. A 192.0.2.9"),
		"[] [] 0s":              message(t, dns.RcodeNameError, ""),
		"SERVFAIL":              message(t, dns.RcodeServerFailure, ""),
		"more than 8 CNAME":     message(t, 0, "lb.example. CNAME b.\nb. CNAME lb.example."),
		"which Pharos steers":   message(t, 0, "lb.example. CNAME www.shop.\nwww.shop. A 192.0.2.1"),
		"alias of a.apps.shop.": message(t, 0, "lb.example. CNAME a.apps.shop.\na.apps.shop. A 192.0.2.1"),
		"no recursive resolver": referral,
	} {
		got, err := r.read(m, question)
		if text := fmt.Sprint(got.Addresses, got.Ignored, got.TTL, err); !strings.Contains(text, want) {
			t.Errorf("found %s, expected %s", text, want)
		}
	}
}

func TestResolveTriesTheNextServerAndTCP(t *testing.T) {
	at := testkit.FreeAddress(t)
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetRcode(q, dns.RcodeServerFailure)
		if q.Question[0].Qtype == dns.TypeA {
			m.Rcode = dns.RcodeSuccess
			for i := range 200 {
				m.Answer = append(m.Answer, &dns.A{Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: []byte{192, 0, 2, byte(200 - i)}})
			}
		}
		if w.RemoteAddr().Network() == "udp" {
			m.Truncate(int(q.IsEdns0().UDPSize()))
		}
		_ = w.WriteMsg(m)
	})
	for _, transport := range []string{"udp", "tcp"} {
		started := make(chan error, 2)
		s := &dns.Server{Addr: at.String(), Net: transport, Handler: handler, NotifyStartedFunc: func() { started <- nil }}
		go func() { started <- s.ListenAndServe() }()
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Shutdown() })
	}
	l := Resolver{Servers: []netip.AddrPort{testkit.FreeAddress(t), at}}.Resolve(t.Context(), "lb.example")
	if a := l[0].Addresses; len(a) != policy.MaxHostAddresses || a[0].String() != "192.0.2.1" || l[1].Err == nil {
		t.Errorf("found %+v, expected the lowest addresses of the whole response, and an error for AAAA", l)
	}
}

func FuzzRead(f *testing.F) {
	seed, err := message(f, 0, "lb.example. 7 CNAME b.\nb. 60 A 192.0.2.1").Pack()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, wire []byte) {
		var m dns.Msg
		if m.Unpack(wire) != nil {
			return
		}
		got, _ := Resolver{}.read(&m, question)
		for i, a := range got.Addresses {
			if !a.Is4() || !policy.IsRemoteUnicast(a) || i >= policy.MaxHostAddresses || got.TTL > maxTTL {
				t.Fatalf("found %+v", got)
			}
		}
	})
}

// A resolver with DNS64 invents these addresses, which work only in its own network.
func TestAddressesOfNAT64AreIgnored(t *testing.T) {
	m := message(t, 0, "lb.example. AAAA 64:ff9b::c000:201\nlb.example. AAAA 64:ff9b:1::c000:201")
	m.Question[0].Qtype = dns.TypeAAAA
	got, err := Resolver{}.read(m, m.Question[0])
	if err != nil || len(got.Addresses) > 0 || len(got.Ignored) != 2 {
		t.Errorf("found %+v and %v, expected two ignored addresses", got, err)
	}
}
