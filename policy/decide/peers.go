package decide

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const (
	defaultVoteTTL      = 3 * time.Second
	defaultObservers    = 2
	listRequestInterval = 3 * time.Second         // time between two requests for the same target list
	listWait            = 3 * listRequestInterval // for so long, the previous vote counts while a list is missing
)

// peer is the state of a node, which may be this node, from its votes.
type peer struct {
	reachable  bool      // its last vote has not expired
	since      time.Time // last change of reachable
	lastVoteAt time.Time // arrival of its last vote
	vote       Vote
	counted    countedVote
	// States of the counted vote, in the order of this node's targets. Immutable, except for this node.
	states        States
	isolatedSince time.Time // zero if it does not consider itself isolated
	differsSince  time.Time // first of the consecutive votes with other answers; zero if the last had the same
	reasons       []Reason
	synced        bool // this node has exchanged all entries with it since the start
}

// countedVote is the vote of a peer whose states count. After a reload of the peer, it is the
// previous vote until the new target list has arrived. Otherwise, all its states would be unknown
// meanwhile, and a site that is down by its requirements would count as up.
type countedVote struct {
	list   [32]byte
	states States
	at     time.Time
}

// lastSeen returns the arrival of the last vote or, if there is none, the time since when a vote is
// expected.
func (p *peer) lastSeen() time.Time {
	if p.lastVoteAt.IsZero() {
		return p.since
	}
	return p.lastVoteAt
}

// targetLists has the target lists of votes from nodes with another configuration, by digest.
type targetLists struct {
	known     map[[32]byte][]policy.TargetID
	requested map[[32]byte]time.Time
}

// VoteTTL returns the time after which a vote expires.
func (h *health) VoteTTL() time.Duration { return cmp.Or(h.ix.cfg.VoteTTL, defaultVoteTTL) }

// TargetList returns the targets of this node's votes, in order. Peers with another configuration
// request it.
func (h *health) TargetList() (digest [32]byte, list []policy.TargetID) {
	return h.ix.targetListDigest, slices.Clone(h.ix.targetList)
}

// startPeers creates the peers of a new configuration. Nodes of the previous configuration keep
// their state.
func (s *State) startPeers(old *index, peers []peer) {
	s.peers = make([]peer, len(s.ix.nodes))
	for n := range s.peers {
		s.peers[n].since = s.now
		if old == nil {
			continue
		}
		if was, ok := old.nodeOf[s.ix.nodes[n].ID]; ok {
			s.peers[n] = peers[was]
		}
	}
	if old != nil && old.targetListDigest != s.ix.targetListDigest {
		s.targetLists.known[old.targetListDigest] = old.targetList
	}
	for n := range s.peers {
		if p := &s.peers[n]; n == s.ix.self {
			p.reachable, p.states = true, s.ix.newStates()
		} else { // also for unreachable nodes, because the status shows their last vote
			if s.knowsList(p.vote.TargetList) {
				p.countLastVote()
			}
			p.states = s.mapStates(p.counted)
		}
	}
	s.dropUnusedLists()
}

// receiveVotes applies the votes of peers. A vote that is not newer than the last vote does not
// make its node reachable.
func (st *step) receiveVotes(list []Vote) {
	for _, v := range list {
		n, ok := st.ix.nodeOf[v.Node]
		if !ok || n == st.ix.self {
			continue
		}
		if last := &st.peers[n].vote; v.Incarnation < last.Incarnation || v.Incarnation == last.Incarnation && v.Counter <= last.Counter {
			continue
		}
		if st.ix.exposed(n) { // its vote only describes itself
			v.MakesMoves, v.TargetList, v.States = false, st.ix.targetListDigest, nil
		}
		st.receiveVote(n, v)
	}
}

func (st *step) receiveVote(n int, v Vote) {
	p := &st.peers[n]
	last, lastVoteAt, counted, old := p.vote, p.lastVoteAt, p.counted, p.states
	p.vote, p.lastVoteAt = v, st.now
	if !p.reachable || st.knowsList(v.TargetList) || st.now.Sub(counted.at) > listWait {
		p.countLastVote()
	}
	st.compareAnswersWith(p)
	if !p.reachable {
		p.reachable, p.since = true, st.now
		last, counted, old = Vote{}, countedVote{}, nil
		st.peersChanged = true
		st.logChange("node", string(v.Node), "unreachable", "reachable", "")
	}
	st.voteExpiry = sooner(st.voteExpiry, st.now.Add(st.VoteTTL()))
	switch {
	case !v.Isolated:
		p.isolatedSince = time.Time{}
	case p.isolatedSince.IsZero():
		p.isolatedSince = st.now
	}
	if v.Isolated != last.Isolated || v.WaitingForPeers != last.WaitingForPeers || v.MakesMoves != last.MakesMoves || !v.WaitEnded.Equal(last.WaitEnded) ||
		v.Config != last.Config || v.Zones != last.Zones || v.CannotNotify != last.CannotNotify || v.Stopping != last.Stopping {
		st.peersChanged = true
	}
	st.requestTargetList(v)
	if p.counted.list == counted.list && bytes.Equal(p.counted.states, counted.states) && len(p.states) > 0 {
		if v.Isolated != last.Isolated {
			st.recountVoted(p.states, nil)
		} else if st.lastFailure.After(lastVoteAt) {
			st.recountFailing(p)
		}
		return
	}
	p.states, st.routesChanged = st.mapStates(p.counted), true
	if v.Isolated != last.Isolated {
		st.recountVoted(p.states, old)
		return
	}
	st.recountChanged(old, p.states)
	if st.lastFailure.After(lastVoteAt) {
		st.recountFailing(p)
	}
}

// compareAnswersWith updates the time since which a peer has other answers, by its new vote. It
// must precede the change of p.reachable.
func (s *State) compareAnswersWith(p *peer) {
	waits := p.vote.WaitingForPeers || s.peerWait != nil // such a node has no answers yet
	switch {
	case waits, p.vote.Digest == [8]byte(s.rev.Digest[:8]):
		p.differsSince = time.Time{}
	case p.differsSince.IsZero(), !p.reachable:
		p.differsSince = s.now
	}
}

func (p *peer) countLastVote() {
	p.counted = countedVote{p.vote.TargetList, p.vote.States, p.lastVoteAt}
}

func (h *health) knowsList(digest [32]byte) bool {
	_, known := h.targetLists.known[digest]
	return known || digest == h.ix.targetListDigest
}

// requestTargetList requests the target list of a vote if it is unknown. It repeats the request,
// because the request or the response can be lost.
func (st *step) requestTargetList(v Vote) {
	if st.knowsList(v.TargetList) {
		return
	}
	if at := st.targetLists.requested[v.TargetList]; at.IsZero() || st.now.Sub(at) >= listRequestInterval {
		st.targetLists.requested[v.TargetList] = st.now
		st.fx.ListRequests = append(st.fx.ListRequests, ListRequest{v.Node, v.TargetList})
	}
}

// mapStates returns the states of a vote in the order of this node's targets. They are unknown
// until the target list of the vote has arrived.
func (h *health) mapStates(v countedVote) States {
	if v.list == h.ix.targetListDigest {
		if want := len(h.ix.newStates()); len(v.states) != want { // the length does not match the target list
			return h.ix.newStates()
		}
		return v.states
	}
	states := h.ix.newStates()
	for i, places := range h.ix.counterparts(h.targetLists.known[v.list]) {
		if agree(places, v.states.raw) {
			states.set(i, v.states.raw(places[0]))
		}
	}
	for place, id := range h.targetLists.known[v.list] {
		if here, ok := h.ix.routePlace[id]; ok {
			states.set(here, v.states.raw(place))
		}
	}
	return states
}

// receiveTargetList stores a requested target list and applies the votes that use it.
func (st *step) receiveTargetList(list []policy.TargetID) {
	digest := TargetListDigest(list)
	if _, asked := st.targetLists.requested[digest]; !asked {
		return
	}
	delete(st.targetLists.requested, digest)
	st.targetLists.known[digest] = list
	for n := range st.peers {
		p := &st.peers[n]
		if n == st.ix.self || !p.reachable || p.vote.TargetList != digest {
			continue
		}
		old := p.states
		p.countLastVote()
		p.states, st.routesChanged = st.mapStates(p.counted), true
		st.recountChanged(old, p.states)
	}
	st.dropUnusedLists()
}

// dropUnusedLists deletes the target lists that no current vote uses.
func (h *health) dropUnusedLists() {
	named := map[[32]byte]bool{}
	for n := range h.peers {
		if h.peers[n].reachable && n != h.ix.self {
			named[h.peers[n].vote.TargetList], named[h.peers[n].counted.list] = true, true
		}
	}
	maps.DeleteFunc(h.targetLists.known, func(digest [32]byte, _ []policy.TargetID) bool { return !named[digest] })
	maps.DeleteFunc(h.targetLists.requested, func(digest [32]byte, _ time.Time) bool { return !named[digest] })
}

// expireVotes marks nodes as unreachable if their last vote has expired.
func (st *step) expireVotes() {
	if st.voteExpiry.IsZero() || st.now.Before(st.voteExpiry) {
		return
	}
	st.voteExpiry = time.Time{}
	for n := range st.peers {
		p := &st.peers[n]
		if n == st.ix.self || !p.reachable {
			continue
		}
		if at := p.lastVoteAt.Add(st.VoteTTL()); st.now.Before(at) {
			st.voteExpiry = sooner(st.voteExpiry, at)
			continue
		}
		p.reachable, p.since = false, st.now
		st.peersChanged = true
		st.logChange("node", string(st.ix.nodes[n].ID), "reachable", "unreachable", fmt.Sprintf("no vote for %v", st.VoteTTL()))
		st.recountVoted(p.states, nil)
		if site := st.ix.nodes[n].site; site >= 0 {
			// Endpoints that left shortly before may turn out to be lost with their whole site.
			st.touch(st.ix.bySite[site]...)
		}
	}
	if st.peersChanged {
		st.dropUnusedLists()
	}
}

// receiveReasons stores the reasons for the vote of a peer, for display.
func (st *step) receiveReasons(e ReasonsReceived) {
	if n, ok := st.ix.nodeOf[e.Node]; ok && n != st.ix.self {
		st.peers[n].reasons = e.List[:min(len(e.List), maxReasons)]
	}
}

// ReadyNodes returns the reachable nodes whose entries count, sorted. They do not wait for peers, and are
// neither exposed nor at a lost site.
func (s *State) ReadyNodes() []policy.NodeID {
	var list []policy.NodeID
	for i, n := range s.ix.nodes {
		if s.isReady(i) {
			list = append(list, n.ID)
		}
	}
	slices.Sort(list)
	return list
}

func (s *State) isReady(n int) bool {
	ready := s.peers[n].reachable && !s.peers[n].vote.WaitingForPeers
	if n == s.ix.self {
		ready = s.peerWait == nil
	}
	return ready && !s.ix.nodes[n].Exposed && !s.IsLost(s.ix.nodes[n].Site)
}

// ReachableNodes returns the nodes whose last vote has not expired, and this node.
func (h *health) ReachableNodes() []policy.NodeID {
	var list []policy.NodeID
	for n := range h.peers {
		if h.peers[n].reachable || n == h.ix.self {
			list = append(list, h.ix.nodes[n].ID)
		}
	}
	return list
}
