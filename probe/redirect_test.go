package probe

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/policy"
)

// No resolver has these names, so each case fails if the check asks for its name.
func TestRedirectsToNamesOfPharos(t *testing.T) {
	files := newTestCA(t).write(t, t.TempDir(), "www.shop.example", "*.apps.shop.example")
	cert, err := tls.LoadX509KeyPair(files.cert, files.key)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequireAnyClientCert}
	secure, _ := counted(t, config, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.TLS.ServerName, " ", r.Header.Get("Authorization"))
	})
	plain, _ := counted(t, nil, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	names := Names{
		Zones:     []string{"shop.example."},
		Steered:   []string{"*.apps.shop.example.", "login.apps.shop.example.", "www.shop.example."},
		Own:       []string{"www.shop.example.", "*.apps.shop.example."},
		Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.2")},
	}
	for _, tc := range []struct {
		name, to string
		port     uint16
		expect   expectation
	}{
		{"service", "https://WWW.shop.example.", secure, expectation{policy.Success, `200 from 127\.0\.0\.1:.*`}},
		{"wildcard", "https://a.apps.shop.example", secure, expectation{policy.Success, `200 from 127\.0\.0\.1:.*`}},
		{"deep below a wildcard", "http://a.b.apps.shop.example", plain, expectation{policy.Refused, `503 from 127\.0\.0\.1:.*`}},
		{"other name of the zone", "http://old.shop.example", plain, expectation{policy.Refused, `503 from 127\.0\.0\.1:\d+ for "old.shop.example" .*`}},
		{"name without a certificate", "https://old.shop.example", secure, expectation{policy.Refused, `TLS fails with .*, not old.shop.example`}},
		{"VIP", "http://127.0.0.2", plain, expectation{policy.Refused, `503 from 127\.0\.0\.1:.*`}},
		{"other service", "http://login.apps.shop.example", plain, expectation{policy.Refused, `302 from .* with a redirect to another service .*`}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			first, _ := counted(t, nil, func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, fmt.Sprintf("%s:%d/", tc.to, tc.port), http.StatusFound)
			})
			target := httpTarget(first, HTTP{
				FollowRedirects: 1, Headers: map[string]string{"Authorization": "Bearer x"}, Body: `shop\.example Bearer x$`,
				TLS: TLS{CAFile: files.ca, CertFile: files.cert, KeyFile: files.key},
			})
			target.Names = names
			tc.expect.check(t, once(t, target))
		})
	}
}

// With a zone of Pharos as its search domain, a node tries foreign names in that zone too.
func TestMissingNamesOfAZone(t *testing.T) {
	files := map[string]policy.PlainName{"old.shop.example.": {Alias: "www.shop.example."}, "any.lost.example.": {Unserved: true}}
	names := locator{
		Zones: []string{"shop.example.", "lost.example."}, Steered: []string{"www.shop.example."},
		plain: func(name string) policy.PlainName { return files[name] },
	}
	for name, want := range map[string]bool{
		"sso.partner.test.shop.example.": true, "www.shop.example.": false, "old.shop.example.": false, "any.lost.example.": false, "sso.partner.test.": false,
	} {
		if got := names.isMissing(name); got != want {
			t.Errorf("%s is missing: got %v, want %v", name, got, want)
		}
	}
}
