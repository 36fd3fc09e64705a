package cluster

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// BrokenPath is a path with a fault.
type BrokenPath struct {
	From, To       policy.NodeID
	Source, Target netip.AddrPort // their addresses in the configuration
	Fault          PathFault
}

// Cause describes the fault.
func (b BrokenPath) Cause() string {
	switch b.Fault {
	case StreamsFail:
		return fmt.Sprintf("TCP from %s to %s fails, although UDP passes", b.From, b.To)
	case DatagramsFail:
		return fmt.Sprintf("UDP from %s to %s fails, although TCP passes", b.From, b.To)
	case NothingPasses:
		return fmt.Sprintf("TCP and UDP from %s to %s fail, although the opposite direction works", b.From, b.To)
	case SegmentsDropped:
		return fmt.Sprintf("large TCP packets between %s and %s are dropped, although small packets pass", b.From, b.To)
	}
	return fmt.Sprintf("large UDP packets from %s to %s are dropped, although small packets pass", b.From, b.To)
}

// Remedy returns the next step for an operator.
func (b BrokenPath) Remedy() string {
	allow := func(network string) string {
		return fmt.Sprintf("allow %s port %d from %s to %s in all firewalls", network, b.Target.Port(), b.Source.Addr(), b.Target.Addr())
	}
	switch b.Fault {
	case StreamsFail:
		return allow("tcp")
	case DatagramsFail:
		return allow("udp")
	case NothingPasses:
		return allow("tcp and udp")
	}
	return fmt.Sprintf("lower the MTU of the routes between %s and %s to that of the tunnel, or let its ICMP errors pass", b.Source.Addr(), b.Target.Addr())
}

func (g *Gossip) brokenPath(from, to policy.NodeID, fault PathFault) BrokenPath {
	addrs := g.settings.Load().addrs
	return BrokenPath{From: from, To: to, Source: addrs[from], Target: addrs[to], Fault: fault}
}

// Alarms returns an alarm for each site with a broken path from or to this node. The cause names
// the two sites, because one firewall or tunnel breaks the paths of all their nodes. Both ends
// raise it, because the fault may also hold up their node reports.
func (g *Gossip) Alarms() (list []policy.AlarmStatus) {
	settings, states := g.settings.Load(), g.pathStates()
	named := map[policy.SiteID]bool{}
	for _, id := range settings.order {
		s, site := states[id], settings.members[id].Site
		broken := g.brokenPath(g.self, id, s.confirmed())
		if broken.Fault == NoPathFault {
			broken = g.brokenPath(id, g.self, s.reverse)
		}
		if broken.Fault == NoPathFault || named[site] || len(list) == maxBrokenPaths {
			continue
		}
		named[site] = true
		list = append(list, broken.alarm(settings.members[g.self].Site, site, s.since))
	}
	return list
}

// alarm returns the alarm of two sites, with this path as its example.
func (b BrokenPath) alarm(one, other policy.SiteID, since time.Time) policy.AlarmStatus {
	first, second := min(one, other), max(one, other)
	where := fmt.Sprintf("between %s and %s", first, second)
	if first == second {
		where = fmt.Sprintf("within %s", first)
	}
	return policy.AlarmStatus{
		Code: policy.AlarmGossipFailing, Severity: policy.Warning, Cause: fmt.Sprintf("gossip/%s/%s", first, second), Shared: true, Since: since,
		Title:  "gossip " + where + " is partly blocked",
		Reason: b.Cause(),
		Effect: "these nodes can miss orders and failovers, above all after a restart",
		Remedy: b.Remedy(),
	}
}
