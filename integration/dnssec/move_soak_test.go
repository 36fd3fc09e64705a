package dnssec

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

func TestSoakMoveFromPowerDNS(t *testing.T) {
	tier.Soak(t, time.Minute)
	n := NewNetwork(t)
	dir := filepath.Join(n.Dir, "pdns")
	testkit.WriteFiles(t, dir, map[string]string{
		"shop.zone":  formerZone(),
		"named.conf": fmt.Sprintf(`zone "shop.example" { type master; file "%s/shop.zone"; };`, dir),
		"pdns.conf": fmt.Sprintf("launch=bind\nbind-config=%s/named.conf\nbind-dnssec-db=%[1]s/keys.db\nsocket-dir=%[1]s\n"+
			"local-address=%s\nallow-axfr-ips=%s\nsecurity-poll-suffix=\n", dir, formerPrimary, ClientAddress),
	})
	n.MustRun("pdnsutil", "create-bind-db", dir+"/keys.db")
	n.MustRun("pdnsutil", "--config-dir", dir, "secure-zone", Zone)
	testkit.Start(t, n.Host(formerPrimary), exec.Command("pdns_server", "--config-dir="+dir), testkit.NewLog(t, "PowerDNS"))
	moveDomain(t, n, "pdns_server", "CONFIG="+dir)
}
