package probe

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestProxyHeader(t *testing.T) {
	const signature = "0d0a0d0a000d0a515549540a"
	for _, tc := range []struct{ from, to, v1, v2 string }{
		{"192.0.2.1:256", "192.0.2.2:80", "PROXY TCP4 192.0.2.1 192.0.2.2 256 80\r\n", "2111000c" + "c0000201" + "c0000202" + "01000050"},
		{
			"[fe80::1]:256", "[fe80::2%eth0]:80", "PROXY TCP6 fe80::1 fe80::2 256 80\r\n",
			"21210024" + "fe800000000000000000000000000001" + "fe800000000000000000000000000002" + "01000050",
		},
	} {
		from, to := netip.MustParseAddrPort(tc.from), netip.MustParseAddrPort(tc.to)
		if found := string(ProxyV1.header(from, to)); found != tc.v1 {
			t.Errorf("found %q, expected %q", found, tc.v1)
		}
		if found := fmt.Sprintf("%x", ProxyV2.header(from, to)); found != signature+tc.v2 {
			t.Errorf("found %s, expected %s", found, signature+tc.v2)
		}
	}
}
