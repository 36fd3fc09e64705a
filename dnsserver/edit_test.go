package dnsserver

import (
	"bytes"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

func drawRecords(t *rapid.T, apexes []string) map[string]policy.Records {
	records := map[string]policy.Records{}
	for range rapid.IntRange(0, 6).Draw(t, "overrides") {
		r := policy.Records{TTL: 9, KeepOther: rapid.Bool().Draw(t, "keep")}
		r.Addresses = ips(rapid.SampledFrom([][]string{nil, {"192.0.2.99"}, {"2001:db8::99"}, {"192.0.2.98", "192.0.2.99", "2001:db8::99"}}).Draw(t, "addresses")...)
		r.Texts = rapid.SampledFrom([][]string{nil, {"a", "b"}}).Draw(t, "texts")
		records[drawName(t, rapid.SampledFrom(apexes).Draw(t, "apex"))] = r
	}
	return records
}

// The fast path has compiled answers, and the slow path reads the zone. They differ if an edit has
// missed an answer with its records: that of an alias, or one with additional addresses.
func TestEditsReachAllAnswers(t *testing.T) {
	tier.Soak(t, 10*time.Second, tier.AlsoTest, tier.Seeded)
	rapid.Check(t, func(t *rapid.T) {
		d, apexes := drawData(t)
		files := d.Zones
		allSigned := !slices.ContainsFunc(files, func(z *zones.Zone) bool { return z.Signer() == nil })
		var editor zones.Editor
		v := newView(Config{}, d)
		for range 3 {
			d.Zones = editor.Apply(files, drawRecords(t, apexes))
			v = nextView(v, d)
			compareSpecials(t, *v)
			for _, z := range d.Zones {
				z.Walk(func(owner []byte, _ []zones.RRset, _ zones.NodeFlags) bool {
					name := strings.Replace(zones.NameText(owner), "*", "any", 1)
					for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeMX, dns.TypeNS, dns.TypeSRV, dns.TypeTXT} {
						m := new(dns.Msg).SetQuestion(name, qtype)
						comparePaths(t, v, m)
						if signed := comparePaths(t, v, m.SetEdns0(4096, true)); allSigned && qtype <= dns.TypeAAAA && qtype != dns.TypeMX {
							verifySignatures(t, v, signed)
						}
					}
					return true
				})
			}
		}
	})
}

// compareSpecials expects that the specials of a view are those that its zones give anew.
func compareSpecials(t failer, v view) {
	got := v.special
	want := v.settle()
	same := func(a, b special) bool { return a.zone == b.zone && reflect.DeepEqual(a, b) }
	sameNSEC := func(a, b *signedSet) bool { return reflect.DeepEqual(a, b) }
	if !slices.EqualFunc(got.entries, want.entries, same) || !maps.EqualFunc(got.hidden, want.hidden, sameNSEC) {
		t.Fatalf("found the specials %v, expected %v", got, want)
	}
}

// comparePaths returns the answer to a question, which both paths must agree on.
func comparePaths(t failer, v *view, question *dns.Msg) *dns.Msg {
	packet, _ := question.Pack()
	a := askBoth(v, packet, tcp, netip.IPv6Loopback(), 0)
	var fast, slow dns.Msg
	if err := slow.Unpack(a.slow); err != nil {
		t.Fatalf("%v: %v", question.Question, err)
	}
	if a.fastOK && !bytes.Equal(a.fast, a.slow) {
		t.Fatalf("fast (%v)\n%v\nslow\n%v", fast.Unpack(a.fast), &fast, &slow)
	}
	return &slow
}

// The answers with an override are those of a file with its addresses.
func TestEditedZoneAnswersLikeItsFile(t *testing.T) {
	const head = "$TTL 9\n@ SOA ns hostmaster 1 3600 600 86400 9\n@ NS ns\nns A 192.0.2.53\n@ MX 10 host\nalias CNAME host\nfar CNAME any.w\nsub NS ns.sub\n"
	for name, test := range map[string]struct {
		before, after, owner string
		keepOther            bool
	}{
		"one family":       {"host A 192.0.2.1\nhost AAAA ::1\nhost TXT x", "host A 192.0.2.9\nhost TXT x", "host", false},
		"keep other":       {"host A 192.0.2.1\nhost AAAA ::1", "host A 192.0.2.9\nhost AAAA ::1", "host", true},
		"new family":       {"host AAAA ::1", "host A 192.0.2.9", "host", false},
		"apex":             {"@ A 192.0.2.1", "@ A 192.0.2.9", "", false},
		"wildcard":         {"*.w A 192.0.2.1", "*.w A 192.0.2.9", "*.w", false},
		"above a wildcard": {"w A 192.0.2.1\n*.w A 192.0.2.2", "w A 192.0.2.9\n*.w A 192.0.2.2", "w", false},
		"glue":             {"ns.sub A 192.0.2.1", "ns.sub A 192.0.2.9", "ns.sub", false},
		"removed":          {"*.w A 192.0.2.1", "*.w A 192.0.2.1\nhost.any.w A 192.0.2.9", "host.any.w", false},
		"now a CNAME":      {"host CNAME ns", "host A 192.0.2.9", "host", false},
		"now delegated":    {"", "", "host.sub", false},
	} {
		for _, signed := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " signed=", signed), func(t *testing.T) {
				const apex = "shop.example."
				glue := "\n"
				if name != "glue" {
					glue = "\nns.sub A 192.0.2.54\n"
				}
				before, after := mustZone(t, apex, head+test.before+glue), mustZone(t, apex, head+test.after+glue)
				if signed {
					before = signZone(t, before)
					after = after.Sign(before.Signer(), nil, zones.Options{})
				}
				owner := strings.TrimPrefix(test.owner+"."+apex, ".")
				edited := new(zones.Editor).Apply([]*zones.Zone{before}, map[string]policy.Records{
					owner: {Addresses: ips("192.0.2.9"), KeepOther: test.keepOther, TTL: 9},
				})
				got := nextView(newView(Config{}, Data{Zones: []*zones.Zone{before}}), Data{Zones: edited})
				want := newView(Config{}, Data{Zones: []*zones.Zone{after}})
				for _, label := range []string{"", "host.", "hosu.", "alias.", "far.", "w.", "any.w.", "host.any.w.", "host.sub."} {
					for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeMX, dns.TypeTXT, dns.TypeNSEC} {
						m := new(dns.Msg).SetQuestion(label+apex, qtype).SetEdns0(4096, true)
						if got, want := comparePaths(t, got, m).String(), comparePaths(t, want, m).String(); got != want {
							t.Errorf("got\n%s\nwant\n%s", got, want)
						}
					}
				}
			})
		}
	}
}

func TestEditCompilesNoOtherName(t *testing.T) {
	var text strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&text, "h%d A 192.0.2.1\nc%[1]d CNAME h%[1]d\n", i)
	}
	files := []*zones.Zone{mustZone(t, "shop.example.", "$TTL 9\n@ SOA h1 hostmaster 1 3600 600 86400 9\n@ NS h1\n"+text.String())}
	v := newView(Config{}, Data{Zones: files})
	var editor zones.Editor
	compiled := 0
	for _, records := range []map[string]policy.Records{{"h7.shop.example.": {Addresses: ips("192.0.2.9")}}, nil} {
		v = v.next(Data{Zones: editor.Apply(files, records)}, func() { compiled++ })
	}
	if compiled != 2 {
		t.Errorf("%d names were compiled, expected the name and its alias", compiled)
	}
}
