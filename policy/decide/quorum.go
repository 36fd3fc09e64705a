package decide

import (
	"fmt"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// siteReachable reports whether a voting node of the site is reachable.
func (h *health) siteReachable(site int) bool {
	return slices.ContainsFunc(h.ix.voters[site], func(n int) bool { return h.peers[n].reachable })
}

// isVotingSite reports whether a site has a node in the probe role and is not declared lost.
func (s *State) isVotingSite(site int) bool {
	return len(s.ix.voters[site]) > 0 && !s.IsLost(s.ix.sites[site].ID)
}

// IsLost reports whether a site is declared lost by an order in force.
func (s *State) IsLost(site policy.SiteID) bool {
	l := s.orders.lost[site]
	return l != nil && l.suspended == ""
}

// readmissionTime is the time in which the nodes of a readmitted site copy the entries of their peers.
const readmissionTime = time.Minute

// HasCurrentEntries reports whether the nodes of a site have the entries that count. Those of a lost
// site may have others, and those of a site that was readmitted just now may not have copied them yet.
func (s *State) HasCurrentEntries(site policy.SiteID) bool {
	past := s.orders.pastLoss[site]
	copying := past != nil && s.now.Sub(past.until.Time()) < readmissionTime
	return !s.IsLost(site) && !copying
}

// WasLost reports whether a site is declared lost, or was until its readmission. A declaration
// that was suspended does not count: the other sites have continued with that site.
func (s *State) WasLost(site policy.SiteID) bool {
	return s.IsLost(site) || s.orders.pastLoss[site] != nil
}

// WrittenWhileLost reports whether an entry was written at a site while that site was declared
// lost. Other sites ignore such entries, and so do the nodes of the site after its readmission.
func (s *State) WrittenWhileLost(e policy.Entry) bool {
	site := s.siteOfAuthor(e)
	if site == "" || e.Kind.Info().AboutNodes {
		return false
	}
	during := func(p policy.PastLoss) bool { return p.From.Compare(e.Stamp) < 0 && e.Stamp.Compare(p.Until) < 0 }
	if slices.ContainsFunc(s.orders.losses[site].Earlier, during) {
		return true
	}
	// With wrong clocks, an acknowledged order can be stamped after the declaration.
	if e.Stamp.Compare(s.orders.losses[site].Known) <= 0 {
		return false
	}
	if s.IsLost(site) {
		// Until the readmission, the nodes of the site still share their own orders.
		elsewhere := s.ix.siteOf[site] != s.ix.ownSite()
		return elsewhere && e.Stamp.Compare(s.orders.lost[site].Stamp) > 0
	}
	past := s.orders.pastLoss[site]
	return past != nil && past.inForceAt(e.Stamp)
}

// updateVotingSites determines the voting sites. If they changed, it recounts all votes.
func (st *step) updateVotingSites() {
	voting, count := make([]bool, len(st.ix.sites)), 0
	for i := range st.ix.sites {
		voting[i] = st.isVotingSite(i)
		if voting[i] {
			count++
		}
	}
	if st.votingSites == nil || !slices.Equal(voting, st.votingSites) {
		st.votingSites, st.votingSiteCount = voting, count
		st.peersChanged = true
		st.recountAll()
	}
}

// quorumSize returns the smallest number of voting sites that is more than half of them.
func (h *health) quorumSize() int { return h.votingSiteCount/2 + 1 }

// countSites returns the number of voting sites for which a condition holds.
func (h *health) countSites(holds func(site int) bool) (n int) {
	for site, voting := range h.votingSites {
		if voting && holds(site) {
			n++
		}
	}
	return n
}

// holdsAtQuorum reports whether a condition holds for more than half of the voting sites. Without
// any voting site, it always does.
func (h *health) holdsAtQuorum(holds func(site int) bool) bool {
	return h.votingSiteCount == 0 || h.countSites(holds) >= h.quorumSize()
}

// updateQuorum determines whether this node reaches more than half of the voting sites, including
// its own. Without any voting site, a node always has quorum.
func (st *step) updateQuorum() {
	own := st.ix.ownSite()
	ownVotes := own >= 0 && st.votingSites[own] && st.siteReachable(own)
	quorum := st.votingSiteCount == 0 || ownVotes && st.holdsAtQuorum(st.siteReachable)
	if quorum != st.quorum {
		st.quorum = quorum
		st.touchAll()
	}
}

// MakesMoves reports whether this node may make moves: it has quorum, does not wait for
// peers, and is not exposed.
func (s *State) MakesMoves() bool { return s.quorum && s.peerWait == nil && !s.ix.exposed(s.ix.self) }

// Reach reports whether this node reaches more than half of the voting sites, and returns the others.
// Its answers then follow the moves, also if its own site does not vote.
func (h *health) Reach() (quorum bool, unreachable []policy.SiteID) {
	for site, voting := range h.votingSites {
		if voting && !h.siteReachable(site) {
			unreachable = append(unreachable, h.ix.sites[site].ID)
		}
	}
	return h.holdsAtQuorum(h.siteReachable), unreachable
}

// SharesAnswers reports whether more than half of the voting sites have a reachable node with the
// answers of this node.
func (s *State) SharesAnswers() bool {
	same := func(n int) bool {
		return n == s.ix.self || s.peers[n].reachable && s.peers[n].vote.Digest == [8]byte(s.rev.Digest[:8])
	}
	return s.holdsAtQuorum(func(site int) bool { return slices.ContainsFunc(s.ix.voters[site], same) })
}

// contactGrace is the time after a start in which missing votes are expected.
const contactGrace = 3 * time.Second

// siteContact is the state of a voting site as this node sees it.
type siteContact struct {
	site             int
	unreachableSince time.Time // last vote of its nodes, or the start of this node; zero if the site is reachable
	isolatedSince    time.Time // zero unless all its reachable nodes are isolated
}

// votingContacts returns the state of all voting sites.
func (h *health) votingContacts() []siteContact {
	var list []siteContact
	for site, voting := range h.votingSites {
		if !voting {
			continue
		}
		st, reachable, connected := siteContact{site: site}, false, false
		for _, n := range h.ix.voters[site] {
			p := &h.peers[n]
			switch {
			case !p.reachable:
				st.unreachableSince = later(st.unreachableSince, p.lastSeen())
			case p.vote.Isolated:
				reachable, st.isolatedSince = true, later(st.isolatedSince, p.isolatedSince)
			default:
				reachable, connected = true, true
			}
		}
		if reachable {
			st.unreachableSince = time.Time{}
		}
		if connected {
			st.isolatedSince = time.Time{}
		}
		list = append(list, st)
	}
	return list
}

// noticeGrace is the time in which all nodes notice that the votes of a site have expired.
const noticeGrace = 5 * time.Second

// UnreachableSites returns the voting sites that this node does not reach, each with the time of
// its last vote. It omits sites whose failure other nodes may not have noticed yet.
func (h *health) UnreachableSites(now time.Time) map[policy.SiteID]time.Time {
	list := map[policy.SiteID]time.Time{}
	for _, c := range h.votingContacts() {
		if !c.unreachableSince.IsZero() && now.Sub(c.unreachableSince) >= h.VoteTTL()+noticeGrace {
			list[h.ix.sites[c.site].ID] = c.unreachableSince
		}
	}
	return list
}

// quorumText describes the state of the quorum, or returns "" if all voting sites are reachable.
func (s *State) quorumText(now time.Time) string {
	unreachable, since := 0, time.Time{}
	for _, st := range s.votingContacts() {
		if !st.unreachableSince.IsZero() {
			unreachable++
			since = later(since, st.unreachableSince)
		}
	}
	own := s.ix.ownSite()
	switch {
	case own >= 0 && len(s.ix.voters[own]) > 0 && !s.votingSites[own]:
		return fmt.Sprintf("site %s is declared lost%s", s.ix.sites[own].ID, s.serving())
	case unreachable == 0 && s.quorum:
		return ""
	}
	if d := now.Sub(s.started); d < contactGrace && !s.quorum {
		return fmt.Sprintf("started %s ago, reaches %d of %d sites so far", words.Age(d), s.votingSiteCount-unreachable, s.votingSiteCount)
	}
	text := "no node of this site is reachable"
	if unreachable > 0 {
		text = fmt.Sprintf("%d of %d sites unreachable for %s", unreachable, s.votingSiteCount, words.Age(now.Sub(since)))
	}
	if s.quorum {
		text += ", the others have a quorum"
	} else {
		text += ", no quorum"
	}
	return text + s.serving()
}

// serving returns the end of a sentence about the served revision, or "" if the node waits for
// peers.
func (s *State) serving() string {
	if s.peerWait != nil {
		return ""
	}
	return fmt.Sprintf(", serving revision %d", s.rev.Number)
}
