package doctor

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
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

func TestHealthChecks(t *testing.T) {
	t.Parallel()
	open := testkit.FreeAddress(t)
	l, err := net.Listen("tcp", open.String())
	must(t, err)
	defer l.Close()
	f, text := withService(t, open.Port())
	east := row{"... at east", OK, "...", ""}
	expect(t, f.load(text), "checks", east, row{"... at west", Failed, "...refused...", "start or repair the service there, ..."})

	in := f.load(text + "plans: {move: {from: [east], to: west, services: [shop], hooks: {start: {exec: [/bin/sh]}}}}")
	expect(t, in, "checks", east, row{"... at west", NotTested, "..., but a plan starts the applications of this site", "rehearse the plan"})

	unplanned := f.load(text + `  mail: {names: [mail.shop.example.], endpoints: [{site: east, address: 127.0.0.3}, {site: west, address: 127.0.0.4}]}
plans: {move: {from: [east], to: west, services: [mail], hooks: {start: {exec: [/bin/sh]}}}}`)
	expect(t, unplanned, "checks", east, row{"... at west", Failed, "...refused...", "start or repair the service there, ..."})

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	late := row{"...", NotTested, "the check has not ended in time", "raise --timeout"}
	must(t, compare(ended, in, "checks", late, late))
}

func TestProgramOfACheckTimesOut(t *testing.T) {
	t.Parallel()
	f, text := withService(t, 1)
	text = strings.Replace(text, "tcp: {port: 1}, interval: 1m, timeout: 30s", `exec: {argv: [/bin/sleep, "100"]}, timeout: 50ms`, 1)
	hangs := row{"...", Failed, "no answer from /bin/sleep...", "run the program by hand ..."}
	expect(t, f.load(text), "checks", hangs, hangs)
}

func TestCheckReachesAnotherVirtualHost(t *testing.T) {
	t.Parallel()
	var turn atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		byName := strings.HasPrefix(r.Host, "www.shop.example:")
		switch r.URL.Path {
		case "/broken":
			if byName {
				w.WriteHeader(http.StatusForbidden)
			}
		case "/default":
			fmt.Fprint(w, byName)
		case "/links":
			fmt.Fprintf(w, "http://%s/cart", r.Host)
		case "/backends":
			fmt.Fprint(w, turn.Add(1)%2)
		}
	}))
	defer server.Close()
	same := row{"...", OK, "200 ...", ""}
	other := row{"...", Warning, "...answers differently for www.shop.example...", "set host: www.shop.example ..."}
	for settings, want := range map[string]row{
		`/broken"`: other, `/default"`: other,
		`/same"`: same, `/links"`: same, `/backends"`: same,
		`/default", host: www.shop.example`: same, `/default", host: monitor.example`: same,
	} {
		f, text := withService(t, 1)
		url := strings.Replace(server.URL, "127.0.0.1", "{address}", 1)
		text = strings.Replace(text, "tcp: {port: 1}", `http: {url: "`+url+settings+"}", 1)
		t.Log(settings)
		expect(t, f.load(text), "checks", want, row{"... at west", Failed, "...refused...", "start ..."})
	}
}
