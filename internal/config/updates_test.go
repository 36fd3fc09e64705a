package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/zones"
)

func withUpdates(keys string) string {
	return `node: {name: a}
sites: {a: {metro: m}}
nodes: {a: {site: a}}
services: {shop: {names: [www.shop.example.], endpoints: [{site: a, address: 203.0.113.1}]}}
dns:
  secondaries: {provider: {addresses: 192.0.2.53, tsig_file: provider.key}}
  zones: [{name: shop.example., file: shop, secondaries: provider}]
  updates:
` + keys
}

func TestInvalidUpdates(t *testing.T) {
	for keys, want := range map[string]string{
		"    a: {tsig_file: a.key}":                                                                        `"txt" is missing`,
		"    a: {txt: t.shop.example.}":                                                                    `"tsig_file" is missing`,
		"    a: {tsig_file: a.key, txt: t.other.test.}":                                                    "t.other.test. is not in a configured zone",
		"    a: {tsig_file: a.key, txt: '*.shop.example.'}":                                                "a certificate for *.shop.example. needs _acme-challenge.shop.example.",
		"    a: {tsig_file: provider.key, txt: t.shop.example.}":                                           "found the key of dns.secondaries.provider, expected a key of its own",
		"    a: {tsig_file: a.key, txt: t.shop.example.}\n    b: {tsig_file: a.key, txt: u.shop.example.}": "found the key of dns.updates.a",
	} {
		if _, err := tryLoadText(withUpdates(keys), Options{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s:\ngot %v, want %s", keys, err, want)
		}
	}
}

func TestNamesOfUpdatesInTheirZone(t *testing.T) {
	s := loadText(t, withUpdates(`    a:
      tsig_file: a.key
      txt:
        - _acme-challenge.shop.example.
        - _acme-challenge.blog.shop.example.
        - _acme-challenge.www.shop.example.
        - accepted.shop.example.
        - alias.shop.example.
`), Options{})
	const text = "$TTL 60\n@ SOA ns hostmaster 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n* A 192.0.2.2\naccepted TXT x\nalias CNAME ns\n"
	z, _, err := zones.Parse("shop.example.", strings.NewReader(text), "shop", zones.Options{})
	if err != nil {
		t.Fatal(err)
	}
	warnings, err := CheckZones(s, []*zones.Zone{z})
	want := strings.Join([]string{
		"pharos.yaml:16:11: alias.shop.example. can't be updated: the zone has a CNAME record there",
		"pharos.yaml:12:11: _acme-challenge.shop.example. hides the wildcard *.shop.example., for this name and those below it: add a TXT record for it to the zone to accept that",
		"pharos.yaml:13:11: _acme-challenge.blog.shop.example. hides the wildcard *.shop.example., so that blog.shop.example. has no address: give that name records of its own",
	}, "\n")
	if diff := cmp.Diff(want, fmt.Sprintf("%v\n%v", err, warnings)); diff != "" {
		t.Error(diff)
	}
}

// An intruder on an exposed node must find no key with which to get certificates.
func TestExposedNodeReadsNoKeyForUpdates(t *testing.T) {
	s := loadText(t, withUpdates("    a: {tsig_file: a.key, txt: t.shop.example.}"), Options{})
	if _, missing := s.UpdateKeys(); missing == nil {
		t.Error("another node does not miss the key")
	}
	s.Node.Exposed = true
	if _, missing := s.UpdateKeys(); missing != nil {
		t.Error(missing)
	}
}
