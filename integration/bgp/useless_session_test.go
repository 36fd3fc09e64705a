package bgp

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// withPeers returns the configuration of a node with only some of its routers.
func withPeers(node string, routers ...string) bgp.Config {
	cfg := config(node)
	cfg.Peers = slices.DeleteFunc(cfg.Peers, func(p bgp.Peer) bool { return !slices.Contains(routers, p.Address.String()) })
	return cfg
}

// TestFlappingSession has BIRD restart a session whenever it gets the second route.
func TestFlappingSession(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	n.bird("neighbor 10.1.0.5 as 65010;", "neighbor 10.1.0.5 as 65010; ipv4 { import limit 1 action restart; };")
	s := startSpeaker(t, n.node("edge-a1"), withPeers("edge-a1", "10.1.0.1"))
	s.set(route(vip, bgp.Announced), route("203.0.113.31", bgp.Announced))
	testkit.Within(t, 75*time.Second, func() error {
		status := s.status()
		alarms := bgp.Alarms(status, nil, bgp.Sites{}, time.Now())
		if len(alarms) != 1 || alarms[0].Code != "bgp-session-down" || !strings.Contains(alarms[0].Headline(), "prefix limit") {
			return fmt.Errorf("found the alarms %+v of %+v", alarms, status.Peers)
		}
		return nil
	})
}

// TestSessionWithoutItsFamily has FRR send no capabilities. Its sessions then carry only IPv4 (RFC 4760).
func TestSessionWithoutItsFamily(t *testing.T) {
	tier.System(t)
	n := newNetwork(t)
	core := n.frr("neighbor NODES timers 3 9", "neighbor NODES timers 3 9\n neighbor NODES dont-capability-negotiate")
	s := startSpeaker(t, n.node("edge-b1"), withPeers("edge-b1", "10.2.0.1", "2001:db8:2::1"))
	s.set(route(vip, bgp.Announced), route(vip6, bgp.Announced))
	n.routed(core, vip, "10.2.0.5")
	s.up("10.2.0.1")
	s.fails("2001:db8:2::1", "the router does not offer IPv6")
	status := s.status()
	if v4, v6 := status.VIPs[0], status.VIPs[1]; v4.State != bgp.Announced || v6.State != bgp.Withdrawn || !v6.NoPeer {
		t.Errorf("found %+v, expected only the route of IPv4", status.VIPs)
	}
}
