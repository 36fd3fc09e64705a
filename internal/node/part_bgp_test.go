package node

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/probe"
)

// TestLocalCheckNeedsTheVIP checks that a result counts only if the VIP was on this host during the
// whole check. Otherwise the load balancer of another node may have answered.
func TestLocalCheckNeedsTheVIP(t *testing.T) {
	for _, tc := range []struct {
		vip     string
		results int
		want    policy.HealthState
	}{
		{"192.0.2.77", 5, policy.Unknown}, // not on this host
		{"127.0.0.77", 1, policy.Unknown}, // it may have been added during the check
		{"127.0.0.77", 2, policy.Up},
	} {
		c := &localCheck{Fall: 1, Rise: 1, vip: netip.MustParseAddr(tc.vip)}
		a := &announcer{changed: make(chan struct{}, 1), checks: map[policy.TargetID]*localCheck{"http": c}}
		for range tc.results {
			a.count(policy.Observation{Target: "http", Outcome: policy.Success})
		}
		if c.Health != tc.want {
			t.Errorf("%s after %d successes: found %v, expected %v", tc.vip, tc.results, c.Health, tc.want)
		}
	}
}

// TestObserveAnnouncesNothing checks that a node in observe mode has no speaker, so it sends no route.
func TestObserveAnnouncesNothing(t *testing.T) {
	p, err := (&Node{}).bgpPart(&builder{settings: &config.Settings{BGP: &config.BGP{}, Observe: true}})
	if err != nil || p.run != nil {
		t.Errorf("found a speaker, %v", err)
	}
}

// A reload that changes the checks of a VIP does not change its route.
func TestChangedLocalCheckKeepsTheRoute(t *testing.T) {
	address := netip.MustParseAddr("127.0.0.77")
	vips := func(checks string) []config.VIP {
		v := config.VIP{Address: address}
		for _, id := range strings.Fields(checks) {
			target := probe.Target{ID: policy.TargetID(id), Address: address, Check: probe.Check{TCP: &probe.TCP{Port: 80}}}
			v.Checks = append(v.Checks, config.VIPCheck{Target: target, Fall: 2, Rise: 2})
		}
		return []config.VIP{v}
	}
	for _, tc := range []struct {
		before, after string // checks; their names tell their results
		want, finally policy.RouteState
	}{
		{"up", "up2", policy.RouteAnnounced, policy.RouteAnnounced},
		{"up", "down", policy.RouteAnnounced, policy.RouteLowPreference},
		{"", "up", policy.RouteAnnounced, policy.RouteAnnounced},
		{"up", "up up2", policy.RouteAnnounced, policy.RouteAnnounced},
		{"down", "up", policy.RouteLowPreference, policy.RouteAnnounced},
		{"up down", "up2 down2", policy.RouteLowPreference, policy.RouteLowPreference},
		{"none down", "up", policy.RouteWithdrawn, policy.RouteAnnounced},
	} {
		a := &announcer{changed: make(chan struct{}, 1)}
		a.prober = probe.New(probe.Config{}, a.count, slog.New(slog.DiscardHandler), nil)
		results := func() {
			for id := range a.checks {
				outcome := map[byte]policy.Outcome{'u': policy.Success, 'd': policy.Refused, 'n': policy.Unable}[id[0]]
				for range 3 {
					a.count(policy.Observation{Target: id, Outcome: outcome})
				}
			}
		}
		expect := func(when string, want policy.RouteState) {
			var checks []*decide.LocalCheck
			for _, c := range a.checks {
				checks = append(checks, &c.LocalCheck)
			}
			if got, _ := decide.Route(policy.VIP{Address: address}, checks); got != want {
				t.Errorf("%q → %q, %s: found %s, expected %s", tc.before, tc.after, when, got, want)
			}
		}
		a.useChecks(vips(tc.before))
		results()
		a.useChecks(vips(tc.after))
		expect("after the reload", tc.want)
		results()
		expect("with results", tc.finally)
	}
}

// A reload that changes the checks of two services on one VIP leaves each service its own state.
func TestChangedLocalChecksKeepTheirServices(t *testing.T) {
	address := netip.MustParseAddr("127.0.0.77")
	vips := func(version policy.TargetID) []config.VIP {
		v := config.VIP{Address: address}
		for _, service := range []policy.ServiceID{"mail", "pay"} {
			target := probe.Target{ID: policy.TargetID(service) + version, Address: address, Check: probe.Check{TCP: &probe.TCP{Port: 80}}}
			v.Checks = append(v.Checks, config.VIPCheck{Target: target, Service: service, Fall: 2, Rise: 2})
		}
		return []config.VIP{v}
	}
	a := &announcer{changed: make(chan struct{}, 1)}
	a.prober = probe.New(probe.Config{}, a.count, slog.New(slog.DiscardHandler), nil)
	a.useChecks(vips("1"))
	for range 3 {
		a.count(policy.Observation{Target: "mail1", Outcome: policy.Success})
		a.count(policy.Observation{Target: "pay1", Outcome: policy.Refused})
	}
	want := decide.FailingVIPs{{Service: "pay", Address: address}: true}
	for _, version := range []policy.TargetID{"1", "2"} {
		a.useChecks(vips(version))
		if got := a.failingVIPs(); !maps.Equal(got, want) {
			t.Errorf("version %s: found %v, expected %v", version, got, want)
		}
	}
}

// TestRoutesSettle checks that a route counts only after routeSettle, also when it returns, and that
// its end counts at once.
func TestRoutesSettle(t *testing.T) {
	vip := []netip.Addr{netip.MustParseAddr("203.0.113.10")}
	var ages routeAges
	now := time.Now()
	for i, step := range []struct {
		routes []netip.Addr
		want   int
	}{{vip, 0}, {vip, 0}, {vip, 1}, {nil, 0}, {vip, 0}, {vip, 0}, {vip, 1}} {
		now = now.Add(routeSettle / 2)
		if got := ages.settled(step.routes, now); len(got) != step.want {
			t.Errorf("step %d: found %v, expected %d routes", i, got, step.want)
		}
	}
}

// A node that waits for peers has no route, so the next node of a rolling restart must not stop yet.
func TestWarmUpWhileWaitingForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &Node{loop: &loop{}, current: nodeState{waitingForPeers: true}}
		start := time.Now()
		(&routeVoter{node: n}).warmUp(t.Context())
		if waited := time.Since(start); waited != decide.RouteGrace {
			t.Errorf("ready after %v, expected %v", waited, decide.RouteGrace)
		}
	})
}

// The routes are withdrawn right after the handover, however long other parts take to stop.
func TestRoutesStopFirst(t *testing.T) {
	for clean, want := range map[bool]string{true: "handover bgp plan dns", false: "bgp plan dns"} {
		var events []string
		var running []runningPart
		for _, name := range []string{"dns", "bgp", "plan"} {
			done := make(chan struct{})
			running = append(running, runningPart{part{name: name}, func() { events = append(events, name); close(done) }, done})
		}
		running[1].handOver = func(context.Context) { events = append(events, "handover") }
		if err := stopParts(t.Context(), running, clean); err != nil || strings.Join(events, " ") != want {
			t.Errorf("found %v, %v, expected %s", events, err, want)
		}
	}
}
