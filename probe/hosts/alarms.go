package hosts

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// alarmAfter is the time for which lookups may fail without an alarm.
const alarmAfter = 5 * time.Minute

// alarms returns the hosts that this node can't resolve, those with addresses that it ignores, and
// those with private and public addresses.
func (t *tracker) alarms(now time.Time) (list []policy.AlarmStatus) {
	for _, host := range slices.Sorted(maps.Keys(t.names)) {
		n, e := t.names[host], t.endpoints[slices.IndexFunc(t.endpoints, func(e *endpoint) bool { return e.Target.Host == host })]
		subject := fmt.Sprintf("the host of %s at %s", e.Service, e.Site)
		if n.err != nil && now.Sub(n.failingSince) >= alarmAfter {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmHostUnresolved, Severity: policy.Warning, Cause: "host/" + host, Since: n.failingSince,
				Title:   subject + " can't be resolved",
				Reason:  "the lookup of " + host + " fails",
				Error:   n.err.Error(),
				Remedy:  "while no node resolves it, its last addresses stay in use: repair the resolver, or set dns.resolvers",
				Command: "pharos doctor",
			})
		}
		if len(n.ignored) > 0 {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmHostAddressIgnored, Severity: policy.Warning, Cause: "host-address/" + host, Since: n.ignoredSince, Shared: true,
				Title:   subject + " has addresses that are ignored",
				Reason:  fmt.Sprintf("%s resolves to %s, expected no loopback, link-local, multicast or NAT64 address, and none of the configuration", host, addressList(n.ignored)),
				Remedy:  "correct the records of that name or the key host, or set dns.resolvers to resolvers without DNS64",
				Command: "pharos status " + string(e.Service),
			})
		}
		if !n.mixedSince.IsZero() {
			list = append(list, policy.AlarmStatus{
				Code: policy.AlarmHostAddressesMixed, Severity: policy.Warning, Cause: "host-mixed/" + host, Since: n.mixedSince, Shared: true,
				Title:   subject + " can be answered with an address that clients do not reach",
				Reason:  fmt.Sprintf("%s resolves to the private address %s and to the public address %s", host, n.private, n.public),
				Remedy:  "set dns.resolvers to resolvers that answer as those of the clients do, or use a host that has only the addresses for clients",
				Command: "pharos status " + string(e.Service),
			})
		}
	}
	return list
}

func addressList(list []netip.Addr) string {
	return strings.Join(words.Each(list, netip.Addr.String), ", ")
}
