package decide

import (
	"encoding/hex"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// members returns the state of all configured nodes.
func (s *State) members(now time.Time) []policy.MemberStatus {
	list := make([]policy.MemberStatus, 0, len(s.peers))
	for n := range s.peers {
		p, node := &s.peers[n], s.ix.nodes[n]
		v := p.vote
		if n == s.ix.self {
			v = Vote{
				Isolated: !s.isolatedSince.IsZero(), WaitingForPeers: s.peerWait != nil, MakesMoves: s.MakesMoves(), WaitEnded: s.waitEnded(),
				Revision: s.rev.Number, Digest: [8]byte(s.rev.Digest[:8]), Config: s.ix.cfg.Digest, Zones: s.zonesDigest,
			}
		}
		m := policy.MemberStatus{
			Node: node.ID, Site: node.Site, Probes: node.Probes, Exposed: node.Exposed, Reachable: p.reachable, Since: p.since,
			Isolated: v.Isolated, WaitingForPeers: v.WaitingForPeers, WaitEnded: v.WaitEnded, MakesMoves: v.MakesMoves && p.reachable, Revision: v.Revision,
			SameAnswers: v.Digest == [8]byte(s.rev.Digest[:8]),
			SameConfig:  sameDigest(v.Config, s.ix.cfg.Digest), SameZones: sameDigest(v.Zones, s.zonesDigest),
			MayShareVIP: s.mayShareVIP(n),
		}
		if p.reachable && !m.SameAnswers {
			m.DiffersSince = p.differsSince
		}
		if n == s.ix.self || v.Counter > 0 {
			m.Digest = hex.EncodeToString(v.Digest[:])
		}
		if n != s.ix.self && !p.lastVoteAt.IsZero() {
			m.Age = now.Sub(p.lastVoteAt)
		}
		list = append(list, m)
	}
	return list
}

// sameDigest reports whether two digests are equal or either of them is unknown.
func sameDigest(a, b [8]byte) bool { return a == b || a == [8]byte{} || b == [8]byte{} }

// voteStatus returns the votes on target i by site. If only is not -1, it returns only the votes of
// that site.
func (s *State) voteStatus(i, only int) []policy.SiteVote {
	var list []policy.SiteVote
	for site, nodes := range s.ix.voters {
		if len(nodes) == 0 || only >= 0 && site != only {
			continue
		}
		sv := policy.SiteVote{Site: s.ix.sites[site].ID, Vote: s.siteVotes(site, i).majority(), Voting: s.votingSites[site]}
		for _, n := range nodes {
			sv.Nodes = append(sv.Nodes, s.nodeVote(n, i))
		}
		list = append(list, sv)
	}
	return list
}

func (s *State) nodeVote(n, i int) policy.NodeVote {
	p := &s.peers[n]
	v := policy.NodeVote{Node: s.ix.nodes[n].ID, State: p.states.At(i), Reachable: p.reachable}
	if n == s.ix.self {
		t := &s.targets[i]
		v.Reason, v.Since = t.reason, t.since
	} else if !p.lastVoteAt.IsZero() {
		v.Age = s.now.Sub(p.lastVoteAt)
		for _, r := range p.reasons {
			if r.Target == s.ix.targets[i].ID && r.State == v.State {
				v.Reason, v.Since = r.Text, r.Since
			}
		}
	}
	switch {
	case !p.reachable:
		v.Why = "unreachable"
	case p.vote.Isolated:
		v.Why = "isolated"
	case v.State == policy.Unknown && p.states.raw(i) != unsure:
		v.Why = "does not probe it"
	case v.State == policy.Unknown:
		v.Why = "not sure"
	case s.effectiveVote(n, i) == policy.Unknown:
		v.Why = "from before this node's first failing probe"
	}
	return v
}
