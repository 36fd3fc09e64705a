package dnsserver

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
)

const victim = "198.51.100.7"

// limitedServer is a server without sockets whose clock stands still.
type limitedServer struct {
	*Server
	t      testing.TB
	thread *udpThread
}

func newLimitedServer(t testing.TB, cfg Config) limitedServer {
	t.Helper()
	s, err := New(cfg, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	s.clock = func() millis { return 0 }
	s.Set(Data{Failed: []string{"failed.example."}, Zones: []*zones.Zone{
		mustZone(t, "other.example.", smallZone),
		mustZone(t, "shop.example.", smallZone+`www AAAA 2001:db8::80
*.wild A 192.0.2.4
*.wilder A 192.0.2.5
*.to-other CNAME www.other.example.
old DNAME new.example.net.
cdn CNAME shop.example.net.
alias CNAME www
sub NS ns.sub
ns.sub A 192.0.2.3
`),
	}})
	return limitedServer{s, t, newUDPThread(s, nil, -1, 0, false)}
}

// ask returns the answer to a query over UDP; nil if it is dropped.
func (s limitedServer) ask(from string, m *dns.Msg) []byte {
	packet, err := m.Pack()
	if err != nil {
		s.t.Fatal(err)
	}
	s.thread.from[0].setAddr(netip.MustParseAddr(from))
	return s.respond(packet, 1)
}

// respond handles a batch of n equal packets, and returns the answer to the last; nil if it is dropped.
func (s limitedServer) respond(packet []byte, n int) []byte {
	for i := range n {
		s.thread.headers[i].len = uint32(copy(s.thread.packet(i), packet))
	}
	s.thread.respond(s.view.Load(), n)
	if length := s.thread.vectors[n-1].Len; length > 0 {
		return s.thread.packet(n - 1)[:length]
	}
	return nil
}

// whole reports whether a query gets its whole answer.
func (s limitedServer) whole(from string, m *dns.Msg) bool {
	a := s.ask(from, m)
	return a != nil && a[2]&flagTC == 0
}

// limitQuery returns the query "NAME TYPE [VARIANT]". The name is below example.
func limitQuery(text string) *dns.Msg {
	f := append(strings.Fields(text), "")
	m := new(dns.Msg).SetQuestion(f[0]+".example.", dns.StringToType[f[1]])
	switch f[2] {
	case "edns":
		m.SetEdns0(4096, true)
	case "ecs": // takes the slow path
		m.SetEdns0(1232, false).IsEdns0().Option = []dns.EDNS0{
			&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: net.IPv4(10, 1, 2, 0)},
		}
	case "edns1":
		m.SetEdns0(1232, false).IsEdns0().SetVersion(1)
	case "any-class":
		m.Question[0].Qclass = dns.ClassANY
	case "update":
		m.Opcode = dns.OpcodeUpdate
	case "twice":
		m.Question = append(m.Question, m.Question[0])
	}
	return m
}

// The queries of a line have equal answers, and those of different lines do not.
func TestEqualAnswers(t *testing.T) {
	s := newLimitedServer(t, Config{RateLimit: RateLimit{Responses: 1}, ECSTrusted: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}})
	for _, equal := range [][]string{
		{"www.shop A", "www.shop A", "wWw.SHoP A", "www.shop A edns", "www.shop A ecs", "www.shop A any-class"},
		{"www.shop AAAA", "www.shop AAAA ecs"},
		{"www.shop ANY", "WWW.shop ANY"},
		{"www.other A"},
		{"shop SOA"},
		{"alias.shop A"},
		{"a.wild.shop A", "b.wild.shop A", "c.d.wild.shop A", "*.wild.shop A", "e.wild.shop A ecs"},
		{"a.wilder.shop A"},
		{"a.to-other.shop A", "b.c.to-other.shop A"},
		{"a.old.shop A", "b.c.old.shop A"},
		{"cdn.shop A"},
		{"cdn.shop AAAA"},
		{"cdn.shop TLSA", "cdn.shop SSHFP", "cdn.shop URI"},
		{
			"a.shop A", "b.shop MX", "c.shop A ecs", "www.shop TXT", "a.wild.shop TXT", "alias.shop TXT",
			"a.sub.shop A", "b.sub.shop A ecs", "shop AXFR", "www.shop A edns1",
		},
		{"a.other A", "b.other A"},
		{"a.failed A", "b.failed A"},
		{"a.foreign A", "b.unknown MX", "www.shop A update", "www.shop A twice"},
	} {
		for i, text := range equal {
			if got := s.whole(victim, limitQuery(text)); got != (i == 0) {
				t.Errorf("%s, after %q: whole answer: %t", text, equal[:i], got)
			}
		}
	}
}

func TestClientNetworks(t *testing.T) {
	s := newLimitedServer(t, Config{RateLimit: RateLimit{Responses: 1, Exempt: []netip.Prefix{
		netip.MustParsePrefix("198.51.100.53/32"), netip.MustParsePrefix("2001:db8::53/128"),
	}}})
	q := limitQuery("www.shop A")
	for _, same := range [][]string{
		{"198.51.100.0", "198.51.100.255", "198.51.100.54", "::ffff:198.51.100.9"},
		{"198.51.101.0"},
		{"c633:6400::"}, // the octets of 198.51.100.0
		{"2001:db8::", "2001:db8:0:ff:ffff::1", "2001:db8::54"},
		{"2001:db8:0:100::"},
		{"0.0.0.1", "0.0.0.2"},
		{"172.32.0.0", "172.32.0.0"},
		{"100.128.0.0", "100.128.0.0"},
	} {
		for i, from := range same {
			if got := s.whole(from, q); got != (i == 0) {
				t.Errorf("%s, after %q: whole answer: %t", from, same[:i], got)
			}
		}
	}
	for _, from := range []string{
		"10.1.2.3", "172.31.255.255", "192.168.0.1", "100.64.0.0", "100.127.255.255", "127.0.0.2", "::1", "fd00::1", "::ffff:10.1.2.3",
		"198.51.100.53", "2001:db8::53",
	} {
		if first, second := s.whole(from, q), s.whole(from, q); !first || !second {
			t.Errorf("%s is not exempt", from)
		}
	}
}

func TestTruncatedAnswerIsTheQuestionAlone(t *testing.T) {
	s := newLimitedServer(t, Config{RateLimit: RateLimit{Responses: 1}})
	for text, size := range map[string]int{
		"wWw.shop A": 34, "www.shop AAAA edns": 34 + optLen, "www.other A ecs": 35 + optLen, "abc.shop A": 34, "www.shop A update": headerLen,
	} {
		q := limitQuery(text)
		s.ask(victim, q)
		packet := s.ask(victim, q)
		var a dns.Msg
		if err := a.Unpack(packet); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if len(packet) != size || !a.Truncated || a.Id != q.Id || size > headerLen && !slices.Equal(a.Question, q.Question) ||
			(a.IsEdns0() == nil) != (q.IsEdns0() == nil) {
			t.Errorf("%s: %d octets, want %d:\n%v", text, len(packet), size, &a)
		}
		if next := s.ask(victim, q); next != nil {
			t.Errorf("%s: the next answer was not dropped: %x", text, next)
		}
	}
}

func TestReconfigureRateLimit(t *testing.T) {
	s := newLimitedServer(t, Config{})
	for _, step := range []struct {
		name  string
		limit RateLimit
		want  int
	}{
		{"default", RateLimit{}, 500},
		{"a reload does not renew the limit", RateLimit{Responses: 500}, 0},
		{"exempt", RateLimit{Exempt: []netip.Prefix{netip.MustParsePrefix("198.51.0.0/16")}}, 600},
		{"lower", RateLimit{Responses: 20}, 20},
		{"off", RateLimit{Off: true}, 600},
		{"on again", RateLimit{}, 500},
	} {
		if err := s.Reconfigure(Config{RateLimit: step.limit}); err != nil {
			t.Fatal(err)
		}
		s.Set(s.view.Load().data)
		got := 0
		for range 600 {
			if s.whole(victim, limitQuery("www.shop A")) {
				got++
			}
		}
		if got != step.want {
			t.Errorf("%s: %d whole answers, want %d", step.name, got, step.want)
		}
	}
}

func TestLimitedNetworksAreReportedOncePerHour(t *testing.T) {
	s := newLimitedServer(t, Config{RateLimit: RateLimit{Responses: 1}})
	start := time.Date(2026, 12, 26, 12, 0, 0, 0, time.UTC)
	var many, got []string
	for i := range 100 {
		many = append(many, fmt.Sprintf("198.18.%d.1", i))
	}
	for _, step := range []struct {
		at      time.Duration
		clients []string
	}{
		{0, []string{victim, "2001:db8:1:2ff::1", "10.0.0.1"}},
		{time.Second, []string{victim}},
		{time.Minute, many},
		{time.Hour - 1, append([]string{victim}, many...)},
		{time.Hour, []string{victim}},
		{3 * time.Hour, nil},
	} {
		for _, from := range slices.Repeat(step.clients, 2) {
			s.ask(from, limitQuery("www.shop A"))
		}
		got = append(got, fmt.Sprint(s.Limited(start.Add(step.at))))
	}
	want := []string{
		"[198.51.100.0/24 2001:db8:1:200::/56] false",
		"[] false",
		"[198.18.0.0/24 198.18.1.0/24 198.18.2.0/24] true",
		"[] false",
		"[198.51.100.0/24] false",
		"[] false",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// The limit is that of the server, whichever socket and thread a query reaches. TCP has none.
func TestRateLimitOnTheWire(t *testing.T) {
	at := netip.MustParseAddrPort("127.0.0.1:0")
	s := newLimitedServer(t, Config{Listen: []netip.AddrPort{at, at}, Threads: 4, RateLimit: RateLimit{Responses: 10}})
	s.view.Load().set.limiter.exempt = exemptions{} // not even loopback
	run(t, s.Server)
	flooded := limitQuery("www.shop A")
	var whole, truncated int
	for i := range 20 {
		c, err := dns.Dial("udp", s.Addrs()[i%2].String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		other := limitQuery([]string{"ns1.shop A", "ns1.other A"}[i%2]) // each ten times
		for _, q := range []*dns.Msg{flooded, flooded, flooded, other} {
			if err := c.WriteMsg(q); err != nil {
				t.Fatal(err)
			}
		}
		for {
			a, err := c.ReadMsg()
			if err != nil {
				t.Fatal(err)
			}
			if a.Question[0] != flooded.Question[0] {
				break // the thread has handled the queries before it
			}
			if a.Truncated {
				truncated++
			} else {
				whole++
			}
		}
	}
	if whole != 10 || truncated != 25 {
		t.Errorf("%d whole and %d truncated answers to 60 queries, want 10 and 25", whole, truncated)
	}
	c := dns.Client{Net: "tcp", Timeout: time.Minute}
	if a, _, err := c.Exchange(flooded, s.Addrs()[0].String()); err != nil || len(a.Answer) != 1 {
		t.Errorf("over TCP: %v, %v", a, err)
	}
}

// Exempt clients, limited clients and packets without an answer share a batch.
func TestRateLimitInMixedBatch(t *testing.T) {
	s := newLimitedServer(t, Config{RateLimit: RateLimit{Responses: 1}})
	for i, p := range []struct{ from, query string }{
		{"10.0.0.1", "www.shop A"},
		{victim, "www.shop A edns"},
		{victim, "alias.shop A"},
		{victim, "www.shop A"}, // cut off below
		{victim, "www.shop A edns"},
		{victim, "www.shop A"},
		{victim, "alias.shop A"},
		{"203.0.113.1", "www.shop A"},
	} {
		packet, err := limitQuery(p.query).Pack()
		if err != nil {
			t.Fatal(err)
		}
		s.thread.from[i].setAddr(netip.MustParseAddr(p.from))
		s.thread.headers[i].len = uint32(copy(s.thread.packet(i), packet))
	}
	s.thread.headers[3].len = 2
	s.thread.respond(s.view.Load(), 8)
	for i, want := range []int{50, 61, 70, 0, 45, 0, 36, 50} {
		if got := int(s.thread.vectors[i].Len); got != want {
			t.Errorf("answer %d has %d octets, want %d", i, got, want)
		}
	}
}

func TestNoAllocationsInRateLimit(t *testing.T) {
	s := newLimitedServer(t, Config{RateLimit: RateLimit{Responses: 10}})
	s.Set(benchData(t))
	var now millis
	s.clock = func() millis { now += 2 * rateWindow; return now } // each batch has answers below and above the limit
	for i := range batch {
		s.thread.from[i].setAddr(netip.MustParseAddr(victim))
	}
	for _, q := range benchQuestions {
		packet := prepare(t, q.qname, q.qtype).ask
		if n := testing.AllocsPerRun(100, func() { s.respond(packet, batch) }); n != 0 {
			t.Errorf("%s: %v allocations", q.name, n)
		}
	}
}

// BenchmarkRateLimit is the work on a batch from many networks, but for the system calls.
func BenchmarkRateLimit(b *testing.B) {
	for _, name := range []string{"www", "absent"} {
		for _, off := range []bool{true, false} {
			b.Run(fmt.Sprintf("%s/off=%t", name, off), func(b *testing.B) {
				s := newLimitedServer(b, Config{RateLimit: RateLimit{Off: off}})
				packet := prepare(b, name+".shop.example.", dns.TypeA).ask
				for n := 0; b.Loop(); {
					for i := range batch {
						n++
						s.thread.from[i].setAddr(netip.AddrFrom4([4]byte{16 + byte(n>>16&15), byte(n >> 8), byte(n), 1}))
					}
					s.respond(packet, batch)
				}
			})
		}
	}
}
