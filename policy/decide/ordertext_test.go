package decide

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

func TestOrderText(t *testing.T) {
	at := policy.Stamp{Wall: 10_000, Node: "a"}
	entry := func(kind policy.Kind, key string, value any) policy.Entry {
		return policy.Entry{Kind: kind, Key: key, Stamp: at, Value: encodeValue(value)}
	}
	ended := func(kind policy.Kind, key string) policy.Entry {
		return policy.Entry{Kind: kind, Key: key, Stamp: at, Deleted: true}
	}
	expiring := func(e policy.Entry) policy.Entry {
		e.Expires = at.Time().Add(4 * time.Hour)
		return e
	}
	pin := policy.Override{Addresses: []netip.Addr{netip.MustParseAddr("203.0.113.9")}, KeepOther: true, Unlisted: true}
	for want, list := range map[string][]policy.Entry{
		"": nil,
		"override set www.shop.example. site remote ttl 30s": {entry(policy.KindOverride, "name/www.shop.example.", policy.Override{Site: "remote", TTL: 30 * time.Second})},
		"override set service shop site city-b for 4h":       {expiring(entry(policy.KindOverride, "service/shop", policy.Override{Site: "city-b"}))},
		"override set all 203.0.113.9 keep-other unlisted":   {entry(policy.KindOverride, "all", pin)},
		"override clear service shop":                        {ended(policy.KindOverride, "service/shop")},
		"drain site/city-a for 4h":                           {expiring(entry(policy.KindDrain, "site/city-a", nil))},
		"undrain site/city-a":                                {ended(policy.KindDrain, "site/city-a")},
		"site lost city-a, city-b":                           {entry(policy.KindSiteLost, "city-a", nil), entry(policy.KindSiteLost, "city-b", nil)},
		"site readmit city-a":                                {ended(policy.KindSiteLost, "city-a")},
		"failover pay, shop to far":                          {entry(policy.KindActiveMetro, "pay", policy.ActiveMetro{Metro: "far"}), entry(policy.KindActiveMetro, "shop", policy.ActiveMetro{Metro: "far"})},
		"return shop to city-a":                              {entry(policy.KindReturn, "shop", policy.ReturnOrder{To: "city-a"})},
		"gate open freeze":                                   {entry(policy.KindGate, "freeze", policy.Gate{Open: true})},
		"gate close freeze":                                  {entry(policy.KindGate, "freeze", policy.Gate{})},
		"alarm ack all-down/shop":                            {entry(policy.KindAck, "all-down/shop", nil)},
		"alarm ack clear all-down/shop":                      {ended(policy.KindAck, "all-down/shop")},
		"cluster rejoin edge-a alone":                        {entry(policy.KindRejoin, "edge-a", nil)},
		"cluster block edge-a/city-b for 4h":                 {expiring(entry(policy.KindBlock, "edge-a/city-b", nil))},
		"cluster unblock edge-a/city-b":                      {ended(policy.KindBlock, "edge-a/city-b")},
	} {
		if got := OrderText(list); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// The audit truncates long texts, and the destination comes last.
func TestOrderTextOfManyServices(t *testing.T) {
	var list []policy.Entry
	for i := range 1000 {
		list = append(list, policy.Entry{Kind: policy.KindActiveMetro, Key: fmt.Sprint("s", i), Value: encodeValue(policy.ActiveMetro{Metro: "far"})})
	}
	const first = "failover s0, s1, s2, s3, s4, s5, s6, s7, s8, s9"
	for n, want := range map[int]string{10: first + " to far", 1000: first + " and 990 more to far"} {
		if got := OrderText(list[:n]); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
