package decide

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

var vipA, vipB = netip.MustParseAddr("203.0.113.30"), netip.MustParseAddr("203.0.113.10")

// vipConfig has a VIP of city-a and city-b and one of city-a only. This node is in city-a.
func vipConfig() *policy.Config {
	at := func(sites ...policy.SiteID) (list []policy.EndpointSite) {
		for _, s := range sites {
			list = append(list, policy.EndpointSite{Site: s})
		}
		return list
	}
	return &policy.Config{
		Self: "a1", Nodes: []policy.Node{{ID: "a1", Site: "city-a", Probes: true}},
		Sites: []policy.Site{{ID: "city-a", Metro: "city"}, {ID: "city-b", Metro: "city"}},
		Services: []policy.Service{
			{ID: "shared", Names: []string{"shared.example."}, TTL: 30 * time.Second, Endpoints: []policy.Endpoint{{ID: "203.0.113.30", Addresses: []netip.Addr{vipA}, At: at("city-a", "city-b")}}},
			{ID: "single", Names: []string{"single.example."}, TTL: 20 * time.Second, Endpoints: []policy.Endpoint{
				{ID: "203.0.113.10", Addresses: []netip.Addr{vipB}, At: at("city-a")}, {ID: "203.0.113.20", Addresses: []netip.Addr{netip.MustParseAddr("203.0.113.20")}, At: at("city-b")},
			}},
		},
		VIPs: []netip.Addr{vipA, vipB},
	}
}

func TestDrainedSiteWithdrawsItsVIPs(t *testing.T) {
	s, fx := Start(vipConfig(), Stored{}, epochStart)
	for _, v := range fx.Revision.VIPs {
		if v.Withdrawn != "" {
			t.Errorf("without orders: %+v", v)
		}
	}
	preview, err := s.PreviewOrder(policy.Order{Kind: policy.KindDrain, Key: "site/city-a", Author: "ann", Reason: "repair"}, epochStart)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"city-a withdraws the route of 203.0.113.30 at once", "city-a withdraws the route of 203.0.113.10 after 20s, the TTL of its answers"}
	for _, w := range want {
		if !slices.Contains(preview.Warnings, w) {
			t.Errorf("the dry run does not warn: %s\ngot %q", w, preview.Warnings)
		}
	}
	fx = Step(s, Ordered(preview.Entries), epochStart.Add(time.Second))
	if fx.Revision == nil || len(fx.Revision.VIPs) != 2 {
		t.Fatalf("expected a revision with both VIPs: %+v", fx.Revision)
	}
	for i, ttl := range []time.Duration{0, 20 * time.Second} { // the answers keep the shared address
		if v := fx.Revision.VIPs[i]; v.Withdrawn != "site city-a is drained" || v.AnswerTTL != ttl {
			t.Errorf("expected %v for the TTL: %+v", ttl, v)
		}
	}
}

// The last endpoint of a service is still answered while it is drained, so its route stays.
func TestLastEndpointKeepsItsRoute(t *testing.T) {
	s, _ := Start(vipConfig(), Stored{}, epochStart)
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindDrain, Key: "vip/" + vipA.String(), Author: "ann", Reason: "test", BreakGlass: policy.BuiltinRules()}, epochStart)
	if err != nil {
		t.Fatal(err)
	}
	Step(s, Ordered(p.Entries), epochStart)
	if a := s.rev.Answers["shared.example."]; a.Fail || s.rev.VIPs[0].Withdrawn != "" {
		t.Errorf("found the answer %+v and the VIP %+v", a, s.rev.VIPs[0])
	}
}

// Resolvers may keep an answer for the TTL that an override gave it.
func TestOverriddenTTLDelaysTheWithdrawal(t *testing.T) {
	s, _ := Start(vipConfig(), Stored{}, epochStart)
	for _, o := range []policy.Order{
		{Kind: policy.KindOverride, Key: "service/single", Override: &policy.Override{Addresses: []netip.Addr{vipB}, TTL: time.Minute}},
		{Kind: policy.KindDrain, Key: "endpoint/single/city-a", BreakGlass: policy.BuiltinRules()},
	} {
		o.Author, o.Reason = "ann", "test"
		p, err := s.PreviewOrder(o, epochStart)
		if err != nil {
			t.Fatal(err)
		}
		Step(s, Ordered(p.Entries), epochStart)
	}
	if v := s.rev.VIPs[1]; v.Withdrawn == "" || v.AnswerTTL != time.Minute {
		t.Errorf("expected a minute: %+v", v)
	}
}

func TestRouteFollowsTheLocalCheck(t *testing.T) {
	check := &LocalCheck{Fall: 2, Rise: 3}
	now := epochStart
	for i, step := range []struct {
		outcome policy.Outcome
		want    policy.RouteState
	}{
		{policy.Unable, policy.RouteWithdrawn}, // no result yet
		{policy.Success, policy.RouteAnnounced},
		{policy.Refused, policy.RouteAnnounced},
		{policy.Success, policy.RouteAnnounced},
		{policy.Refused, policy.RouteAnnounced},
		{policy.Refused, policy.RouteLowPreference},
		{policy.Success, policy.RouteLowPreference},
		{policy.Success, policy.RouteLowPreference},
		{policy.Success, policy.RouteAnnounced},
	} {
		now = now.Add(time.Second)
		check.Add(policy.Observation{At: now, Outcome: step.outcome, Reason: "503"})
		if got, why := Route(policy.VIP{Address: vipA}, []*LocalCheck{check}); got != step.want || (why == "") != (got == policy.RouteAnnounced) {
			t.Errorf("result %d: got %v (%s), want %v", i, got, why, step.want)
		}
	}
	if got, why := Route(policy.VIP{Withdrawn: "drained"}, []*LocalCheck{check}); got != policy.RouteWithdrawn || why != "drained" {
		t.Errorf("a drained VIP is %v (%s)", got, why)
	}
}

// A VIP has no route while its node waits for peers, nor at a site that is declared lost.
func TestWithdrawnWithoutDrain(t *testing.T) {
	cfg := vipConfig()
	cfg.Nodes = append(cfg.Nodes, policy.Node{ID: "b1", Site: "city-b", Probes: true})
	s, fx := Start(cfg, Stored{}, epochStart)
	if v := fx.Revision.VIPs[0]; !strings.HasPrefix(v.Withdrawn, "waits for peers") {
		t.Errorf("node with an empty folder: found %+v", v)
	}
	s.peerWait = nil
	p, err := s.PreviewOrder(policy.Order{Kind: policy.KindSiteLost, Key: "city-b", Author: "ann", Reason: "fire", BreakGlass: policy.BuiltinRules()}, epochStart)
	if err != nil {
		t.Fatal(err)
	}
	Step(s, Ordered(p.Entries), epochStart)
	if a, b := s.vip(vipA, 0), s.vip(vipA, 1); a.Withdrawn != "" || !strings.Contains(b.Withdrawn, "lost") {
		t.Errorf("city-b is lost: found %+v for city-a and %+v for city-b", a, b)
	}
}

// With up_if: any, one load balancer that is up is sufficient.
func TestAnyUp(t *testing.T) {
	s, _ := Start(vipConfig(), Stored{}, epochStart)
	const up, down, unknown = policy.Up, policy.Down, policy.Unknown
	for _, tc := range []struct{ a, b, all, any policy.HealthState }{
		{up, up, up, up}, {up, down, down, up}, {up, unknown, unknown, up}, {down, unknown, down, unknown}, {down, down, down, down},
	} {
		s.targetHealth = []combinedHealth{{state: tc.a}, {state: tc.b}}
		for anyUp, want := range map[bool]policy.HealthState{false: tc.all, true: tc.any} {
			if got, _ := s.healthAt(endpointAtSite{anyUp: anyUp, targets: []int{0, 1}}); got != want {
				t.Errorf("%v and %v, any %v: found %v, expected %v", tc.a, tc.b, anyUp, got, want)
			}
		}
	}
}

// The votes on routes count between nodes of which only some have reloaded.
func TestRoutesSurviveAReload(t *testing.T) {
	s := newTale(t)
	s.run(`site city-a city
site city-b city
node edge-a city-a bgp
node edge-b city-b bgp
service shop failover
endpoint city-a 203.0.113.10 check=a
endpoint city-b 203.0.113.20 check=b
vip 203.0.113.10
vip 203.0.113.20
start
routed edge-a 203.0.113.10
routed edge-b 203.0.113.20
+15s`)
	cfg := s.cfg
	cfg.Self, cfg.VIPs = "edge-b", []netip.Addr{cfg.VIPs[1], cfg.VIPs[0]}
	b := s.m.nodes["edge-b"]
	s.m.step(b, Reconfigured{&cfg})
	for _, step := range []struct{ commands, want string }{
		{"+15s", "203.0.113.10 (city-a, up)"},
		{"routed edge-a\n+1s", "203.0.113.20 (city-b, up)"},
	} {
		s.run(step.commands)
		for _, n := range s.m.all() {
			if got := n.s.answerText(n.s.rev.Answers["www.shop.example."]); got != step.want {
				t.Errorf("%q: %s answers %s, expected %s", step.commands, n.id, got, step.want)
			}
		}
	}
}

// A site that is down keeps its normal route only if no other site has the role that a service follows.
func TestDownSiteOfAFollower(t *testing.T) {
	s := newTale(t)
	s.run(`site city-a city require=wan
site city-b city
site city-c city
node edge-a city-a bgp
node edge-b city-b
node edge-c city-c
service reports active-active follows=orders role=replica
endpoint city-a+city-b+city-c 10.0.0.21 check=a,b,c
vip 10.0.0.21
start
routed edge-a 10.0.0.21
+15s
fail wan
+4s`)
	a := s.m.nodes["edge-a"].s
	for _, tc := range []struct {
		roles   policy.Roles
		lowered bool
	}{
		{policy.Roles{Primary: "city-c", Replicas: []policy.SiteID{"city-a", "city-b"}}, true},
		{policy.Roles{Primary: "city-c", Replicas: []policy.SiteID{"city-a"}}, false},
		{policy.Roles{Primary: "city-a"}, false},
	} {
		a.orders.roles["orders"] = tc.roles
		if why := a.downReason(netip.MustParseAddr("10.0.0.21"), a.ix.ownSite()); (why != "") != tc.lowered {
			t.Errorf("%+v: found %q", tc.roles, why)
		}
	}
}

// A node whose votes do not arrive anywhere still has its route, so the reason must not deny that.
func TestReasonOfARouteThatOthersDoNotSee(t *testing.T) {
	s := newTale(t)
	s.run(`site city-a city
node edge-a city-a bgp
service shop failover
endpoint city-a 203.0.113.10 check=a
vip 203.0.113.10
start
routed edge-a 203.0.113.10
+1s`)
	a := s.m.nodes["edge-a"].s
	const want = "most sites reach no node with a route to 203.0.113.10: edge-a announces it"
	if got := a.noRouteText(a.ix.routes[0]); got != want {
		t.Errorf("found %q, expected %q", got, want)
	}
}
