package decide

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// judgeStory returns a state with two production sites, a standby site and a witness.
func judgeStory(t *testing.T) *story {
	s := newStory(t)
	s.run(`site city-a city
site city-b city
site remote far standby
site watch city witness
service shop failover names=www.shop.example.,shop.example.
endpoint city-a 203.0.113.10,2001:db8::10 check=a
endpoint city-b 203.0.113.20 check=b
endpoint remote 198.51.100.10 check=r
service pay active-active names=pay.shop.example.
endpoint city-a 203.0.113.30 check=p
endpoint city-b 203.0.113.40 check=q
gate freeze open
assert in-service pay 2
start
probe a=ok b=ok r=ok p=ok q=ok
`)
	return s
}

func addrs(list ...string) []netip.Addr {
	var out []netip.Addr
	for _, a := range list {
		out = append(out, netip.MustParseAddr(a))
	}
	return out
}

// block returns n consecutive addresses.
func block(first string, n int) (out []netip.Addr) {
	for a := netip.MustParseAddr(first); len(out) < n; a = a.Next() {
		out = append(out, a)
	}
	return out
}

// An override can have as many addresses as an answer, in both families.
func TestLargestOverride(t *testing.T) {
	s := judgeStory(t)
	all := append(block("10.0.0.0", policy.MaxAddresses), block("2001:db8::", policy.MaxAddresses)...)
	if _, err := s.state.PreviewOrder(policy.Order{
		Kind: policy.KindOverride, Key: "service/shop", Author: "ann", Reason: "test",
		Override: &policy.Override{Addresses: all, Unlisted: true},
	}, s.now); err != nil {
		t.Error(err)
	}
}

func TestJudgeRefuses(t *testing.T) {
	set := func(key string, v policy.Override) policy.Order {
		return policy.Order{Kind: policy.KindOverride, Key: key, Override: &v, Author: "ann", Reason: "test"}
	}
	site := policy.Override{Site: "city-b"}
	for _, tt := range []struct {
		name  string
		given string // earlier orders
		order policy.Order
		want  string // part of the error
		rule  string // the safety rule that rejects it
	}{
		{"no author", "", policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Reason: "x"}, "has no author", ""},
		{"no reason", "", policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Author: "ann", Reason: " "}, "needs a reason", ""},
		{"no kind", "", policy.Order{Author: "ann", Reason: "x"}, `unknown kind of order ""`, ""},
		{"negative time", "", policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Author: "ann", Reason: "x", For: -1}, "expected at least 1s", ""},
		{"time of a gate", "", policy.Order{Kind: policy.KindGate, Key: "freeze", Author: "ann", Reason: "x", For: time.Hour}, "can have a duration", ""},
		{"scope", "", set("names/x", site), "expected name/NAME, service/SERVICE or all", ""},
		{"name", "", set("name/ww.shop.example", site), `did you mean "www.shop.example."?`, ""},
		{"nothing like it", "", set("name/mail.other.test", site), `unknown steered name "mail.other.test."`, ""},
		{"service as a name", "", set("name/shop.", site), "shop is a service, not a name: its name is www.shop.example.", ""},
		{"service", "", set("service/shopp", site), `did you mean "shop"?`, ""},
		{"site", "", set("service/shop", policy.Override{Site: "cityb"}), `did you mean "city-b"?`, ""},
		{"witness", "", set("service/shop", policy.Override{Site: "watch"}), "is a witness", ""},
		{"site without endpoint", "", set("service/pay", policy.Override{Site: "remote"}), "has no endpoint at site remote, only at city-a, city-b", ""},
		{"neither", "", set("service/shop", policy.Override{}), "needs addresses or a site", ""},
		{"nil", "", policy.Order{Kind: policy.KindOverride, Key: "all", Author: "ann", Reason: "x"}, "needs addresses or a site", ""},
		{"both", "", set("service/shop", policy.Override{Site: "city-b", Addresses: addrs("203.0.113.10")}), "not both", ""},
		{"typing error", "", set("service/shop", policy.Override{Addresses: addrs("203.0.113.11")}), "not an endpoint of service shop, which has 203.0.113.10, 2001:db8::10", ""},
		{"typing error for all", "", set("all", policy.Override{Addresses: addrs("203.0.113.11")}), "not an endpoint of any service", ""},
		{"twice", "", set("service/shop", policy.Override{Addresses: addrs("203.0.113.10", "::ffff:203.0.113.10")}), "given twice", ""},
		{"more than an answer holds", "", set("name/www.shop.example.", policy.Override{Addresses: block("10.0.0.0", 257), Unlisted: true}), "found 257 IPv4 and 0 IPv6 addresses, expected at most 256 per family", ""},
		{"the same mapped", "", set("all", policy.Override{Addresses: block("::ffff:10.0.0.0", 257), Unlisted: true}), "257 IPv4 and 0 IPv6", ""},
		{"unspecified", "", set("service/shop", policy.Override{Addresses: addrs("0.0.0.0"), Unlisted: true}), "can't be used in an answer", ""},
		{"ttl", "", set("service/shop", policy.Override{Site: "city-b", TTL: time.Millisecond}), "found a TTL of 1ms, expected 1s", ""},
		{"keep other with a site", "", set("service/shop", policy.Override{Site: "city-b", KeepOther: true}), "apply only to addresses", ""},
		{"keep other of both", "", set("service/shop", policy.Override{Addresses: addrs("203.0.113.10", "2001:db8::10"), KeepOther: true}), "found IPv4 and IPv6", ""},
		{"clear nothing", "", policy.Order{Kind: policy.KindOverride, Key: "all", Clear: true, Author: "ann"}, "no overrides are active", ""},
		{"clear another", "override service/shop site=city-b", policy.Order{Kind: policy.KindOverride, Key: "all", Clear: true, Author: "ann"}, "active overrides: service/shop", ""},
		{"drained site", "drain endpoint/shop/city-a\ndrain site/city-a break=in-service", set("service/shop", policy.Override{Site: "city-a"}), "site city-a is drained", "drained-site"},
		{"lost site", "entry site-lost city-b by=x", set("service/shop", site), "declared lost by bob", "lost-site"},
		{"too few in service", "", set("service/pay", site), "service pay would have 1 healthy endpoint in service, expected at least 2", "in-service"},
		{"to an unlisted page", "", set("all", policy.Override{Addresses: addrs("192.0.2.1"), Unlisted: true}), "service pay would have 0 healthy", "in-service"},
		{"closed gate", "gate-close freeze", set("service/shop", site), "gate freeze is closed", "freeze"},
		{"drain of what", "", policy.Order{Kind: policy.KindDrain, Key: "city-a", Author: "ann", Reason: "x"}, "expected site/NAME, node/NAME, endpoint/SERVICE/SITE or vip/PREFIX", ""},
		{"drain of no endpoint", "", policy.Order{Kind: policy.KindDrain, Key: "endpoint/pay/remote", Author: "ann", Reason: "x"}, "no endpoint at site remote", ""},
		{"drain of a network", "", policy.Order{Kind: policy.KindDrain, Key: "vip/203.0.113.0/24", Author: "ann", Reason: "x"}, "expected an address or a prefix with one address", ""},
		{"last endpoint", "drain endpoint/shop/city-a", policy.Order{Kind: policy.KindDrain, Key: "endpoint/shop/city-b", Author: "ann", Reason: "x"}, "last healthy endpoint of service shop", "last-endpoint"},
		{"last healthy endpoint", "probe 3x1s a=refused b=ok r=ok", policy.Order{Kind: policy.KindDrain, Key: "vip/203.0.113.20", Author: "ann", Reason: "x"}, "203.0.113.10 (city-a): down", "last-endpoint"},
		{"drain under an override", "override service/shop site=city-b", policy.Order{Kind: policy.KindDrain, Key: "site/city-b", Author: "ann", Reason: "x"}, "override service/shop by ann uses site city-b", "drained-site"},
		{"undrain", "", policy.Order{Kind: policy.KindDrain, Key: "site/city-b", Clear: true, Author: "ann"}, "site/city-b is not drained; no drains are active", ""},
		{"return of nothing", "", policy.Order{Kind: policy.KindReturn, Key: "shop", Author: "ann", Reason: "x"}, "service shop has no endpoint that waits for its return", ""},
		{"return to where it is", "", policy.Order{Kind: policy.KindReturn, Key: "shop", ReturnTo: "city-a", Author: "ann", Reason: "x"}, "is already in service", ""},
		{"return abroad", "", policy.Order{Kind: policy.KindReturn, Key: "shop", ReturnTo: "remote", Author: "ann", Reason: "x"}, "outside the active metro", ""},
		{"return of the drained", "drain endpoint/shop/city-a", policy.Order{Kind: policy.KindReturn, Key: "shop", ReturnTo: "city-a", Author: "ann", Reason: "x"}, "drained in city-a", ""},
		{"gate", "", policy.Order{Kind: policy.KindGate, Key: "freez", Author: "ann", Reason: "x"}, `did you mean "freeze"?`, ""},
		{"assertion as a gate", "", policy.Order{Kind: policy.KindGate, Key: "in-service", Author: "ann", Reason: "x"}, `unknown gate "in-service"`, ""},
		{"rule to break", "", policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Author: "ann", Reason: "x", BreakGlass: []string{"last-endpoin"}}, `did you mean "last-endpoint"?`, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := judgeStory(t)
			s.run(tt.given)
			before := s.state.Revision()
			p, err := s.state.PreviewOrder(tt.order, s.now)
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("error %v, want %q in it", err, tt.want)
			}
			var refusal *policy.Refusal
			if errors.As(err, &refusal) != (tt.rule != "") {
				t.Fatalf("error %#v, want a refusal: %v", err, tt.rule != "")
			}
			if refusal != nil && refusal.Rule != tt.rule {
				t.Errorf("rule %s, want %s", refusal.Rule, tt.rule)
			}
			if len(p.Entries) != 0 {
				t.Errorf("entries %v of a refused order", p.Entries)
			}
			if s.state.Revision() != before {
				t.Error("judging changed the revision")
			}
			if refusal == nil || !refusal.Bypassable {
				return
			}
			tt.order.BreakGlass = []string{tt.rule}
			p, err = s.state.PreviewOrder(tt.order, s.now)
			for errors.As(err, &refusal) && refusal.Bypassable { // the order can break several rules
				tt.order.BreakGlass = append(tt.order.BreakGlass, refusal.Rule)
				p, err = s.state.PreviewOrder(tt.order, s.now)
			}
			if err != nil || len(p.Entries) != 1 || len(p.Entries[0].BreakGlass) != len(tt.order.BreakGlass) {
				t.Errorf("with the glass broken: %v, %+v", err, p.Entries)
			}
		})
	}
}

// An order always wins over earlier orders that its node had, however far ahead their stamps are.
func TestOrderIsLaterThanKnownOrders(t *testing.T) {
	s := judgeStory(t)
	far := policy.Entry{
		Kind: policy.KindDrain, Key: "site/city-a", Author: "bob", Reason: "a clock that is wrong",
		Stamp: policy.Stamp{Wall: s.now.Add(48 * time.Hour).UnixMilli(), Logical: 7, Node: "zz"},
	}
	s.effects(Step(s.state, Ordered{far}, s.now))
	p, err := s.state.PreviewOrder(policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Clear: true, Author: "ann"}, s.now)
	if err != nil {
		t.Fatal(err)
	}
	undrain := p.Entries[0]
	if undrain.Stamp.Compare(far.Stamp) <= 0 || undrain.Ends != far.Stamp {
		t.Errorf("undrain %+v does not end %+v", undrain, far)
	}
	s.effects(Step(s.state, Ordered(p.Entries), s.now))
	if drains := s.state.Status(s.now).Drains; len(drains) != 0 {
		t.Errorf("drains %+v", drains)
	}
	// The stamp far ahead does not affect other keys.
	p, err = s.state.PreviewOrder(policy.Order{Kind: policy.KindDrain, Key: "site/city-b", Author: "ann", Reason: "x", BreakGlass: []string{"in-service"}}, s.now)
	if err != nil {
		t.Fatal(err)
	}
	if got := p.Entries[0].Stamp.Time(); got.After(s.now.Add(maxSkew)) {
		t.Errorf("an order of another key is stamped %v", got)
	}
}

func TestStampText(t *testing.T) {
	for _, st := range []policy.Stamp{{}, {Wall: 1, Node: "a"}, {Wall: 1772366400000, Logical: 3, Node: "edge.a1"}} {
		got, err := policy.ParseStamp(st.String())
		if err != nil || got != st {
			t.Errorf("%q reads as %+v, %v", st, got, err)
		}
	}
	for _, bad := range []string{"", "1", "1.2", "x.0.a", "1.x.a", "1.-1.a"} {
		if st, err := policy.ParseStamp(bad); err == nil {
			t.Errorf("%q reads as %+v", bad, st)
		}
	}
}

// The stamp of an order is later than that of an order for the same key that is being written to
// disk, even if the clock is behind. Afterwards, the reservation ends.
func TestReservedStamps(t *testing.T) {
	now := time.UnixMilli(10_000)
	cfg := &policy.Config{Self: "a", Sites: []policy.Site{{ID: "s", Metro: "m"}, {ID: "t", Metro: "m"}}, Nodes: []policy.Node{{ID: "a", Site: "s", Probes: true}}}
	for name, stored := range map[string][]policy.Entry{
		"alone":                nil,
		"behind a clock ahead": {{Kind: policy.KindDrain, Key: "site/t", Stamp: policy.Stamp{Wall: 90_000_000, Node: "b"}, Author: "ann", Reason: "r"}},
	} {
		s, _ := Start(cfg, Stored{LastServed: now, Entries: stored}, now)
		order := func(clear bool) []policy.Entry {
			p, err := s.PreviewOrder(policy.Order{Kind: policy.KindDrain, Key: "site/t", Clear: clear, Author: "ann", Reason: "r", BreakGlass: policy.BuiltinRules()}, now)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return p.Entries
		}
		first := order(false)
		Step(s, Saving(first), now)
		second := order(false)
		if first[0].Stamp.Compare(second[0].Stamp) >= 0 {
			t.Errorf("%s: %v, and the order after it %v", name, first[0].Stamp, second[0].Stamp)
		}
		Step(s, Ordered(first), now)
		if len(s.reservedStamps) > 0 {
			t.Errorf("%s: still promised: %v", name, s.reservedStamps)
		}
		if last := order(true); first[0].Stamp.Compare(last[0].Stamp) >= 0 || last[0].Ends != first[0].Stamp {
			t.Errorf("%s: %v, and its end %v of %v", name, first[0].Stamp, last[0].Stamp, last[0].Ends)
		}
	}
}

// A drain that is suspended because of an override would come into force if the override were given
// again, and would suspend it. The override is therefore rejected.
func TestRepeatedOverrideWithSuspendedDrain(t *testing.T) {
	s, now, give := overriddenSite(t)
	Step(s, Merged{metOrder(policy.KindDrain, "site/city-b", now)}, now)
	if len(s.orders.suspended) != 1 {
		t.Fatalf("suspended are %v", s.orders.suspended)
	}
	var refused *policy.Refusal
	if err := give(); !errors.As(err, &refused) || refused.Rule != policy.RuleDrainedSite {
		t.Errorf("%v, want a refusal by %s", err, policy.RuleDrainedSite)
	}
	if v := s.orders.overrideOn[nameRef{-1, -1}]; v == nil || !v.inEffect() {
		t.Errorf("the override is not followed: %+v", v)
	}
}

// TestLostSiteSuspendsOverride checks that an override given before the loss of its site does not
// keep the loss out of force.
func TestLostSiteSuspendsOverride(t *testing.T) {
	s, now, give := overriddenSite(t)
	Step(s, Merged{metOrder(policy.KindSiteLost, "city-b", now)}, now)
	if v := s.orders.overrideOn[nameRef{-1, -1}]; !s.IsLost("city-b") || v != nil && v.inEffect() {
		t.Errorf("lost: %v, override: %+v", s.IsLost("city-b"), v)
	}
	var refused *policy.Refusal
	if err := give(policy.RuleLostSite); !errors.As(err, &refused) || refused.Rule != policy.RuleLostSite {
		t.Errorf("--break-glass bypasses %s, which can't be bypassed: %v", policy.RuleLostSite, err)
	}
}

// overriddenSite returns a state with an override of all services to city-b, and a function that
// gives the override again.
func overriddenSite(t *testing.T) (*State, time.Time, func(breakGlass ...string) error) {
	t.Helper()
	s, now := upState(threeSites(bigConfig(1)))
	give := func(breakGlass ...string) error {
		o := policy.Order{Kind: policy.KindOverride, Key: "all", Override: &policy.Override{Site: "city-b"}, Author: "ann", Reason: "test", BreakGlass: breakGlass}
		p, err := s.PreviewOrder(o, now)
		if err == nil {
			Step(s, Ordered(p.Entries), now)
		}
		return err
	}
	if err := give(); err != nil {
		t.Fatal(err)
	}
	return s, now.Add(time.Second), give
}

// metOrder returns an order of another node that did not know the override.
func metOrder(kind policy.Kind, key string, now time.Time) policy.Entry {
	return policy.Entry{Kind: kind, Key: key, Author: "bob", Reason: "met", Value: encodeValue(policy.Drain{}), Stamp: policy.Stamp{Wall: now.UnixMilli(), Node: "edge-r"}}
}

func TestReachableSiteIsNotLost(t *testing.T) {
	s, now := upState(threeSites(bigConfig(1)))
	order := policy.Order{Kind: policy.KindSiteLost, Key: "city-b", Author: "ann", Reason: "test"}
	if _, err := s.PreviewOrder(order, now); err != nil {
		t.Errorf("an unreachable site can't be declared lost: %v", err)
	}
	receiveFromPeers(s, 1, now, func(States) {})
	var refused *policy.Refusal
	if _, err := s.PreviewOrder(order, now); !errors.As(err, &refused) || refused.Rule != policy.RuleReachableSite {
		t.Errorf("a reachable site is declared lost: %v", err)
	}
	order.BreakGlass = []string{policy.RuleReachableSite}
	if _, err := s.PreviewOrder(order, now); err != nil {
		t.Error(err)
	}
}

// An acknowledgment ends with its alarm: the next outage of the same service is a new one.
func TestAcknowledgmentEndsWithItsAlarm(t *testing.T) {
	s, now := upState(bigConfig(1))
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindAck, Key: "down", Author: "ann"}, now)
	if err != nil {
		t.Fatal(err)
	}
	acks := func(sent policy.Sent) int {
		now = now.Add(time.Second)
		Step(s, Delivered{"down/s0000": sent}, now)
		return len(s.Status(now).Acks)
	}
	acks(policy.Sent{Since: now})
	Step(s, Ordered(p.Entries), now)
	if n := acks(policy.Sent{Since: now}); n != 1 {
		t.Errorf("%d acknowledgments while the alarm lasts", n)
	}
	if n := acks(policy.Sent{Since: now, Cleared: true}); n != 0 {
		t.Errorf("%d acknowledgments after its end", n)
	}
}

// After a failover to another metro, nothing waits for its return. The error names the failover that leads back, but not while
// the first metro is down.
func TestReturnAfterFailover(t *testing.T) {
	cfg := threeSites(bigConfig(2))
	for i := range cfg.Services {
		cfg.Services[i].Endpoints[9].At[0].Site = "remote"
	}
	s, now := upState(cfg)
	s.peerWait = nil
	receiveFromPeers(s, 1, now, func(States) {})
	order := func(key string, to policy.SiteID) (*policy.InvalidOrder, error) {
		_, err := s.PreviewOrder(policy.Order{Kind: policy.KindReturn, Key: key, ReturnTo: to, Author: "ann", Reason: "test"}, now)
		var invalid *policy.InvalidOrder
		errors.As(err, &invalid)
		return invalid, err
	}
	if e, err := order("all", ""); e != nil || err == nil {
		t.Errorf("before the failover: %v", err)
	}
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindActiveMetro, Key: "all", Metro: "far", Author: "ann", Reason: "test"}, now)
	if err != nil {
		t.Fatal(err)
	}
	Step(s, Ordered(p.Entries), now)
	for _, tt := range []struct {
		key, want string
		to        policy.SiteID
	}{{"all", "all", ""}, {"all", "all", "city-a"}, {"s0001", "service/s0001", ""}, {"s0001", "service/s0001", "city-b"}} {
		if e, err := order(tt.key, tt.to); e == nil || e.Meant.Kind != policy.KindActiveMetro || e.Meant.Key != tt.want || e.Meant.Metro != "city" {
			t.Errorf("return %s to %q: %v, expected the failover of %s to city", tt.key, tt.to, err, tt.want)
		}
	}
	if e, err := order("s0001", "remote"); e != nil || err == nil {
		t.Errorf("return to the active metro: %v", err)
	}
	s.ix.services[0].Needs.Databases = []string{"orders"}
	if e, err := order("s0000", "city-a"); e != nil || !strings.Contains(fmt.Sprint(err), "only the failback of a plan") {
		t.Errorf("return without the database: %v", err)
	}
	p, err = s.PreviewOrder(policy.Order{Kind: policy.KindActiveMetro, Key: "service/s0000", Metro: "city", Author: "ann", Reason: "test"}, now)
	if !slices.Contains(p.Warnings, "service s0000 moves without the primary of orders: a plan moves both") {
		t.Errorf("failover without the database: %q, %v", p.Warnings, err)
	}
	receiveFromPeers(s, 2, now, func(st States) {
		for i := range s.ix.targets {
			st.set(i, policy.Down)
		}
	})
	if e, err := order("all", ""); e != nil || err == nil {
		t.Errorf("while the first metro is down: %v", err)
	}
}
