package transfer

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	origin = "shop.example."
	www    = "www.shop.example."
)

// fataler is a test, or a property of rapid.
type fataler interface{ Fatal(args ...any) }

func must[T any](value T, err error) func(fataler) T {
	return func(t fataler) T {
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

// testZone returns a zone with some more records and steered names.
func testZone(t fataler, text string, steered ...string) *zones.Zone {
	head := "$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 300\n@ NS ns\nns A 192.0.2.53\n"
	z, _, err := zones.Parse(origin, strings.NewReader(head+text), "zone", zones.Options{})
	return must(must(z, err)(t).WithNames(steered...))(t)
}

// choiceOf returns a choice with one member for each address.
func choiceOf(addresses ...string) (c policy.Choice) {
	for _, text := range addresses {
		if m := (policy.Member{Addrs: []netip.Addr{netip.MustParseAddr(text)}}); m.Addrs[0].Is4() {
			c.A = append(c.A, m)
		} else {
			c.AAAA = append(c.AAAA, m)
		}
	}
	return c
}

func answerOf(choices ...policy.Choice) *policy.Answer {
	return &policy.Answer{TTL: 1, NegTTL: 1, FullTTL: 30, FullNegTTL: 30, Choices: choices}
}

func wwwContent(t fataler, z *zones.Zone, a *policy.Answer) *Content {
	return must(NewContent(z, &policy.Revision{Answers: map[string]*policy.Answer{www: a}}, nil))(t)
}

// parsed returns the records of a transfer.
func parsed(t fataler, transfer func(func(records) bool)) (all []dns.RR) {
	for some := range transfer {
		for record := range some.all() {
			rr, _, err := dns.UnpackRR(slices.Clone(record), 0)
			all = append(all, must(rr, err)(t))
		}
	}
	return all
}
