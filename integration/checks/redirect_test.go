package checks

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// publicNames has for each service the URL to which its load balancers redirect. DNS leads each of
// them to city-a.
var publicNames = map[string]string{
	"www":      "https://www.shop.example/",
	"spelling": "http://Spelling.Shop.Example./",
	"wildcard": "https://a.apps.shop.example/",
	"neighbor": "http://www.shop.example/", // of another service on the same load balancers
	"alias":    "http://old.shop.example/",
	"outside":  "https://shop.partner.example/", // two aliases in the zone of another provider
	"copy":     "http://copy.partner.example/",  // that provider has copied the address
	"static":   "http://fixed.shop.example/",    // the zone file has the address
	"search":   "http://www/",
}

// TestRedirectsStayAtTheCheckedSite ends the load balancer of the active site, and later lets the
// pages behind the redirects fail at another site.
func TestRedirectsStayAtTheCheckedSite(t *testing.T) {
	tier.System(t)
	w := newWorld(t)
	ca := w.writeCertificate("shop", 48*time.Hour, time.Now().Add(47*time.Hour), "www.shop.example", "*.apps.shop.example", "shop.partner.example")
	w.write(map[string]string{"ca.crt": ca})
	redirects := maps.Clone(publicNames)
	redirects["login"] = "http://accounts.shop.example/" // of a service with other load balancers
	redirects["sso"] = "http://sso.partner.example:8080/"
	redirects["plain"] = "http://portal.shop.example:8080/" // another server in the zone
	redirects["hosted"] = "http://id.shop.example:8080/"    // an alias in the zone, of a name of the provider
	expected := map[string]string{"login": "302", "plain": "302"}
	all := slices.Sorted(maps.Keys(redirects))

	frontend := "frontend lb\n bind ADDRESS:80\n bind ADDRESS:443 ssl crt DIR/shop.pem\n"
	services := `  accounts:
    names: [accounts.shop.example.]
    check: {tcp: {port: 81}} # it is down all the time
    endpoints: [{site: city-a, address: 10.0.0.1}]
`
	for _, name := range all {
		frontend += fmt.Sprintf(" http-request redirect location %s if { path /%s }\n", redirects[name], name)
		services += fmt.Sprintf(`  %[1]s:
    names: [%[1]s.shop.example.%[2]s]
    check: {http: {url: "http://{address}/%[1]s", follow_redirects: 1, expect: %[3]s, tls: {ca_file: ca.crt}}}
`, name, map[string]string{"wildcard": `, "*.apps.shop.example."`}[name], cmp.Or(expected[name], "200"))
	}
	const works, fails = " http-request return status 200\n", " http-request return status 503\n"
	a, b := w.startBalancer(cityA, frontend+works), w.startBalancer(cityB, frontend+works)
	w.startBalancer(remote, frontend+works)
	partner := w.startBalancer(foreign, "frontend sso\n bind ADDRESS:80,ADDRESS:8080\n"+works)
	w.startNodes(services)
	w.awaitHealth("city-a", cityA, true, all...)
	w.awaitHealth("city-b", cityB, true, all...)

	w.must(a.Kill())
	for _, name := range all {
		for _, server := range servers {
			testkit.Eventually(t, func() error { return w.answers(server, name+".shop.example.", cityB) })
		}
	}

	w.must(b.Kill())
	w.startBalancer(cityB, frontend+fails)
	w.awaitHealth("city-b", cityB, false, slices.Sorted(maps.Keys(publicNames))...)
	w.awaitHealth("city-b", cityB, true, "login", "sso", "plain", "hosted")
	w.awaitHealth("remote", remote, true, all...)

	w.must(partner.Kill())
	w.awaitHealth("remote", remote, false, "sso", "hosted")
	w.awaitHealth("remote", remote, true, "plain")
}
