package bgp

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestRestartsInTurn restarts the only announcers of both sites, each while it serves. The next stop
// follows as soon as a node is ready.
func TestRestartsInTurn(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	n, _, a, b := startPortal(t)
	portal := startClients(t, n.client(), "portal.shop.example.")
	for _, p := range []*pharosNode{a, b, a, b} {
		p.node.Stop(stopTime)
		p.node.Start()
	}
	if sent, _, failures := portal.stop(); len(failures) > 0 {
		t.Errorf("%d of %d requests failed: %v", len(failures), sent, errors.Join(failures[:min(3, len(failures))]...))
	}
}

// TestSiteDownByRequirement checks that a shared VIP avoids a site whose uplink has failed, although its
// load balancer works. The route stays as a last resort.
func TestSiteDownByRequirement(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	n := newNetwork(t)
	core, uplink := n.bird(), n.client()
	_, b := startNodes(t, n, strings.Replace(nodeConfig, "city-a: {metro: city}", "city-a: {metro: city, requires: {wan: {icmp: 10.1.0.9}}}", 1))
	const hopA, hopB = "10.1.0.5", "10.2.0.5"
	n.routed(core, vip, hopA, hopB)
	n.unplug(uplink, "a")
	n.routed(core, vip, hopB)
	n.routed(core, portalA, hopA)
	n.plug(uplink, "a")
	n.routed(core, vip, hopA, hopB)
	n.unplug(uplink, "a")
	n.routed(core, vip, hopB)
	b.node.Kill()
	n.routed(core, vip, hopA)
}
