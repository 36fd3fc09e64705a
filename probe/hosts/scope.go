package hosts

import (
	"net/netip"
	"slices"
)

// shared has the addresses of carriers' NAT (RFC 6598), which clouds also use for internal networks.
var shared = netip.MustParsePrefix("100.64.0.0/10")

// nat64 has the addresses that a resolver with DNS64 makes of IPv4 addresses (RFC 6052, RFC 8215).
var nat64 = []netip.Prefix{netip.MustParsePrefix("64:ff9b::/96"), netip.MustParsePrefix("64:ff9b:1::/48")}

func isPrivate(a netip.Addr) bool { return a.IsPrivate() || shared.Contains(a) }

func isNAT64(a netip.Addr) bool {
	return slices.ContainsFunc(nat64, func(p netip.Prefix) bool { return p.Contains(a) })
}

// PrivateBesidePublic returns the first private address of a host for which others has a public one,
// and that address. Both have one family: internal load balancers have global IPv6 addresses too.
func PrivateBesidePublic(ofHost, others []netip.Addr) (private, public netip.Addr, found bool) {
	for _, a := range ofHost {
		if !isPrivate(a) {
			continue
		}
		i := slices.IndexFunc(others, func(b netip.Addr) bool { return b.Is4() == a.Is4() && !isPrivate(b) })
		if i >= 0 {
			return a, others[i], true
		}
	}
	return netip.Addr{}, netip.Addr{}, false
}
