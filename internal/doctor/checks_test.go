package doctor

import (
	"context"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/probe/hosts"
)

// withService returns a configuration whose service has a health check of a port at two sites.
func withService(t *testing.T, port uint16) (folder, string) {
	f := newFolder(t)
	f.write("shop.zone", zoneFile)
	return f, f.pair("dns, probe, plan") + dnsSection + fmt.Sprintf(`
services:
  shop:
    names: [www.shop.example.]
    check: {tcp: {port: %d}, interval: 1m, timeout: 30s, fall: 1}
    endpoints: [{site: east, address: 127.0.0.1}, {site: west, address: 127.0.0.2}]
`, port)
}

var onlyConnects = row{"service shop", Warning, "its check needs no answer of the application, ...", "use an http check, ..."}

func TestHealthChecks(t *testing.T) {
	t.Parallel()
	open := testkit.FreeAddress(t)
	l, err := net.Listen("tcp", open.String())
	must(t, err)
	defer l.Close()
	f, text := withService(t, open.Port())
	east := row{"... at east", OK, "...", ""}
	expect(t, f.load(text), "checks", east, row{"... at west", Failed, "...refused...", "start or repair the service there, ..."}, onlyConnects)

	in := f.load(text + "plans: {move: {from: [east], to: west, services: [shop], hooks: {start: {exec: [/bin/sh]}}}}")
	expect(t, in, "checks", east, row{"... at west", NotTested, "..., but a plan starts the applications of this site", "rehearse the plan"}, onlyConnects)

	unplanned := f.load(text + `  mail: {names: [mail.shop.example.], endpoints: [{site: east, address: 127.0.0.3}, {site: west, address: 127.0.0.4}]}
plans: {move: {from: [east], to: west, services: [mail], hooks: {start: {exec: [/bin/sh]}}}}`)
	expect(t, unplanned, "checks", east, row{"... at west", Failed, "...refused...", "start or repair the service there, ..."}, onlyConnects)

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	late := row{"...", NotTested, "the check has not ended in time", "raise --timeout"}
	must(t, compare(ended, in, "checks", late, late, onlyConnects))
}

// A load balancer without servers, and the kernel of a frozen server, accept connections and answer pings.
func TestChecksThatNeedNoAnswerOfTheApplication(t *testing.T) {
	t.Parallel()
	ended, cancel := context.WithCancel(t.Context())
	cancel() // the warning does not depend on the results
	late := row{"...", NotTested, "the check has not ended in time", "raise --timeout"}
	for check, warns := range map[string]bool{
		`tcp: {port: 1}`:                     true,
		`tcp: {port: 1, tls: {}}`:            true,
		`tcp: {port: 1, send: PING}`:         true,
		`tcp: {port: 1, proxy_protocol: v2}`: true,
		`icmp: {}`:                           true,
		`tcp: {port: 1, expect: PONG}`:       false,
		`http: {url: "http://{address}:1/"}`: false,
		`dns: {name: other.example.}`:        false,
	} {
		t.Run(check, func(t *testing.T) {
			f, text := withService(t, 1)
			want := []row{late, late}
			if warns {
				want = append(want, onlyConnects)
			}
			must(t, compare(ended, f.load(strings.Replace(text, "tcp: {port: 1}", check, 1)), "checks", want...))
		})
	}
}

// If all nodes use an internal resolver, none of them sees the public address of a host.
func TestPrivateHostBesidePublicEndpoints(t *testing.T) {
	t.Parallel()
	lookup := hosts.Lookup{{Addresses: []netip.Addr{netip.MustParseAddr("172.31.0.9")}}}
	for east, want := range map[string]Result{"192.0.2.1": Warning, "10.1.0.1": OK, "2001:db8::1": OK} {
		f, text := withService(t, 1)
		text = strings.Replace(text, "address: 127.0.0.1}, {site: west, address: 127.0.0.2}]", `address: "`+east+`"}, {site: west, host: lb.example}]`, 1)
		d := doctor{Input: f.load(text)}
		target := d.Settings.Hosts.Endpoints[0].Target
		if got := d.hostFinding(target.Host, d.Settings.Policy.Targets[target.ID], lookup); got.Result != want {
			t.Errorf("beside %s: found %+v, expected %s", east, got, want)
		}
	}
}

func TestProgramOfACheckTimesOut(t *testing.T) {
	t.Parallel()
	f, text := withService(t, 1)
	text = strings.Replace(text, "tcp: {port: 1}, interval: 1m, timeout: 30s", `exec: {argv: [/bin/sleep, "100"]}, timeout: 50ms`, 1)
	hangs := row{"...", Failed, "no answer from /bin/sleep...", "run the program by hand ..."}
	expect(t, f.load(text), "checks", hangs, hangs)
}

// virtualHosts is a web server whose paths depend on the requested host in different ways.
func virtualHosts() http.Handler {
	var turn atomic.Int32
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		byName := strings.HasPrefix(r.Host, "www.shop.example:")
		switch r.URL.Path {
		case "/broken":
			if byName {
				w.WriteHeader(http.StatusForbidden)
			}
		case "/broken-with-token":
			if byName {
				w.WriteHeader(http.StatusBadGateway)
			}
			fmt.Fprint(w, turn.Add(1))
		case "/default":
			fmt.Fprint(w, byName)
		case "/default-or-token":
			if byName {
				fmt.Fprint(w, turn.Add(1))
			}
		case "/sni":
			fmt.Fprint(w, r.TLS.ServerName == "")
		case "/token":
			fmt.Fprint(w, turn.Add(1))
		case "/links":
			fmt.Fprintf(w, "http://%s/cart", r.Host)
		case "/long":
			fmt.Fprint(w, r.Host, strings.Repeat("x", 100<<10))
		case "/backends":
			fmt.Fprint(w, turn.Add(1)%2)
		case "/login":
			http.Redirect(w, r, "http://"+r.Host+"/same", http.StatusFound)
		case "/canonical":
			if !byName {
				_, port, _ := net.SplitHostPort(r.Host)
				http.Redirect(w, r, "http://www.shop.example:"+port+r.URL.Path, http.StatusFound)
			}
		}
	})
}

func TestCheckReachesAnotherVirtualHost(t *testing.T) {
	t.Parallel()
	plain, secure := httptest.NewServer(virtualHosts()), httptest.NewTLSServer(virtualHosts())
	defer plain.Close()
	defer secure.Close()
	urls := strings.NewReplacer("HTTPS", secure.URL, "HTTP", plain.URL)
	same := row{"...", OK, "... from ...", ""}
	other := row{"...", Warning, "...answers differently for www.shop.example...", "set host: www.shop.example ..."}
	for settings, want := range map[string]row{
		`"HTTP/broken"`:                                                  other,
		`"HTTP/broken-with-token"`:                                       other,
		`"HTTP/default"`:                                                 other,
		`"HTTP/default-or-token"`:                                        other,
		`"HTTP/canonical", expect: 302`:                                  other,
		`"HTTPS/broken", tls: {skip_verify: true}`:                       other,
		`"HTTPS/sni", tls: {skip_verify: true}`:                          other,
		`"HTTPS/links", tls: {skip_verify: true}`:                        same,
		`"HTTPS/same", tls: {ca_file: ca.crt, server_name: example.com}`: same,
		`"HTTP/same"`:                                                    same,
		`"HTTP/token"`:                                                   same,
		`"HTTP/links"`:                                                   same,
		`"HTTP/long"`:                                                    same,
		`"HTTP/backends"`:                                                same,
		`"HTTP/login", expect: 302`:                                      same,
		`"HTTP/login", follow_redirects: 1`:                              same,
		`"HTTP/canonical", follow_redirects: 1`:                          same,
		`"HTTP/default", host: www.shop.example`:                         same,
		`"HTTP/default", host: monitor.example`:                          same,
	} {
		t.Run(settings, func(t *testing.T) {
			f, text := withService(t, 1)
			f.write("ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))
			check := strings.Replace(urls.Replace(settings), "127.0.0.1", "{address}", 1)
			text = strings.Replace(text, "tcp: {port: 1}", "http: {url: "+check+"}", 1)
			expect(t, f.load(text), "checks", want, row{"... at west", Failed, "...refused...", "start ..."})
		})
	}
}
