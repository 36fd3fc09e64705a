package config

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/zones"
	"github.com/scloudstack/pharos/zones/transfer"
)

func TestSignedZones(t *testing.T) {
	const parent, child = "shop.example.", "gslb.eu.shop.example."
	newKey := func() *zones.Key {
		key, err := zones.GenerateKey(child, t.TempDir(), dns.ED25519)
		if err != nil {
			t.Fatal(err)
		}
		return key
	}
	key := newKey()
	const cut = "gslb.eu NS ns.example.\n"
	right, wrong := key.DS().String()+"\n", newKey().DS().String()+"\n"
	signed := zones.Spec{Name: child, KeyFiles: []string{key.File}, Keys: []*zones.Key{key}}
	for name, tc := range map[string]struct {
		expire, records string
		child           zones.Spec
		unsigned        bool // the parent
		want            string
	}{
		"secure":                  {"14d", cut + right, signed, false, ""},
		"insecure":                {"14d", cut, zones.Spec{Name: child}, false, ""},
		"no NS records":           {"14d", "", signed, false, "error: .*no NS records"},
		"before signing":          {"14d", "eu TXT here\n", signed, true, "warning: correct this before you sign"},
		"below a missing name":    {"14d", "", signed, true, "warning: eu.* does not exist, so strict resolvers deny"},
		"another zone between":    {"14d", "eu NS ns.example.\n", signed, false, ""},
		"wrong DS":                {"14d", cut + wrong, signed, false, "error: .*matches no key"},
		"a right and a wrong DS":  {"14d", cut + wrong + right, signed, false, ""},
		"right only by SHA-1":     {"14d", cut + wrong + key.DNSKEY.ToDS(dns.SHA1).String() + "\n", signed, false, "error: .*matches no key"},
		"DS of an unsigned child": {"14d", cut + right, zones.Spec{Name: child}, false, "error: .*without signatures"},
		"keys on another host":    {"14d", cut + wrong, zones.Spec{Name: child, KeyFiles: signed.KeyFiles}, false, ""},
		"long expire time":        {"15d", cut, signed, false, "warning: .*expire time"},
		"the same, unsigned":      {"15d", cut, signed, true, ""},
	} {
		z, _, err := zones.Parse(parent, strings.NewReader(fmt.Sprintf("$TTL 60\n@ SOA ns h 1 2 3 %s 5\n@ NS ns.example.\n%s", tc.expire, tc.records)), "shop.zone", zones.Options{})
		if err != nil {
			t.Fatal(err)
		}
		s := &Settings{Zones: []zones.Spec{{Name: parent, KeyFiles: []string{"key"}}, tc.child}}
		s.Transfer.Zones = map[string][]*transfer.Secondary{parent: {{}}}
		if tc.unsigned {
			s.Zones[0].KeyFiles = nil
		}
		errs, warns := s.checkSigning(map[string]*zones.Zone{parent: z})
		found := ""
		for _, f := range errs {
			found += "error: " + f.text
		}
		for _, f := range warns {
			found += "warning: " + f.text
		}
		if (found == "") != (tc.want == "") || !regexp.MustCompile(tc.want).MatchString(found) {
			t.Errorf("%s: found %q, expected %q", name, found, tc.want)
		}
	}
}
