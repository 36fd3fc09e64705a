package config

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

func TestSubzoneHidesRecordsOfItsParent(t *testing.T) {
	const parent, child = "shop.example.", "eu.shop.example."
	parse := func(name, records string) *zones.Zone {
		text := "$TTL 60\n@ SOA ns h 1 2 3 4 5\n@ NS ns.example.\n" + records
		z, _, err := zones.Parse(name, strings.NewReader(text), "zone", zones.Options{})
		if err != nil {
			t.Fatal(err)
		}
		return z
	}
	for name, tc := range map[string]struct{ inParent, inChild, hidden string }{
		"only the delegation":   {"", "", ""},
		"a name below":          {"api.eu A 192.0.2.1\n", "", "api.eu.shop.example. A"},
		"the top of the zone":   {"eu MX 10 mail.example.\n", "", "eu.shop.example. MX"},
		"a wildcard":            {"*.eu A 192.0.2.1\n", "", "*.eu.shop.example. A"},
		"one of two types":      {"api.eu A 192.0.2.1\napi.eu TXT x\n", "api A 192.0.2.1\n", "api.eu.shop.example. TXT"},
		"an alias":              {"api.eu CNAME www\n", "", "api.eu.shop.example. CNAME"},
		"a replaced alias":      {"api.eu CNAME www\n", "api A 192.0.2.1\n", ""},
		"glue":                  {"ns.eu A 192.0.2.1\n", "ns A 192.0.2.1\n", ""},
		"a steered name":        {"www.eu A 192.0.2.1\n", "", ""},
		"a name beside":         {"neu A 192.0.2.1\n", "", ""},
		"a further delegation":  {"lab.eu NS ns.example.\n", "", "lab.eu.shop.example. NS"},
		"a repeated delegation": {"lab.eu NS ns.example.\n", "lab NS ns.example.\n", ""},
	} {
		s := &Settings{Zones: []zones.Spec{{Name: parent}, {Name: child}}}
		s.Policy = &policy.Config{Services: []policy.Service{{Names: []string{"www." + child}}}}
		warnings, err := CheckZones(s, []*zones.Zone{parse(parent, "eu NS ns.example.\n"+tc.inParent), parse(child, tc.inChild)})
		if err != nil {
			t.Fatal(err)
		}
		found := ""
		for _, w := range warnings {
			found += w.Text
		}
		if (found == "") != (tc.hidden == "") || !strings.Contains(found, tc.hidden) {
			t.Errorf("%s: found %q, expected a warning of %q", name, found, tc.hidden)
		}
	}
}
