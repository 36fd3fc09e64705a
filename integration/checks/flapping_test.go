package checks

import (
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestSomeRequestsFail has a site at which a third of the requests hang, and one at which a third fail.
// Further attempts and fall hide both from the health, but not from clients.
func TestSomeRequestsFail(t *testing.T) {
	tier.System(t)
	const frontend = "frontend lb\n bind ADDRESS:80\n timeout tarpit 2s\n"
	const answer = " http-request return status 200\n"
	w := newWorld(t)
	w.startBalancer(cityA, frontend+" http-request tarpit if { rand(3) eq 0 }\n"+answer)
	w.startBalancer(cityB, frontend+" http-request return status 503 if { rand(3) eq 0 }\n"+answer)
	w.startBalancer(remote, frontend+answer)
	w.startNodes(`  www: {names: [www.shop.example.], check: {http: {url: "http://{address}/"}, interval: 200ms, timeout: 180ms, fall: 20}}
`)
	w.awaitAlarms("checks-flapping", map[string]string{"flapping/city-a": "warning", "flapping/city-b": "warning"})
}
