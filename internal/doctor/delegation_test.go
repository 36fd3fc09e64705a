package doctor

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/zones"
)

// withZone returns the input for a name server with the zone shop.example.
func withZone(t *testing.T) Input {
	f := newFolder(t)
	f.write("shop.zone", zoneFile)
	in := f.load(single("dns") + dnsSection)
	z, _, err := zones.ParseFile("shop.example.", f.path("shop.zone"), zones.Options{})
	must(t, err)
	in.Zones = []*zones.Zone{z}
	return in
}

// The servers of a parent zone listen on port 53, so a comparison with them needs root.
func TestDelegationIsNotTestedWithoutAResolver(t *testing.T) {
	t.Parallel()
	in := withZone(t)
	in.Resolver = func() (netip.AddrPort, error) { return netip.AddrPort{}, errors.New("no resolver") }
	expect(t, in, "delegation", row{"shop.example.", NotTested, "no resolver", otherResolver})

	closed := testkit.FreeAddress(t)
	in.Resolver = func() (netip.AddrPort, error) { return closed, nil }
	expect(t, in, "delegation", row{"shop.example.", NotTested, "...connection refused", otherResolver})
}

const (
	zoneFile   = "$TTL 60\n@ SOA ns admin 1 3600 600 86400 60\n@ NS ns\nns A 192.0.2.1\n"
	dnsSection = "dns: {listen: [\"{address}:$PORT\"], zones: [{name: shop.example., file: shop.zone}]}\n"
)
