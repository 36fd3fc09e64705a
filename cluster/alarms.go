package cluster

import (
	"fmt"
	"net/netip"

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
	}
	return fmt.Sprintf("lower the MTU of the routes between %s and %s to that of the tunnel, or let its ICMP errors pass", b.Source.Addr(), b.Target.Addr())
}

func (g *Gossip) brokenPath(from, to policy.NodeID, fault PathFault) BrokenPath {
	addrs := g.settings.Load().addrs
	return BrokenPath{From: from, To: to, Source: addrs[from], Target: addrs[to], Fault: fault}
}

// Alarms returns an alarm for each running node with a broken path from or to this node. Both ends
// raise it with the same cause, because the fault may also hold up their node reports.
func (g *Gossip) Alarms() (list []policy.AlarmStatus) {
	states := g.pathStates()
	for _, id := range g.settings.Load().order {
		s := states[id]
		broken := g.brokenPath(g.self, id, s.confirmed())
		if broken.Fault == NoPathFault {
			broken = g.brokenPath(id, g.self, s.reverse)
		}
		if broken.Fault == NoPathFault || len(list) == maxBrokenPaths {
			continue
		}
		first, second := min(g.self, id), max(g.self, id)
		list = append(list, policy.AlarmStatus{
			Code: policy.AlarmGossipFailing, Severity: policy.Warning, Cause: fmt.Sprintf("gossip/%s/%s", first, second), Shared: true, Since: s.since,
			Title: fmt.Sprintf("gossip between %s and %s is partly blocked", first, second), Detail: broken.Cause(), Reason: broken.Cause(),
			Advice: "these nodes can miss orders and failovers, above all after a restart: " + broken.Remedy(),
		})
	}
	return list
}
