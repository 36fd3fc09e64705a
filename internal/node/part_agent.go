package node

import (
	"cmp"
	"context"
	"net/netip"
	"time"

	"github.com/scloudstack/pharos/internal/agent"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/policy"
)

// agentPart answers the agent checks of HAProxy. An occupied port must not stop DNS, so it only raises an alarm.
func (n *Node) agentPart(b *builder) (part, error) {
	p := part{name: "agent", fixed: func(s *config.Settings) []setting { return []setting{{"haproxy_agent.port", s.AgentPort}} }}
	if b.settings.AgentPort == 0 || b.settings.Observe || b.settings.Node.Exposed {
		return p, nil
	}
	answers := func() *policy.Revision {
		if s := n.state(); s.ready && !s.waitingForPeers {
			return s.revision
		}
		return nil
	}
	var failing fault
	address, log := agentAddress(b.settings), n.log.With("part", "agent")
	p.run = func(ctx context.Context) error {
		return every(ctx, time.Second, func() {
			if err := agent.Serve(ctx, address, answers, func() { failing.set(nil) }, log); failing.set(err) && ctx.Err() == nil {
				log.Error("can't answer the agent checks of HAProxy", "error", err)
			}
		})
	}
	p.alarms = func() []policy.AlarmStatus {
		return failing.alarm(policy.AlarmStatus{
			Code: policy.AlarmAgentFailing, Severity: policy.Warning, Cause: "agent",
			Title:  "HAProxy can't follow the answers of this node",
			Remedy: retryAdvice,
		})
	}
	return p, nil
}

// agentAddress returns only the node's listen address, because the checks have no authentication.
func agentAddress(s *config.Settings) string {
	return netip.AddrPortFrom(cmp.Or(s.Node.Listen, netip.MustParseAddr("127.0.0.1")), uint16(s.AgentPort)).String()
}
