package transfer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"
	"pgregory.net/rapid"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

func TestAddressesOfSteeredNames(t *testing.T) {
	weighted := choiceOf("192.0.2.1", "192.0.2.2", "192.0.2.3")
	weighted.A[0].Weight, weighted.A[1].Weight, weighted.A[2].Weight = 3, 1, 3
	failing := answerOf(policy.Choice{})
	failing.Fail, failing.Last = true, new(choiceOf("192.0.2.7"))
	for name, test := range map[string]struct {
		answer *policy.Answer
		want   string
	}{
		"both families": {answerOf(choiceOf("192.0.2.2", "192.0.2.1", "2001:db8::1")), "30 192.0.2.1, 30 192.0.2.2, 30 2001:db8::1"},
		"weighted":      {answerOf(weighted), "30 192.0.2.1, 30 192.0.2.3"},
		"nearest":       {answerOf(choiceOf("192.0.2.1"), choiceOf("192.0.2.2")), "30 192.0.2.1"},
		"servfail":      {failing, "30 192.0.2.7"},
	} {
		var found []string
		for _, rr := range parsed(t, nextVersion(nil, wwwContent(t, testZone(t, "www A 192.0.2.99\n", www), test.answer), 5).full) {
			if rr.Header().Name == www {
				found = append(found, fmt.Sprint(rr.Header().Ttl, " ", dns.Field(rr, 1)))
			}
		}
		if got := strings.Join(found, ", "); got != test.want {
			t.Errorf("%s: found %s, expected %s", name, got, test.want)
		}
	}
}

func TestNoContentWithoutAnswers(t *testing.T) {
	for _, r := range []*policy.Revision{nil, {}, {Answers: map[string]*policy.Answer{www: {Fail: true}}}} {
		if _, err := NewContent(testZone(t, "", www), r, nil); err == nil {
			t.Errorf("%+v has a content", r)
		}
	}
}

// secondaryZone applies transfers strictly: it fails if a deleted record is missing, or an added one present.
type secondaryZone map[string]bool

func (z secondaryZone) apply(t fataler, transfer []dns.RR) {
	adding := true
	if transfer[1].Header().Rrtype == dns.TypeSOA {
		transfer = transfer[1:]
	} else {
		clear(z)
		adding = false
	}
	for _, rr := range transfer[:len(transfer)-1] {
		if rr.Header().Rrtype == dns.TypeSOA {
			adding = !adding
		}
		if z[rr.String()] == adding {
			t.Fatal("adding: ", adding, ", but present: ", adding, ": ", rr)
		}
		z[rr.String()] = true
		if !adding {
			delete(z, rr.String())
		}
	}
}

// TestIncrementalTransfers changes records, steered names, answers, overrides, keys and days. An IXFR from each
// version must lead to the newest one, and digests must be equal exactly for equal records.
func TestIncrementalTransfers(t *testing.T) {
	tier.Soak(t, 10*time.Second, tier.AlsoTest, tier.Seeded)
	var keys []*zones.Key
	for range 2 {
		keys = append(keys, must(zones.GenerateKey(origin, t.TempDir(), dns.ED25519))(t))
	}
	lines := []string{"www TXT a", "www A 192.0.2.9", "a.b 5 TXT a", "b MX 1 ns", "sub NS ns.sub\nns.sub A 192.0.2.8", "* TXT w", "z A 192.0.2.9", "z A 192.0.2.10"}
	some := func(t *rapid.T, of ...string) []string {
		return rapid.SliceOfDistinct(rapid.SampledFrom(of), rapid.ID).Draw(t, "some")
	}
	rapid.Check(t, func(t *rapid.T) {
		var (
			z           *zones.Zone
			editor      zones.Editor
			c           *Content
			v           *version
			secondaries []secondaryZone
			texts       = map[[32]byte]string{}
			digests     = map[string][32]byte{}
		)
		for serial := range uint32(5) {
			steered := []string{www, origin, "*.x." + origin}
			if z == nil || rapid.Bool().Draw(t, "reload") {
				z = testZone(t, strings.Join(some(t, lines...), "\n")+"\n", some(t, steered...)...)
				if n := rapid.IntRange(0, 2).Draw(t, "keys"); n > 0 {
					z = z.Sign(zones.NewSigner(keys[:n], time.Date(2030, 1, rapid.IntRange(1, 3).Draw(t, "day"), 12, 0, 0, 0, time.UTC)), nil, zones.Options{})
				}
			}
			r := &policy.Revision{Answers: map[string]*policy.Answer{}}
			for _, name := range steered {
				r.Answers[name] = answerOf(choiceOf(some(t, "192.0.2.9", "192.0.2.1", "2001:db8::1")...))
			}
			r.Records = map[string]policy.Records{}
			for _, label := range some(t, "z", "ns.sub", "www", "a.b") {
				address := netip.MustParseAddr(rapid.SampledFrom([]string{"192.0.2.7", "2001:db8::7"}).Draw(t, "address"))
				r.Records[label+"."+origin] = policy.Records{Addresses: []netip.Addr{address}, TTL: 9, Texts: some(t, "x", "y")}
			}
			edited := editor.Apply([]*zones.Zone{z}, r.Records)[0]
			c = must(NewContent(edited, r, c))(t)
			text := fmt.Sprint(parsed(t, nextVersion(nil, must(NewContent(edited, r, nil))(t), 0).full))
			if other, seen := texts[c.Digest()]; seen && other != text {
				t.Fatal("two contents have the same digest")
			}
			texts[c.Digest()] = text
			if edited == z { // the digest also has the records of the file that an override hides
				if other, seen := digests[text]; seen && other != c.Digest() {
					t.Fatal("one content has two digests")
				}
				digests[text] = c.Digest()
			}

			v = nextVersion(v, c, serial-2) // wraps around
			newest := secondaryZone{}
			newest.apply(t, parsed(t, v.full))
			for i, old := range secondaries {
				transfer := parsed(t, v.since(uint32(i)-2))
				if transfer[1].Header().Rrtype != dns.TypeSOA {
					t.Fatal("not incremental")
				}
				old = maps.Clone(old)
				old.apply(t, transfer)
				if diff := cmp.Diff(newest, old); diff != "" {
					t.Fatal(diff)
				}
			}
			secondaries = append(secondaries, newest)
		}
	})
}

func TestHistory(t *testing.T) {
	z := testZone(t, "", www)
	content := func(n uint32) *Content { return wwwContent(t, z, answerOf(choiceOf(fmt.Sprint("192.0.2.", n)))) }
	var v *version
	expect := func(serials ...uint32) {
		t.Helper()
		var found []uint32
		for serial := range uint32(200) {
			if parsed(t, v.since(serial))[1].Header().Rrtype == dns.TypeSOA {
				found = append(found, serial)
			}
		}
		if !slices.Equal(found, serials) {
			t.Errorf("serial %d has differences from %v, expected %v", v.serial, found, serials)
		}
	}
	var all []uint32
	for serial := range uint32(150) {
		v, all = nextVersion(v, content(serial), serial), append(all, serial)
	}
	expect(all[49:149]...)
	v = nextVersion(v, content(149), 149)
	expect(all[49:149]...)
	v = nextVersion(v, content(1), 149) // a disk was lost
	expect()
	v = nextVersion(v, content(2), 150)
	expect()
	v = nextVersion(v, content(3), 151)
	expect(150)
}

func TestHistoryIsBounded(t *testing.T) {
	large := &difference{records: make(records, maxHistory/2)}
	if kept := newest([]*difference{large, large, large}); len(kept) != 2 {
		t.Errorf("found %d differences, expected 2", len(kept))
	}
}
