package policy

import (
	"net/netip"
	"testing"
)

func TestParseScope(t *testing.T) {
	vip := VIPScope(netip.MustParseAddr("203.0.113.10"))
	for _, tt := range []struct {
		key, object string
		want        Scope
	}{
		{"all", "all services", Scope{Type: ScopeAll}},
		{"name/www.shop.example.", "www.shop.example", NameScope("www.shop.example.")},
		{"service/shop", "shop", ServiceScope("shop")},
		{"site/city-a", "city-a", SiteScope("city-a")},
		{"endpoint/shop/city-a", "shop/city-a", EndpointScope("shop", "city-a")},
		{"vip/203.0.113.10/32", "203.0.113.10/32", vip},
		{"vip/203.0.113.0/24", "203.0.113.0/24", Scope{Type: ScopeVIP, Name: "203.0.113.0/24"}},
	} {
		if got := ParseScope(tt.key); got != tt.want || got.String() != tt.key || got.Object() != tt.object {
			t.Errorf("%s: found %#v, the key %s and the object %s", tt.key, got, got, got.Object())
		}
	}
	for _, key := range []string{"vip/203.0.113.10", "vip/::ffff:203.0.113.10"} {
		if got := ParseScope(key); got != vip {
			t.Errorf("%s: found %s, expected %s", key, got, vip)
		}
	}
	for _, key := range []string{"", "shop", "all/shop", "site/", "site/a/", "site/a/b", "endpoint/shop", "endpoint//a", "endpoint/shop/a/b", "vip/"} {
		if got := ParseScope(key); got.Type != "" || got.String() != key {
			t.Errorf("%q: found %#v, expected no type and the same key", key, got)
		}
	}
}
