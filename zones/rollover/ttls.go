package rollover

import (
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones"
)

// TTLs returns the TTL of the DNSKEY records of a signed zone, and the highest TTL of its answers.
func TTLs(z *zones.Zone, services []policy.Service) (key, highest time.Duration) {
	keys, _ := z.RRset(z.Apex(), dns.TypeDNSKEY)
	seconds := z.NegativeTTL()
	z.Walk(func(_ []byte, sets []zones.RRset, _ zones.NodeFlags) bool {
		for _, set := range sets {
			seconds = max(seconds, set.TTL)
		}
		return true
	})
	highest = time.Duration(seconds) * time.Second
	for _, s := range services {
		for _, name := range s.Names {
			if s.TTL > highest && dns.IsSubDomain(z.Name(), name) {
				highest = s.TTL
			}
		}
	}
	return time.Duration(keys.TTL) * time.Second, highest
}
