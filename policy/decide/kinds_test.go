package decide

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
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

func TestEachKindOfOrderHasItsBehavior(t *testing.T) {
	want := policy.Kinds(func(k policy.KindInfo) bool { return k.Order })
	if got := slices.Sorted(maps.Keys(orderKinds)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("found %v, expected %v", got, want)
	}
}

// Entries that the decision does not read, also those of a later release, are kept and cost nothing.
func TestOnlyDecidingKindsCauseWork(t *testing.T) {
	for _, kind := range append(policy.Kinds(func(policy.KindInfo) bool { return true }), "of-tomorrow") {
		s, now := upState(bigConfig(3))
		e := policy.Entry{Kind: kind, Key: "all", Stamp: policy.Stamp{Wall: now.UnixMilli(), Node: "other"}}
		st := s.begin(now)
		st.applyEntries([]policy.Entry{e}, false)
		if !kind.Info().Decides && (st.ordersChanged || len(st.touchedServices) > 0) {
			t.Errorf("%s: orders are read again: %v; %d services are evaluated", kind, st.ordersChanged, len(st.touchedServices))
		}
		if _, kept := s.entries[e.EntryKey()]; !kept {
			t.Errorf("%s: the entry is not kept", kind)
		}
	}
}

func TestReadmissionNeedsAReason(t *testing.T) {
	s, now := upState(bigConfig(1))
	_, err := s.PreviewOrder(policy.Order{Kind: policy.KindSiteLost, Key: "city-b", Clear: true, Author: "ann"}, now)
	if err == nil || !strings.Contains(err.Error(), "needs a reason") {
		t.Errorf("found %v, expected the demand for a reason", err)
	}
}

func TestUndrainOfAVIPThatIsNoLongerConfigured(t *testing.T) {
	s, now := upState(bigConfig(1))
	Step(s, Merged{{Kind: policy.KindDrain, Key: "vip/192.0.2.1/32", Author: "ann", Stamp: policy.Stamp{Wall: now.UnixMilli(), Node: "other"}}}, now)
	if _, err := s.PreviewOrder(policy.Order{Kind: policy.KindDrain, Key: "vip/192.0.2.1", Clear: true, Author: "ann"}, now); err != nil {
		t.Error(err)
	}
}
