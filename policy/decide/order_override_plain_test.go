package decide

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/scloudstack/pharos/policy"
)

const vpn = "vpn.example."

// withPlainNames returns a state whose zone example. has these names, beside the steered s0000.example.
func withPlainNames(t *testing.T) (*State, time.Time, map[string]policy.PlainName) {
	s, now := twoSites(t)
	file := map[string]policy.PlainName{
		vpn:              {Addresses: addrs("192.0.2.1", "2001:db8::1"), TTL: 3600, Hints: true},
		"alias.example.": {Alias: vpn},
		"any.w.example.": {Wildcard: "*.w.example."},
		"x.sub.example.": {Cut: "sub.example."},
	}
	Step(s, ZonesLoaded{Find: func(name string) policy.PlainName {
		p := file[name]
		p.Zone = "example."
		return p
	}}, now)
	return s, now, file
}

func overrideOrder(key string, v *policy.Override) policy.Order {
	return policy.Order{Kind: policy.KindOverride, Key: key, Override: v, Clear: v == nil, Author: "ann", Reason: "test"}
}

func giveOrder(t *testing.T, s *State, o policy.Order, now time.Time) policy.Preview {
	t.Helper()
	p, err := s.PreviewOrder(o, now)
	if err != nil {
		t.Fatal(err)
	}
	Step(s, Ordered(p.Entries), now)
	return p
}

func TestOverrideOfAPlainName(t *testing.T) {
	s, now, file := withPlainNames(t)
	steered := s.rev.Answers["s0000.example."]
	o := overrideOrder("name/VPN.example", &policy.Override{Addresses: addrs("192.0.2.9")})
	o.For = time.Hour
	p := giveOrder(t, s, o, now)
	want := policy.Preview{
		Role:  policy.Approve,
		Names: []policy.PreviewName{{Name: vpn, Before: "192.0.2.1 2001:db8::1 (zone file, TTL 1h)", After: "192.0.2.9 (override, TTL 10s)", Changed: true}},
		Warnings: []string{
			"resolvers can keep the former answer of vpn.example. for its TTL of 1h",
			"vpn.example. will have no AAAA records (NODATA)",
			"an HTTPS or SVCB record has address hints for vpn.example., which some clients use instead: remove them from the zone file",
		},
	}
	if diff := cmp.Diff(want, p, cmpopts.IgnoreFields(p, "Entries"), cmpopts.EquateEmpty()); diff != "" {
		t.Error(diff)
	}
	records := map[string]policy.Records{vpn: {Addresses: addrs("192.0.2.9"), TTL: 10}}
	if diff := cmp.Diff(records, s.rev.Records); diff != "" || s.rev.Answers["s0000.example."] != steered {
		t.Errorf("the service has %v; records: %s", s.rev.Answers, diff)
	}

	// Neither an override of all services nor another file changes it.
	giveOrder(t, s, overrideOrder("all", &policy.Override{Addresses: addrs("192.0.2.77"), Unlisted: true}), now)
	giveOrder(t, s, overrideOrder("all", nil), now)
	delete(file, vpn)
	ex, err := s.Explain(policy.Query{Name: vpn}, now)
	if err != nil || !slices.Equal(ex.A, []string{"192.0.2.9"}) || ex.Override == nil || !cmp.Equal(records, s.rev.Records) {
		t.Errorf("explanation %+v, error %v, records %v", ex, err, s.rev.Records)
	}
	if p, err := s.PreviewOrder(overrideOrder("name/"+vpn, nil), now); err != nil || p.Role != policy.Approve || p.Names[0].After != "no address" {
		t.Errorf("its end: %+v, error %v", p, err)
	}
	if names := s.PreviewDiscard(p.Entries, now).Names; len(names) != 1 || names[0].Name != vpn || !names[0].Changed {
		t.Errorf("the revocation of its author's key: %+v", names)
	}
	file[vpn] = policy.PlainName{Cut: vpn}
	if status := s.Status(now).Overrides[0]; !strings.Contains(status.Problem, "refers to other data") || len(status.Names) > 0 {
		t.Errorf("after a delegation: %+v", status)
	}

	fx := Step(s, Tick{}, now.Add(time.Hour))
	if s.rev.Records != nil || !slices.ContainsFunc(fx.Changes, func(c Change) bool { return c.Subject == "name/"+vpn && c.After == "ended" }) {
		t.Errorf("after its expiry: records %v, changes %v", s.rev.Records, fx.Changes)
	}
}

func TestKeptFamilyHasTheTTLOfItsFile(t *testing.T) {
	s, now, _ := withPlainNames(t)
	giveOrder(t, s, overrideOrder("name/"+vpn, &policy.Override{Addresses: addrs("192.0.2.9"), KeepOther: true}), now)
	p := giveOrder(t, s, overrideOrder("name/"+vpn, &policy.Override{Addresses: addrs("192.0.2.9", "2001:db8::9")}), now)
	if !slices.Contains(p.Warnings, "resolvers can keep the former answer of vpn.example. for its TTL of 1h") {
		t.Errorf("warnings: %q", p.Warnings)
	}
}

func TestNamesThatCannotBeOverridden(t *testing.T) {
	s, now, _ := withPlainNames(t)
	spare := policy.Override{Addresses: addrs("192.0.2.9")}
	for _, test := range []struct {
		name string
		v    policy.Override
		want string
	}{
		{"alias.example.", spare, "alias.example. is a CNAME of vpn.example., and has no addresses of its own: use that name"},
		{"any.w.example.", spare, "any.w.example. has no records of its own: the wildcard *.w.example. answers it"},
		{"x.sub.example.", spare, "x.sub.example. has no addresses in the zone example., which refers to other data at sub.example."},
		{"mail0.example.", spare, "mail0.example. has no A or AAAA records in the zone example."},
		{"s000.example.", spare, `s000.example. has no A or AAAA records in the zone example.: did you mean "s0000.example."?`},
		{vpn, policy.Override{Site: "city-b"}, "vpn.example. belongs to no service, and so has no sites: give addresses instead of site city-b"},
		{vpn, policy.Override{Addresses: []netip.Addr{netip.IPv4Unspecified()}}, "address 0.0.0.0 can't be used in an answer"},
	} {
		if _, err := s.PreviewOrder(overrideOrder("name/"+test.name, &test.v), now); err == nil || err.Error() != test.want {
			t.Errorf("got %v, want %s", err, test.want)
		}
	}
}

// An operator without the role approve must not get a plain override by way of a service that is removed.
func TestOverrideOfARemovedServiceHasNoEffect(t *testing.T) {
	s, now, _ := withPlainNames(t)
	giveOrder(t, s, overrideOrder("name/s0000.example.", &policy.Override{Addresses: addrs("10.1.0.0"), Plain: true}), now)
	cfg := *s.ix.cfg
	cfg.Services = nil
	Step(s, Reconfigured{&cfg}, now)
	if s.rev.Records != nil {
		t.Errorf("records: %v", s.rev.Records)
	}
}
