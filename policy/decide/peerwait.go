package decide

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// peerWait is the state of a node that waits for peers: it was away for so long that it may have
// missed a failover.
type peerWait struct {
	since        time.Time
	lastServed   time.Time    // zero if the data directory was empty or damaged
	waitingPeers map[int]bool // nodes that also waited for peers since this node started
	coldSince    time.Time    // a quorum is reachable and all of its nodes wait since this time; zero otherwise
}

// coldStartDelay is the time that a quorum of waiting nodes waits before it serves, if cold_start
// is serve.
const coldStartDelay = 2 * time.Minute

// WaitingForPeers returns the reason why this node waits for peers, or "" if it does not. A waiting
// node does not answer steered names, makes no moves, and does not update the timestamp on its
// disk.
func (s *State) WaitingForPeers() string {
	if s.peerWait == nil {
		return ""
	}
	last := s.peerWait.lastServed.UTC().Format(time.DateTime)
	switch {
	case s.peerWait.lastServed.IsZero():
		return "it started with an empty or damaged folder"
	case s.peerWait.lastServed.After(s.peerWait.since):
		return "it started with a clock behind " + last + ", when it last served"
	}
	return "it started after more than " + words.Exact(s.rejoinAfter()) + " without serving, last at " + last
}

func (h *health) rejoinAfter() time.Duration {
	return cmp.Or(h.ix.cfg.RejoinAfter, defaultRejoinAfter)
}

// startPeerWait makes the node wait for peers if it has not served for too long. In a cluster with
// a single site, no other node can have made a decision in the meantime.
func (s *State) startPeerWait(stamped, now time.Time) {
	elsewhere := slices.ContainsFunc(s.ix.nodes, func(n nodeInfo) bool { return n.site != s.ix.ownSite() })
	age := now.Sub(stamped)
	recent := !stamped.IsZero() && age >= 0 && age <= s.rejoinAfter()
	if !elsewhere || recent {
		return
	}
	s.peerWait = &peerWait{since: now, lastServed: stamped, waitingPeers: map[int]bool{}}
}

// markSynced records the peers with which this node has exchanged all entries. Exposed nodes do
// not count, because they pass on no entries.
func (st *step) markSynced(list []policy.NodeID) {
	for _, id := range list {
		if n, ok := st.ix.nodeOf[id]; ok && !st.ix.exposed(n) {
			st.peers[n].synced = true
			st.peersChanged = true
		}
	}
}

// unsyncedSites returns the voting sites that a waiting node has not exchanged entries with.
func (h *health) unsyncedSites() []policy.SiteID {
	var list []policy.SiteID
	for site, voting := range h.votingSites {
		synced := site == h.ix.ownSite() || slices.ContainsFunc(h.ix.nodesOf[site], func(n int) bool { return h.peers[n].synced })
		if voting && !synced {
			list = append(list, h.ix.sites[site].ID)
		}
	}
	return list
}

// checkPeerWait ends the wait if this node can no longer have missed a decision, or if cold_start
// permits it.
func (st *step) checkPeerWait() {
	if st.peerWait == nil {
		return
	}
	if len(st.unsyncedSites()) == 0 {
		st.endPeerWait("exchanged entries with all voting sites")
		return
	}
	if by := st.steadyPeers(); len(by) > 0 {
		st.endPeerWait("exchanged entries with " + strings.Join(by, ", ") + ", which served all the time")
		return
	}
	if st.ix.cfg.ColdStart == policy.ColdStartServe && st.coldQuorum() {
		if st.peerWait.coldSince.IsZero() {
			st.peerWait.coldSince = st.now
		}
		if st.now.Sub(st.peerWait.coldSince) >= coldStartDelay {
			st.endPeerWait(fmt.Sprintf("cold_start: there is quorum, and all reachable nodes waited for %v", coldStartDelay))
		}
		return
	}
	st.peerWait.coldSince = time.Time{}
}

// steadyPeers returns a steady peer for the active metro of each service, or nil if any of these
// metros has none.
func (s *State) steadyPeers() []string {
	var names []string
	judged := map[policy.MetroID]bool{}
	for svc := range s.ix.services {
		metro := s.mainBound(s.orders, svc).metro
		if judged[metro] {
			continue
		}
		judged[metro] = true
		n := slices.IndexFunc(s.ix.nodes, func(n nodeInfo) bool {
			return n.site >= 0 && s.ix.sites[n.site].Metro == metro && s.isSteady(s.ix.nodeOf[n.ID])
		})
		if n < 0 {
			return nil
		}
		names = append(names, string(s.ix.nodes[n].ID))
	}
	return names
}

// isSteady reports whether this node has exchanged entries with a node that has served since before
// this node stopped.
func (s *State) isSteady(n int) bool {
	p := &s.peers[n]
	if n == s.ix.self || !p.synced || !p.reachable || p.vote.WaitingForPeers {
		return false
	}
	return p.vote.WaitEnded.IsZero() || !s.peerWait.lastServed.IsZero() && p.vote.WaitEnded.Before(s.peerWait.lastServed)
}

// coldQuorum reports whether this node has quorum and all reachable nodes have waited for peers
// since it started.
func (st *step) coldQuorum() bool {
	for n := range st.peers {
		p := &st.peers[n]
		if n == st.ix.self || !p.reachable || st.ix.exposed(n) {
			continue
		}
		if p.vote.WaitingForPeers {
			st.peerWait.waitingPeers[n] = true
		}
		if !st.peerWait.waitingPeers[n] {
			return false
		}
	}
	return st.quorum
}

// coldStartDue returns when a quorum of waiting nodes starts to serve; zero if it does not.
func (s *State) coldStartDue() time.Time {
	if s.peerWait == nil || s.peerWait.coldSince.IsZero() {
		return time.Time{}
	}
	return s.peerWait.coldSince.Add(coldStartDelay)
}

// endPeerWait makes the node serve. Unless an operator order ended the wait, it stores an entry, so
// that the time is known after a restart.
func (st *step) endPeerWait(why string) {
	if st.peerWait == nil {
		return
	}
	self := string(st.ix.cfg.Self)
	given := st.entries[policy.EntryKey{Kind: policy.KindRejoin, Key: self}]
	if given.Author == "" || given.Author == machine || given.Stamp.Time().Before(st.peerWait.since.Truncate(time.Millisecond)) {
		st.writeEntry(policy.KindRejoin, self, nil)
	}
	st.peerWait, st.vipsChanged = nil, true
	st.logChange("node", self, "waiting for peers", "serving", why)
	st.touchAll()
	st.peersChanged, st.voteChanged = true, true
}

// waitEnded returns when this node last stopped waiting for peers; zero if it never waited.
func (s *State) waitEnded() time.Time {
	e, ok := s.entries[policy.EntryKey{Kind: policy.KindRejoin, Key: string(s.ix.cfg.Self)}]
	if !ok || e.Deleted {
		return time.Time{}
	}
	return e.Stamp.Time()
}
