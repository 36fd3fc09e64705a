package config

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
)

func TestNameServerWithoutNotify(t *testing.T) {
	const (
		zone    = "shop.example."
		inZone  = "@ NS s\ns A 10.5.0.5\n"
		outside = "@ NS s.provider.example.\n"
	)
	const otherText = "$TTL 60\n@ SOA node h 1 2 3 4 5\n@ NS node\nnode A 10.1.0.5\ns A 10.5.0.5\n"
	other, _, err := zones.Parse("other.example.", strings.NewReader(otherText), "other", zones.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct{ records, address, refresh, warned string }{
		"only in allow":                 {inZone, "", "1h", "s.shop.example."},
		"beside a notified server":      {inZone, "10.5.0.6:53", "1h", "s.shop.example."},
		"a provider, and no addresses":  {outside, "", "1h", "s.provider.example."},
		"in addresses":                  {inZone, "10.5.0.5:53", "1h", ""},
		"one of its addresses":          {inZone + "s AAAA 2001:db8::5\n", "[2001:db8::5]:53", "1h", ""},
		"a provider with addresses":     {outside, "10.5.0.6:53", "1h", ""},
		"behind a provider's own relay": {"@ NS s\ns A 192.0.2.1\n", "10.5.0.6:53", "1h", ""},
		"allow is only for tools":       {"", "", "1h", ""},
		"a node in another zone":        {"@ NS node.other.example.\n", "", "1h", ""},
		"allowed, in another zone":      {"@ NS s.other.example.\n", "10.5.0.6:53", "1h", "s.other.example."},
		"frequent polls":                {inZone, "", "1m", ""},
	} {
		text := "$TTL 60\n@ SOA ns h 1 " + tc.refresh + " 3 4 5\n@ NS ns\nns A 10.1.0.5\n" + tc.records
		z, _, err := zones.Parse(zone, strings.NewReader(text), "zone", zones.Options{})
		if err != nil {
			t.Fatal(err)
		}
		secondary := &transfer.Secondary{Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}
		if tc.address != "" {
			secondary.Addresses = []netip.AddrPort{netip.MustParseAddrPort(tc.address)}
		}
		s := &Settings{Zones: []zones.Spec{{Name: zone}, {Name: other.Name()}}, Nodes: []Node{{Address: netip.MustParseAddr("10.1.0.5")}}}
		s.Transfer.Zones = map[string][]*transfer.Secondary{zone: {secondary}}
		s.Policy = &policy.Config{Services: []policy.Service{{Names: []string{"www." + zone}}}}
		warnings, err := CheckZones(s, []*zones.Zone{z, other})
		if err != nil {
			t.Fatal(err)
		}
		found := warnings.Error()
		if (found == "") != (tc.warned == "") || !strings.Contains(found, tc.warned) {
			t.Errorf("%s: found %q, expected a warning of %q", name, found, tc.warned)
		}
	}
}
