package checks

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestExpiryOfCertificates has a certificate at each site, and renews that of the standby site.
func TestExpiryOfCertificates(t *testing.T) {
	tier.System(t)
	const day = 24 * time.Hour
	const frontend = "frontend lb\n bind ADDRESS:80\n bind ADDRESS:443 ssl crt DIR/ADDRESS.pem\n http-request return status 200\n"
	w, now := newWorld(t), time.Now()
	ca := w.writeCertificate(cityA, 6*day, now.Add(2*day), "www.shop.example") // not due yet
	ca += w.writeCertificate(cityB, 90*day, now.Add(13*day), "www.shop.example")
	ca += w.writeCertificate("renewed", 90*day, now.Add(89*day), "www.shop.example")
	ca += w.writeCertificate(remote, 90*day, now.Add(2*day), "www.shop.example")
	w.write(map[string]string{"ca.crt": ca})
	w.startBalancer(cityA, frontend)
	w.startBalancer(cityB, frontend)
	standby := w.startBalancer(remote, frontend)
	w.startNodes(`  www: {names: [www.shop.example.], check: {http: {url: "https://www.shop.example/", tls: {ca_file: ca.crt}}}}
  mail: {names: [mail.shop.example.], check: {tcp: {port: 443, tls: {skip_verify: true}}}}
`)
	w.awaitHealth("city-a", cityA, true, "www", "mail")
	w.awaitExpiry("city-a", cityA, now.Add(2*day))
	w.awaitExpiry("remote", remote, now.Add(2*day))
	w.awaitAlarms("token-expiring", map[string]string{"certificate/" + cityB: "warning", "certificate/" + remote: "critical"})

	w.must(standby.Kill())
	w.startBalancer(remote, strings.ReplaceAll(frontend, "ADDRESS.pem", "renewed.pem"))
	w.awaitExpiry("remote", remote, now.Add(89*day))
	w.awaitAlarms("token-expiring", map[string]string{"certificate/" + cityB: "warning"})
}

func (w *world) awaitExpiry(site, address string, want time.Time) {
	w.t.Helper()
	series := fmt.Sprintf("pharos_probe_certificate_expiry_timestamp_seconds{address=%q,site=%q}", address, site)
	testkit.Eventually(w.t, func() error {
		found, err := strconv.ParseFloat(w.metric(w.nodes[0], series), 64)
		if err != nil || int64(found) != want.Unix() {
			return fmt.Errorf("%s: found %f, %v, expected %d", series, found, err, want.Unix())
		}
		return nil
	})
}

// awaitAlarms waits until the alarms with a code have exactly these severities on each node, by cause.
func (w *world) awaitAlarms(code string, want map[string]string) {
	w.t.Helper()
	for _, n := range w.nodes {
		testkit.Eventually(w.t, func() error {
			out, err := n.Run("alarm", "list", "-o", "json")
			if err != nil {
				return err
			}
			var alarms []struct{ Code, Cause, Severity string }
			w.must(json.Unmarshal([]byte(out), &alarms))
			found := map[string]string{}
			for _, a := range alarms {
				if a.Code == code {
					found[a.Cause] += a.Severity
				}
			}
			if !maps.Equal(found, want) {
				return fmt.Errorf("%s has %v, expected %v", n.Name, found, want)
			}
			return nil
		})
	}
}
