package node

import (
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

const sessionsName = "bgp-sessions" // of the part, also in node reports

// sessionsPart reports the BGP sessions of this node, so that other nodes can tell which routers
// a drain leaves without a route.
func (n *Node) sessionsPart(*builder) (part, error) {
	p := part{name: sessionsName}
	if n.announcer != nil {
		p.report = func() any { return n.ownSessions() }
	}
	return p, nil
}

// ownSessions returns the sessions of a node that has an announcer.
func (n *Node) ownSessions() policy.Sessions {
	up := policy.Sessions{}
	// The speaker lacks the routers whose password can't be read.
	for _, p := range n.state().running.settings.BGP.Peers {
		up[p.Address] = false
	}
	for _, p := range n.announcer.speaker.Status().Peers {
		up[p.Address] = p.Up
	}
	return up
}

// allSessions returns the BGP sessions of all nodes whose state is known.
func (n *Node) allSessions() map[policy.NodeID]policy.Sessions {
	all := map[policy.NodeID]policy.Sessions{}
	for _, s := range n.reports.sections[policy.Sessions](sessionsName) {
		if (api.VIPOnNode{Received: s.Received}).Known(clock()) {
			all[s.Node] = s.Value
		}
	}
	if n.announcer != nil {
		all[n.state().running.settings.Node.Name] = n.ownSessions()
	}
	return all
}
