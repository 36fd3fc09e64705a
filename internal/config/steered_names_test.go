package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/zones"
)

const overlaid = `node: {name: a}
sites: {a: {metro: m}}
nodes: {a: {site: a}}
dns:
  zones:
    - {name: shop.example., file: shop}
    - {name: sub.shop.example., file: sub}
    - {name: lost.shop.example., file: lost}
services:
  shop:
    names:
      - shop.example.
      - www.shop.example.
      - alias.shop.example.
      - in.cut.shop.example.
      - cut.shop.example.
      - under.dname.shop.example.
      - https.shop.example.
      - plain.shop.example.
      - svcb.shop.example.
      - deep.sub.shop.example.
      - any.lost.shop.example.
    endpoints: [{site: a, address: 203.0.113.1}]
`

const shopZone = `$ORIGIN shop.example.
$TTL 300
@ SOA ns hostmaster 1 2 3 4 5
@ NS ns
ns A 192.0.2.1
www A 192.0.2.2
www MX 10 ns
alias CNAME ns
cut NS ns.cut
ns.cut A 192.0.2.3
dname DNAME other.example.
https HTTPS 1 . alpn=h2 ipv6hint=2001:db8::1
plain HTTPS 1 . alpn=h2 port=8443
svcb SVCB 0 elsewhere.example.
svcb TXT x
sub NS ns
lost NS ns
`

func TestCheckZones(t *testing.T) {
	s := loadText(t, overlaid, Options{})
	var loaded []*zones.Zone
	for name, text := range map[string]string{
		"shop.example.":     shopZone,
		"sub.shop.example.": "$TTL 60\n@ SOA ns hostmaster 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\ndeep SVCB 1 . ipv4hint=192.0.2.9\n",
	} {
		z, _, err := zones.Parse(name, strings.NewReader(text), name, zones.Options{})
		if err != nil {
			t.Fatal(err)
		}
		loaded = append(loaded, z)
	}
	warnings, err := CheckZones(s, append(loaded, nil))
	if err == nil {
		t.Fatal("no error")
	}
	hint := " has address hints: clients would use these instead: remove ipv4hint and ipv6hint"
	want := strings.Join([]string{
		"pharos.yaml:14:9: alias.shop.example. can't be steered: the zone has a CNAME record there",
		"pharos.yaml:15:9: in.cut.shop.example. can't be steered: the zone delegates cut.shop.example.",
		"pharos.yaml:16:9: cut.shop.example. can't be steered: the zone delegates cut.shop.example.",
		"pharos.yaml:17:9: under.dname.shop.example. can't be steered: it is below the DNAME record of dname.shop.example.",
		"pharos.yaml:18:9: https.shop.example. is steered, but its HTTPS record in the zone shop.example." + hint,
		"pharos.yaml:21:9: deep.sub.shop.example. is steered, but its SVCB record in the zone sub.shop.example." + hint,
	}, "\n")
	if diff := cmp.Diff(want, err.Error()); diff != "" {
		t.Errorf("errors (-want +got):\n%s", diff)
	}
	const warning = "pharos.yaml:13:9: www.shop.example. is steered: its A and AAAA records in the zone shop.example. are ignored"
	if diff := cmp.Diff(warning, warnings.Error()); diff != "" {
		t.Errorf("warnings (-want +got):\n%s", diff)
	}
	names := s.SteeredNames()
	if len(names["shop.example."]) != 9 || len(names["sub.shop.example."]) != 1 || len(names["lost.shop.example."]) != 1 {
		t.Errorf("names by zone: %v", names)
	}
}

func TestSteeredNamesThatHideWildcards(t *testing.T) {
	const zone = "$TTL 60\n@ SOA ns h 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\nfixed TXT x\n*.mail MX 10 ns\n*.mail TXT x\nown.mail TXT x\n"
	const address = "* A 192.0.2.80\n"
	for _, tc := range []struct{ name, records, names, want string }{
		{"no wildcard", "", "api.eu", ""},
		{"only addresses", address, "www", ""},
		{"below a name of the file", address, "api.fixed", ""},
		{"below a steered name", address, "eu api.eu", ""},
		{"beside a steered wildcard", address, "apps *.apps blog.apps", ""},
		{"records of its own", "", "own.mail", ""},
		{"new parent", address, "api.eu", "api.eu.z. hides the wildcard *.z., so that eu.z. and the other names below it have no address: give them records of their own"},
		{"parent of a wildcard", address, "*.apps", "*.apps.z. hides the wildcard *.z., so that apps.z. has no address: give that name records of its own"},
		{"steered wildcard", "", "*.apps api.blog.apps", "api.blog.apps.z. hides the wildcard *.apps.z., so that blog.apps.z. and the other names below it have no address: give them records of their own"},
		{"other types", "", "acme.mail", "acme.mail.z. is steered, so it no longer gets the MX and TXT records of the wildcard *.mail.z.: give it records of its own"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			names := `"` + strings.ReplaceAll(tc.names, " ", `.z.", "`) + `.z."`
			s := loadText(t, "node: {name: a}\nsites: {a: {metro: m}}\nnodes: {a: {site: a}}\ndns: {zones: [{name: z., file: z}]}\n"+
				"services: {shop: {names: ["+names+"], endpoints: [{site: a, address: 203.0.113.1}]}}\n", Options{})
			z, _, err := zones.Parse("z.", strings.NewReader(zone+tc.records), "z", zones.Options{})
			if err != nil {
				t.Fatal(err)
			}
			warnings, err := CheckZones(s, []*zones.Zone{z})
			if err != nil {
				t.Fatal(err)
			}
			_, got, _ := strings.Cut(warnings.Error(), ": ")
			if got != tc.want {
				t.Errorf("found the warning %q, expected %q", got, tc.want)
			}
		})
	}
}

func TestBindingsOfSteeredNames(t *testing.T) {
	const zone = "$TTL 60\n@ SOA ns h 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n"
	s := loadText(t, "node: {name: a}\nsites: {a: {metro: m}}\nnodes: {a: {site: a}}\ndns: {zones: [{name: z., file: z}, {name: other., file: o}]}\n"+
		"services: {shop: {names: [www.z., app.z., \"*.apps.z.\"], endpoints: [{site: a, address: 203.0.113.1}]}}\n", Options{})
	for _, tc := range []struct{ zone, record, rejected, warned string }{
		{"z.", "@ HTTPS 1 www ipv4hint=192.0.2.9", "www.z. is steered, but the HTTPS record of z. in the zone z. has address hints", ""},
		{"z.", "_dns.www SVCB 1 WWW alpn=dot ipv6hint=2001:db8::1", "the SVCB record of _dns.www.z.", ""},
		{"other.", "@ HTTPS 1 www.z. ipv4hint=192.0.2.9", "in the zone other. has address hints", ""},
		{"z.", "@ HTTPS 1 shop.apps ipv4hint=192.0.2.9", "*.apps.z. is steered, but the HTTPS record of z.", ""},
		{"z.", "@ HTTPS 1 old ipv4hint=192.0.2.9\nold CNAME www", "www.z. is steered, but the HTTPS record of z.", ""},
		{"z.", "app HTTPS 1 ns", "", "app.z. is steered, but its HTTPS record sends clients to ns.z."},
		{"z.", "app HTTPS 1 cdn.example. ipv4hint=192.0.2.9", "", "sends clients to cdn.example."},
		{"z.", "app HTTPS 1 www alpn=h2", "", ""},
		{"z.", "app HTTPS 0 cdn.example.", "", ""},
		{"z.", "@ HTTPS 1 ns ipv4hint=192.0.2.1", "", ""},
	} {
		z, _, err := zones.Parse(tc.zone, strings.NewReader(zone+tc.record+"\n"), "z", zones.Options{})
		if err != nil {
			t.Fatal(err)
		}
		warnings, err := CheckZones(s, []*zones.Zone{z})
		if (err != nil) != (tc.rejected != "") || err != nil && !strings.Contains(err.Error(), tc.rejected) {
			t.Errorf("%s: found the error %v, expected %q", tc.record, err, tc.rejected)
		}
		if (len(warnings) > 0) != (tc.warned != "") || !strings.Contains(warnings.Error(), tc.warned) {
			t.Errorf("%s: found the warnings %q, expected %q", tc.record, warnings, tc.warned)
		}
	}
}
