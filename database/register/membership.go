package register

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/scloudstack/pharos/policy"
)

const (
	// hopelessTicks is the time before a voter leaves a group that can't elect a leader. It lets
	// several elections pass, because the voter's list of members can be out of date.
	hopelessTicks = 6 * electionTicks
	// outrankedTicks is the time before a leader hands over. The voters notice a failure at different times.
	outrankedTicks = 2 * helloTicks
)

// reachable returns the recent hello of a voter, and reports whether messages pass both ways.
func (g *group) reachable(name policy.NodeID) (hello, bool) {
	if h := g.peers.recent[name]; h != nil && h.Echo == g.ID {
		return h.hello, true
	}
	return hello{}, false
}

// hellos returns those of the reachable voters, and reports whether these are all configured voters
// and have the same configuration.
func (g *group) hellos() (list []hello, all bool) {
	all = true
	for _, name := range g.peers.others {
		h, ok := g.reachable(name)
		if ok {
			list = append(list, h)
		}
		all = all && ok && h.Voters == g.peers.checksum
	}
	return list, all
}

func (g *group) sendHellos() {
	reached, _ := g.hellos()
	for _, name := range g.peers.others {
		h := hello{identity: g.identity, Voters: g.peers.checksum, Reaches: uint16(len(reached)), HasLeader: g.leader() != ""}
		if last := g.peers.recent[name]; last != nil {
			h.Echo, h.Invites = last.ID, g.replica != nil && g.replica.hasMember(last.ID)
		}
		g.send(name, message{hello: h})
	}
}

func (g *group) receiveHello(from policy.NodeID, h hello) {
	g.peers.recent[from] = &recentHello{hello: h}
	switch {
	case h.Echo != g.ID || h.Group == 0 || h.Group == g.Group:
	case g.Group == 0:
		if h.Invites {
			g.join(h.Group, h.Generation, &pb.Message{})
		}
	case h.HasLeader && cmp.Or(cmp.Compare(h.Generation, g.Generation), cmp.Compare(h.Group, g.Group)) > 0:
		g.leave(fmt.Errorf("%s is in a newer group, of generation %d", from, h.Generation))
	}
}

func (g *group) join(group, generation uint64, state *pb.Message) {
	g.Group, g.Generation, g.saveNow = group, generation, true
	g.guard(func() { g.replica = newReplica(g.identity, state) })
}

// leave discards the Raft data with its ID. That is always safe: for Raft, the member has stopped.
func (g *group) leave(reason error) {
	g.identity = identity{ID: newID(g.self), Generation: g.Generation}
	g.replica, g.hopeless, g.saveNow, g.out.left = nil, 0, true, reason
	for _, r := range g.requests {
		r.readAt = 0
	}
}

// adapt takes the next step toward one group of all configured voters.
func (g *group) adapt() {
	hellos, all := g.hellos()
	if g.replica == nil {
		if all && g.self == g.peers.voters[0] {
			g.found(hellos)
		}
		return
	}
	if g.replica.lead == g.ID {
		g.changeMembers(hellos)
		g.handOver(hellos)
	}
	// No new group can form before all voters are reachable, so the data stays until then.
	g.hopeless++
	if !all || !g.isHopeless(hellos) {
		g.hopeless = 0
	} else if g.hopeless > hopelessTicks {
		g.leave(errors.New("too few members of the group still have their data"))
	}
}

// found begins a group if no voter has one. It holds no election until all of them have joined:
// only that proves that they have left their former groups.
func (g *group) found(hellos []hello) {
	members, generation := []uint64{g.ID}, g.Generation
	for _, h := range hellos {
		if h.Group != 0 {
			return
		}
		members, generation = append(members, h.ID), max(generation, h.Generation)
	}
	slices.Sort(members)
	g.join(g.ID, generation+1, firstState(members))
}

func (g *group) allJoined() bool {
	return !slices.ContainsFunc(g.replica.members, func(id uint64) bool {
		h, _ := g.reachable(g.peers.nameOf(id))
		return id != g.ID && (h.ID != id || h.Group != g.Group)
	})
}

// isLost reports whether a member will not take part again. An unreachable member is not lost.
func (g *group) isLost(id uint64) bool {
	name := g.peers.nameOf(id)
	if name == "" || name == g.self {
		return id != g.ID
	}
	h, ok := g.reachable(name)
	hasNewID := h.ID != id
	inOtherGroup := h.Group != 0 && h.Group != g.Group
	return ok && (hasNewID || inOtherGroup)
}

// isHopeless reports whether this voter can't expect a leader in its group.
func (g *group) isHopeless(hellos []hello) bool {
	members := g.replica.members
	left := slices.DeleteFunc(slices.Clone(members), g.isLost)
	switch {
	case g.leader() != "" || slices.ContainsFunc(hellos, func(h hello) bool { return h.Group == g.Group && h.HasLeader }):
		return false
	case len(members) == 0:
		return !slices.ContainsFunc(hellos, func(h hello) bool { return h.Group == g.Group && h.Invites })
	case g.replica.isForming():
		return len(left) < len(members)
	}
	return !g.replica.hasMember(g.ID) || len(left) <= len(members)/2
}

// changeMembers removes a lost member, or else adds a reachable voter. Neither costs the majority.
func (g *group) changeMembers(hellos []hello) {
	r := g.replica
	if r.applied < r.lastIndex() {
		return // Raft allows one change at a time
	}
	if i := slices.IndexFunc(r.members, g.isLost); i >= 0 {
		_ = r.ProposeConfChange(&pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(r.members[i])})
		return
	}
	for _, h := range hellos {
		if !r.hasMember(h.ID) && (h.Group == 0 || h.Group == g.Group) {
			_ = r.ProposeConfChange(&pb.ConfChange{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(h.ID)})
			return
		}
	}
}

// handOver transfers the leadership to a member that reaches more voters. If the link between two
// sites is cut, a third site then leads, and the voters of both can commit.
func (g *group) handOver(hellos []hello) {
	i := slices.IndexFunc(hellos, func(h hello) bool { return h.HasLeader && g.replica.hasMember(h.ID) && int(h.Reaches) > len(hellos) })
	g.outranked++
	if i < 0 {
		g.outranked = 0
	} else if g.outranked > outrankedTicks {
		g.replica.TransferLeader(hellos[i].ID)
		g.outranked = -4 * electionTicks // a transfer that fails blocks proposals for an election timeout
	}
}
