package checks

import (
	"fmt"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// named needs its address, further options and its zones. It has no way to the root servers.
const named = `options { directory "DIR"; pid-file none; session-keyfile none; listen-on { %s; }; listen-on-v6 { none; };
	allow-recursion { any; }; dnssec-validation no; %s };
controls { };
%s`

// TestNameServers expects a name server to be up exactly if it answers its clients. Without the
// flag for recursion, BIND refers to the root instead of failing, and Unbound refuses.
func TestNameServers(t *testing.T) {
	tier.System(t)
	w := newWorld(t)
	const primary = `zone "partner.example" { type primary; file "partner.zone"; };`
	const parent = `zone "example" { type primary; file "parent.zone"; };`
	w.write(map[string]string{
		"parent.zone":     zone("partner NS ns.elsewhere.test.\n"),
		cityA + ".conf":   fmt.Sprintf(named, cityA, "", primary),
		cityB + ".conf":   fmt.Sprintf(named, cityB, "", ""),                    // it has lost the zone
		foreign + ".conf": fmt.Sprintf(named, foreign, "recursion no;", parent), // it only has the parent
	})
	for _, address := range []string{cityA, cityB, foreign} {
		w.start("named", "-g", "-n", "1", "-c", w.dir+"/"+address+".conf")
	}
	testkit.Eventually(t, func() error { return w.answers(foreign, "ns.example.", servers[0]) })
	var services string
	for name, question := range map[string]string{
		"soa":     "name: partner.example.",
		"address": "name: sso.partner.example., type: A, tcp: true",
		"no-data": "name: sso.partner.example.",
	} {
		services += fmt.Sprintf("  %[1]s: {names: [%[1]s.shop.example.], check: {dns: {%s}}, endpoints: [", name, question)
		for _, address := range []string{cityA, resolver, cityB, foreign} {
			services += fmt.Sprintf("{site: city-a, address: %s}, ", address)
		}
		services += "]}\n"
	}
	w.startNodes(services)
	for address, up := range map[string]bool{cityA: true, resolver: true, cityB: false, foreign: false} {
		w.awaitHealth("city-a", address, up, "soa", "address", "no-data")
	}
}

// apache asks for the certificate of a client only for one path, so it renegotiates.
const apache = `LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule ssl_module /usr/lib/apache2/modules/mod_ssl.so
ServerName www.shop.example
Listen ` + cityA + `:443
User nobody
Group nogroup
PidFile DIR/apache.pid
ErrorLog "|/bin/cat"
SSLEngine on
SSLProtocol TLSv1.2
SSLCertificateFile DIR/shop.pem
SSLCACertificateFile DIR/client.crt
DocumentRoot /usr/share/common-licenses
<Location /GPL-3>
	SSLVerifyClient require
</Location>
`

// TestRenegotiation checks a path for which Apache asks for a certificate after the handshake.
func TestRenegotiation(t *testing.T) {
	tier.System(t)
	w := newWorld(t)
	until := time.Now().Add(47 * time.Hour)
	w.write(map[string]string{
		"apache.conf": apache,
		"ca.crt":      w.writeCertificate("shop", 48*time.Hour, until, "www.shop.example"),
		"client.crt":  w.writeCertificate("client", 48*time.Hour, until, "probe"),
	})
	w.start("apache2", "-DFOREGROUND", "-f", w.dir+"/apache.conf")
	const service = `  %[1]s: {names: [%[1]s.shop.example.], endpoints: [{site: city-a, address: ` + cityA + `}],
    check: {http: {url: "https://{address}/GPL-3", new_connection: %t, tls: {ca_file: ca.crt, server_name: www.shop.example%s}}}}` + "\n"
	const certificate = ", cert_file: client.crt, key_file: client.pem"
	w.startNodes(fmt.Sprintf(service, "new", true, certificate) + fmt.Sprintf(service, "kept", false, certificate) + fmt.Sprintf(service, "stranger", true, ""))
	w.awaitHealth("city-a", cityA, true, "new", "kept")
	w.awaitHealth("city-a", cityA, false, "stranger")
}
