package node

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/config"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// ClusterStatus implements api.Backend.
func (n *Node) ClusterStatus(ctx context.Context) (api.ClusterStatus, error) {
	entries, parked := map[policy.Kind]int{}, 0
	var revoked []api.RevocationStatus
	d, err := n.loop.query(ctx, func(l *loop, now time.Time) policy.Status {
		for s := range l.Replica.Entries() {
			entries[s.Entry.Kind]++
		}
		parked, revoked = l.Replica.Parked(), l.revocations()
		return l.State.Status(now)
	})
	if err != nil {
		return api.ClusterStatus{}, err
	}
	return api.ClusterStatus{
		Name: d.Cluster, Node: d.Node, Now: d.Now, QuorumText: d.Quorum,
		Quorum: n.quorum(d), VotingSites: votingSites(d), Members: n.members(d),
		Parked: parked, Entries: entries, Blocks: d.Blocks, Revoked: revoked,
	}, nil
}

// quorum returns the quorum, with the margin that also holds for the other sites.
func (n *Node) quorum(d policy.Status) summary.Quorum {
	var reports []summary.NodeReport
	for node, r := range n.reports.all() {
		reports = append(reports, summary.NodeReport{Node: node, Unreachable: r.Unreachable})
	}
	return summary.ClusterQuorum(d, reports)
}

// members returns the status of each configured node, with its address and keys.
func (n *Node) members(d policy.Status) []api.Member {
	set := n.state().running.settings
	keys, reports := n.gossip.keysByNode(), n.reports.all()
	list := make([]api.Member, 0, len(d.Members))
	for _, m := range d.Members {
		to := api.NewMember(m, d.Node, isLost(d, m.Site))
		to.Version = reports[m.Node].Version
		if to.Self {
			to.Version = n.opt.Version.Version
		}
		if offset := n.loop.Clock.Offset(m.Node, d.Now); offset != 0 {
			to.Offset = new(api.Duration(offset))
		}
		i := slices.IndexFunc(set.Nodes, func(c config.Node) bool { return c.Name == m.Node })
		if i >= 0 {
			to.Address, to.Problem = nodeAddress(set.Nodes[i], to.Self, n.gossip != nil)
		}
		for _, key := range keys[m.Node] {
			to.Keys = append(to.Keys, key.String())
		}
		list = append(list, to)
	}
	return list
}

// nodeAddress returns a node's gossip address and the reason why this node can't communicate with
// it, if any.
func nodeAddress(m config.Node, self, gossips bool) (address, problem string) {
	if m.Address.IsValid() {
		address = netip.AddrPortFrom(m.Address, m.Port).String()
	}
	switch {
	case self:
	case !gossips:
		problem = "this node has no gossip: cluster.keys_file is missing"
	case len(m.PublicKey) == 0:
		problem = "the configuration has no public_key for it"
	}
	return address, problem
}

// votingSites returns the sites with a node that runs health checks, including lost sites.
func votingSites(d policy.Status) []policy.SiteStatus {
	list := []policy.SiteStatus{}
	for _, s := range d.Sites {
		probes := slices.ContainsFunc(d.Members, func(m policy.MemberStatus) bool { return m.Site == s.Site && m.Probes })
		if s.Voting || s.Lost && probes {
			list = append(list, s)
		}
	}
	return list
}

func isLost(d policy.Status, site policy.SiteID) bool {
	return slices.ContainsFunc(d.Sites, func(s policy.SiteStatus) bool { return s.Site == site && s.Lost })
}

// keysByNode returns the gossip keys of this node and of the reachable nodes, nil without gossip.
func (g *gossip) keysByNode() map[policy.NodeID][]cluster.Fingerprint {
	if on := g.current(); on != nil {
		return on.KeysByNode()
	}
	return nil
}
