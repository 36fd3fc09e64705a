package checks

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestProxyProtocol checks a HAProxy that requires the header, and that answers only if the header
// has the addresses of the connection.
func TestProxyProtocol(t *testing.T) {
	tier.System(t)
	const ipv6 = "2001:db8::1"
	w := newWorld(t)
	w.must(w.net.AddAddress("lo", netip.MustParseAddr(ipv6)))
	w.write(map[string]string{"ca.crt": w.writeCertificate("shop", 48*time.Hour, time.Now().Add(47*time.Hour), "www.shop.example")})
	w.startBalancer(foreign, "frontend sso\n bind ADDRESS:80\n http-request return status 200\n")
	w.startBalancer(cityA, `frontend lb
 bind ADDRESS:80,[2001:db8::1]:80 accept-proxy
 bind ADDRESS:443,[2001:db8::1]:443 accept-proxy ssl crt DIR/shop.pem
 http-request deny unless { src ADDRESS 2001:db8::1 } { dst ADDRESS 2001:db8::1 } { dst_port 80 443 }
 http-request redirect location https://www.shop.example/ if { path /secure }
 http-request redirect location http://sso.partner.example/ if { path /sso }
 http-request return status 200
`)
	const tls, dialog = "tls: {ca_file: ca.crt, server_name: www.shop.example}", `send: "GET / HTTP/1.0\r\n\r\n", expect: " 200 "`
	checks := map[string]string{
		"http":     `http: {url: "http://{address}/"`,
		"kept":     `http: {url: "http://{address}/", new_connection: false`,
		"https":    `http: {url: "https://{address}/", ` + tls,
		"redirect": `http: {url: "http://{address}/secure", follow_redirects: 1, ` + tls,
		"sso":      `http: {url: "http://{address}/sso", follow_redirects: 1`, // that server rejects the header
		"tcp":      `tcp: {port: 80, ` + dialog,
		"tls":      `tcp: {port: 443, ` + dialog + ", " + tls,
	}
	var services string
	var with, without []string
	add := func(name, check string) string {
		services += fmt.Sprintf("  %[1]s: {names: [%[1]s.shop.example.], check: {%s}}, endpoints: [{site: city-a, address: %s}, {site: city-a, address: %q}]}\n", name, check, cityA, ipv6)
		return name
	}
	for name, check := range checks {
		with = append(with, add(name+"-v1", check+", proxy_protocol: v1"), add(name+"-v2", check+", proxy_protocol: v2"))
		without = append(without, add(name, check))
	}
	w.startNodes(services)
	for _, address := range []string{cityA, ipv6} {
		w.awaitHealth("city-a", address, true, with...)
		w.awaitHealth("city-a", address, false, without...)
	}
}
