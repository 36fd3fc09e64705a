package dnsserver

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// signedData returns d with all zones signed.
func signedData(t failer, d Data) Data {
	d.Zones = slices.Clone(d.Zones)
	for i, z := range d.Zones {
		d.Zones[i] = signZone(t, z)
	}
	for _, a := range d.Revision.Answers {
		if a != nil {
			a.FullTTL, a.FullNegTTL = 30, 20
		}
	}
	return d
}

// signZone signs a zone with a new key.
func signZone(t failer, z *zones.Zone) *zones.Zone {
	dir, err := os.MkdirTemp("", "key")
	if err != nil {
		t.Fatalf("%v", err)
	}
	defer os.RemoveAll(dir)
	key, err := zones.GenerateKey(z.Name(), dir, dns.ECDSAP256SHA256)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return z.Sign(zones.NewSigner([]*zones.Key{key}, time.Now()), nil, zones.Options{})
}

// failer is a test or a run of rapid.
type failer interface{ Fatalf(string, ...any) }

func withDO(size uint16) func(*dns.Msg) { return func(m *dns.Msg) { m.SetEdns0(size, true) } }

// verifySignatures fails unless each RRset of a signed zone in the answer and authority sections has a
// valid signature. Only the NS records of a referral and the CNAMEs from a DNAME have none.
func verifySignatures(t failer, v *view, m *dns.Msg) {
	var all []dns.RR
	for _, rr := range slices.Concat(m.Answer, m.Ns) {
		rr = dns.Copy(rr)
		rr.Header().Name = strings.ToLower(rr.Header().Name) // Verify compares it with the signer's name
		all = append(all, rr)
	}
	hasDNAME := slices.ContainsFunc(all, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeDNAME })
	for i, rr := range all {
		h := rr.Header()
		if h.Rrtype == dns.TypeRRSIG || h.Rrtype == dns.TypeNS && i >= len(m.Answer) || h.Rrtype == dns.TypeCNAME && hasDNAME {
			continue
		}
		end := i + slices.IndexFunc(all[i:], func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeRRSIG })
		if end < i {
			t.Fatalf("%v has no signature in\n%v", rr, m)
		}
		start := i
		for start > 0 && all[start-1].Header().Rrtype == h.Rrtype && all[start-1].Header().Name == h.Name {
			start--
		}
		sig := all[end].(*dns.RRSIG)
		if err := sig.Verify(zoneKey(t, v, sig.SignerName), all[start:end]); err != nil || sig.Hdr.Ttl != h.Ttl || sig.OrigTtl < h.Ttl {
			t.Fatalf("the signature of %v is wrong (%v) in\n%v", rr, err, m)
		}
	}
}

func zoneKey(t failer, v *view, name string) *dns.DNSKEY {
	z := v.zones[slices.IndexFunc(v.zones, func(z *zoneAnswers) bool { return zones.NameText(z.apex) == name })]
	set, _ := z.zone.RRset(z.apex, dns.TypeDNSKEY)
	key, _, err := dns.UnpackRR(appendSet(nil, z.apex, set.TTL, &set), 0)
	if err != nil {
		t.Fatalf("the key of %s: %v", name, err)
	}
	return key.(*dns.DNSKEY)
}

// outline is brief without signatures and the data of SOA records.
func outline(m *dns.Msg) string {
	lines := slices.DeleteFunc(strings.Split(brief(m), "\n"), func(l string) bool { return strings.Contains(l, " IN RRSIG ") })
	return strings.NewReplacer(" ns1~ hostmaster~ 7 3600 600 86400 60", "", " shop.example.", " @", " IN", "", " RRSIG NSEC", "").
		Replace(strings.Join(lines, "; "))
}

func TestSignedRules(t *testing.T) {
	d := rulesData(t)
	d.Revision.Answers["near.shop.example."].Choices[1].AAAA = []policy.Member{{Addrs: ips("2001:db8::51")}}
	v := newView(rulesConfig, signedData(t, d))
	const apexNSEC = "ns @ 60 NSEC _sip._tcp~ NS SOA MX DNSKEY CDS CDNSKEY"
	for _, tt := range []struct{ why, name, typ, want string }{
		{"no additional addresses", "shop.example.", "MX", "NOERROR aa; an @ 300 MX 10 mail~"},
		{"NODATA", "mail~", "TXT", "NOERROR aa; ns @ 60 SOA; ns mail~ 60 NSEC many~ A AAAA"},
		{"NXDOMAIN", "mail2~", "A", "NXDOMAIN aa; ns @ 60 SOA; ns mail~ 60 NSEC many~ A AAAA; " + apexNSEC},
		{"one record denies name and wildcard", "x.mail~", "A", "NXDOMAIN aa; ns @ 60 SOA; ns mail~ 60 NSEC many~ A AAAA"},
		{"empty non-terminal behind a steered name", "ent~", "A", "NOERROR aa; ns @ 60 SOA; ns empty~ 5 NSEC deep.ent~"},
		{"wildcard", "a.b.wild~", "A", "NOERROR aa; an a.b.wild~ 300 A 192.0.2.4; ns *.wild~ 60 NSEC www~ A MX"},
		{"referral", "x.sub~", "DS", "NOERROR; ns sub~ 300 NS ns.sub~; ns sub~ 300 NS ns.elsewhere.net.; ns sub~ 300 DS 1 8 2 " +
			strings.Repeat("0", 64) + "; ar ns.sub~ 300 A 192.0.2.53"},
		{"the parent denies DS", "child~", "DS", "NOERROR aa; ns @ 60 SOA; ns child~ 60 NSEC empty~ NS"},
		{"steered", "steered~", "A", "NOERROR aa; an steered~ 10 A 203.0.113.1"},
		{"steered NODATA", "steered~", "AAAA", "NOERROR aa; ns @ 5 SOA; ns steered~ 5 NSEC sub~ A TXT"},
		{"another group has IPv6", "near~", "TXT", "NOERROR aa; ns @ 5 SOA; ns near~ 5 NSEC new~ A AAAA"},
		{"but this client has none", "near~", "AAAA", "NOERROR aa; ns @ 5 SOA; ns near~ 5 NSEC new~ A"},
		{"a failure is no NODATA", "fails~", "NSEC", "NOERROR aa; an fails~ 5 NSEC grow~ A AAAA"},
		{"ANY without addresses", "empty~", "ANY", "NOERROR aa; an empty~ 5 NSEC deep.ent~"},
		{"NSEC beside a CNAME", "alias~", "NSEC", "NOERROR aa; an alias~ 60 NSEC *.any~ CNAME"},
	} {
		m := reply(t, v, ask{name: strings.Replace(tt.name, "~", ".shop.example.", 1), typ: tt.typ, edit: withDO(1232)})
		verifySignatures(t, v, m)
		if got := outline(m); got != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", tt.why, got, tt.want)
		}
	}
	if m := reply(t, v, ask{name: "alias.shop.example.", typ: "RRSIG"}); len(m.Answer) != 1 || m.Answer[0].Header().Rrtype != dns.TypeRRSIG {
		t.Errorf("RRSIG without the DO bit: %v", m)
	}
	if got := brief(reply(t, v, ask{name: "absent.shop.example.", typ: "A"})); got != "NXDOMAIN aa\n"+soa60 {
		t.Errorf("without the DO bit: %s", got)
	}
	long := strings.Repeat("m", 60) + ".shop.example."
	if m := reply(t, v, ask{name: long, typ: "A", edit: withDO(512)}); !m.Truncated || len(m.Ns) > 0 {
		t.Errorf("a proof that does not fit: %v", m)
	}
}

// signatureOf returns the first octet of the signature of a steered name's A records. Its address
// shows whether the records were signed again.
func signatureOf(s *steered) *byte {
	return &slices.Collect(s.choices[0][dns4].signatures[0].Each)[0][0]
}

func TestOnlyChangedRecordsAreSigned(t *testing.T) {
	unsigned := manySteered(t, 1)
	d := signedData(t, unsigned)
	v := newView(Config{}, d)
	const name = "s0.shop.example."

	lowered := *d.Revision.Answers[name]
	lowered.TTL, lowered.NegTTL = 2, 2
	d.Revision = d.Revision.Next(map[string]*policy.Answer{name: &lowered})
	d.Serials = map[string]uint32{"shop.example.": 4711}
	w := nextView(v, d)
	if signatureOf(w.steered[0]) != signatureOf(v.steered[0]) || w.zones[0] != v.zones[0] {
		t.Error("a lowered TTL was signed again, or a serial compiled the zone")
	}
	moved := nextView(w, changed(d, name, "192.0.2.7"))
	d.Zones = signedData(t, unsigned).Zones // with another key
	for _, v := range []*view{w, moved, nextView(w, d)} {
		for _, typ := range []string{"A", "AAAA"} {
			m := reply(t, v, ask{name: name, typ: typ, edit: withDO(1232)})
			verifySignatures(t, v, m)
			if got := brief(m); !strings.Contains(got, " 2 IN RRSIG") || typ == "AAAA" && !strings.Contains(got, " 4711 ") {
				t.Errorf("want a TTL of 2 and the serial 4711:\n%s", got)
			}
		}
	}
}

// A flood of names that do not exist must not limit the answers from a wildcard.
func TestSignedWildcardsHaveTheirOwnRateLimit(t *testing.T) {
	v := newView(Config{}, signedData(t, benchData(t)))
	r := newResponder(v, udp)
	subject := func(name string) uint64 {
		p := prepare(t, name+".shop.example.", dns.TypeA).withDO()
		return r.q.subject(v, p.buf[:p.respond(r, v)])
	}
	if a, b, absent := subject("a.wild"), subject("b.wild"), subject("a"); a != b || a == absent || absent != subject("b") {
		t.Errorf("subjects: %x and %x for the wildcard, %x for NXDOMAIN", a, b, absent)
	}
}

func TestLargeFailoverDelaysNoOtherChange(t *testing.T) {
	d := signedData(t, manySteered(t, 100))
	s, err := New(Config{}, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	has := func(name, address string) bool {
		v := s.view.Load()
		m := reply(t, v, ask{name: name, typ: "A", edit: withDO(1232)})
		verifySignatures(t, v, m)
		return strings.Contains(m.String(), "\t"+address+"\n")
	}
	s.Set(d)
	for i := range 90 {
		d = changed(d, fmt.Sprintf("s%d.shop.example.", i), "192.0.2.7")
	}
	s.Set(d)
	s.Set(changed(changed(d, "s99.shop.example.", "192.0.2.8"), "s2.shop.example.", "192.0.2.9"))
	if has("s1.shop.example.", "192.0.2.7") || !has("s99.shop.example.", "192.0.2.8") {
		t.Error("expected the small change before the large one")
	}
	s.signPending()
	if !has("s1.shop.example.", "192.0.2.7") || !has("s2.shop.example.", "192.0.2.9") || len(s.view.Load().unsigned) > 0 {
		t.Error("expected the newest answer of each name")
	}

	// Updates arrive faster than the names are signed.
	var editor zones.Editor
	files := d.Zones
	update := func(value string) {
		d.Zones = editor.Apply(files, map[string]policy.Records{"_acme-challenge.shop.example.": {Texts: []string{value}}})
		s.Set(d)
	}
	for i := range 90 {
		d = changed(d, fmt.Sprintf("s%d.shop.example.", i), "192.0.2.6")
	}
	s.Set(d)
	update("a")
	if has("s1.shop.example.", "192.0.2.6") {
		t.Error("the update has waited for the signatures of the failover")
	}
	signed := s.view.Load()
	signed.signUnsigned(func() {})
	update("b")
	s.serveSigned(signed)
	v := s.view.Load()
	if !has("s1.shop.example.", "192.0.2.6") || len(v.unsigned) > 0 {
		t.Error("the update has discarded the signatures of the failover")
	}
	if slices.ContainsFunc(v.steered, func(name *steered) bool { return name.zone != v.zones[0] }) {
		t.Error("a name is answered from a former edition of its zone")
	}
}

// BenchmarkFailoverOf1000 changes the A, AAAA and NSEC records of 1,000 names at once.
func BenchmarkFailoverOf1000(b *testing.B) {
	for kind, d := range map[string]Data{"unsigned": manySteered(b, 1000), "signed": signedData(b, manySteered(b, 1000))} {
		other, answers := d, maps.Clone(d.Revision.Answers)
		for name, a := range answers {
			moved := *a
			moved.Choices = []policy.Choice{{A: []policy.Member{{Addrs: ips("192.0.2.7")}}, AAAA: []policy.Member{{Addrs: ips("2001:db8::7")}}}}
			answers[name] = &moved
		}
		other.Revision = d.Revision.Next(answers)
		b.Run(kind, func(b *testing.B) {
			v := newView(Config{}, d)
			for b.Loop() {
				nextView(v, other)
			}
		})
	}
}
