package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
)

const (
	resultWindow = 5 * time.Millisecond // results of health checks within it are decided in one step
	maxResults   = 4096                 // limit of results in one step
	// startupWait limits how long a starting node waits before it answers DNS. It waits for the
	// first health check results, unless health was stored, and for the entries of its peers.
	// Without an answer a resolver asks the next server; a wrong answer would be used.
	startupWait = 2 * time.Second
	peersWait   = 400 * time.Millisecond // time for gossip to reach the first peers after a start
)

// startup is the wait of a starting node before it answers DNS. A nil startup is over.
type startup struct {
	begun        time.Time // zero before Begin
	needsResults bool      // the first results are not decided yet
	untested     map[policy.TargetID]bool
}

// Begin starts the wait that ends with Ready.Started. It is separate from New because a node loads
// its zones in between, which may take long.
func (e *Engine) Begin(now time.Time) Ready {
	e.startup.begun = now
	return e.take(now)
}

// setTargets changes the targets whose first results are waited for.
func (s *startup) setTargets(list []policy.TargetID) {
	if s == nil || !s.needsResults {
		return
	}
	s.untested = make(map[policy.TargetID]bool, len(list))
	for _, id := range list {
		s.untested[id] = true
	}
}

// next returns the time of the next change without an event; zero if there is none.
func (s *startup) next(now time.Time) time.Time {
	switch {
	case s == nil || s.begun.IsZero():
		return time.Time{}
	case now.Before(s.begun.Add(peersWait)):
		return s.begun.Add(peersWait)
	}
	return s.begun.Add(startupWait)
}

// checkStartup decides by the first results once they are complete, and ends the wait once there is
// nothing left to wait for.
func (e *Engine) checkStartup(now time.Time) {
	s := e.startup
	if s == nil || s.begun.IsZero() {
		return
	}
	late := !now.Before(s.begun.Add(startupWait))
	if s.needsResults && (late || len(s.untested) == 0) {
		s.needsResults, e.ready.Untested = false, len(s.untested)
		// Successes come first, because a node that has not seen a target succeed yet learns little
		// from a failure.
		slices.SortStableFunc(e.results, func(a, b policy.Observation) int { return cmp.Compare(a.Outcome, b.Outcome) })
		e.decideResults(now)
	}
	if late || !s.needsResults && !e.awaitsPeers(now) {
		e.startup, e.ready.Started = nil, true
	}
}

// awaitsPeers reports whether a starting node may still get newer entries from its peers.
func (e *Engine) awaitsPeers(now time.Time) bool {
	peers := e.Replica.Peers()
	return len(peers) > 0 && now.Before(e.startup.begun.Add(peersWait)) ||
		slices.ContainsFunc(peers, func(p cluster.Peer) bool { return p.Up && !p.Met })
}

// AddResult takes the result of a health check. It is decided together with those that follow soon.
func (e *Engine) AddResult(o policy.Observation, now time.Time) Ready {
	e.results = append(e.results, o)
	switch {
	case e.startup != nil && e.startup.needsResults:
		delete(e.startup.untested, o.Target)
	case len(e.results) == maxResults:
		e.decideResults(now)
	case len(e.results) == 1:
		e.due.results = now.Add(resultWindow)
	}
	return e.take(now)
}

// decideResults makes one step of the collected results.
func (e *Engine) decideResults(now time.Time) {
	list := e.results
	e.results, e.due.results = nil, time.Time{}
	if len(list) > 0 {
		e.step(list, now)
	}
}

// newcomerLimit ends the first copy of the entries in a cluster with one site, whose nodes do not
// wait for peers.
const newcomerLimit = 10 * time.Minute

// isNewcomer reports whether the node has started with an empty or damaged data folder, and still copies the
// entries of its peers.
func (e *Engine) isNewcomer(now time.Time) bool {
	switch {
	case e.emptyAt.IsZero():
		return false
	case e.waited:
		return e.State.WaitingForPeers() != ""
	}
	return now.Sub(e.emptyAt) < newcomerLimit && slices.ContainsFunc(e.Replica.Peers(), func(p cluster.Peer) bool { return !p.Met })
}

// Rejoined returns the last time that the node returned with a data folder that was empty or old; zero
// if it never did. Entries that it wrote before may be lost.
func (e *Engine) Rejoined() time.Time {
	s, ok := e.Replica.Get(policy.EntryKey{Kind: policy.KindRejoin, Key: string(e.self)})
	if ok && s.Entry.Stamp.Time().After(e.emptyAt) {
		return s.Entry.Stamp.Time()
	}
	return e.emptyAt
}
