package clockguard

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const (
	// Tolerance is the largest difference between clocks, and the largest step, without an effect.
	Tolerance = time.Minute
	// Hold is how long a clock is not trusted after a jump, or after a start without peers in reach.
	Hold = time.Hour
	// voteWindow is the time in which the votes of all reachable nodes arrive.
	voteWindow = 10 * time.Second
)

// Memory is the part of a Guard that must survive a restart. It changes rarely.
type Memory struct {
	Doubted bool          `json:"doubted,omitempty"`
	Trusted time.Time     `json:"trusted,omitzero"` // last trusted time, if Doubted is set
	Jumped  time.Time     `json:"jumped,omitzero"`  // time after the last jump
	Jump    time.Duration `json:"jump,omitempty"`   // its size; negative if the clock was set back
}

// LastTrusted returns the last time at which a node has served with a trusted clock; zero if it never did.
func (m Memory) LastTrusted(lastServed time.Time) time.Time {
	if m.Doubted {
		return m.Trusted
	}
	return lastServed
}

// Guard judges the clock of a node. It is safe for concurrent use.
type Guard struct {
	mu      sync.Mutex
	started time.Time
	anchor  time.Time // reading with which later readings are compared
	jumped  time.Time
	jump    time.Duration

	peers    []policy.NodeID
	clocks   map[policy.NodeID]peerClock
	lastVote time.Time
	confirm  time.Time // end of the wait for the clocks of peers after a start; zero once it is over

	doubted   bool      // result of the last check
	trusted   time.Time // last trusted time; zero if there was none
	trustedAt time.Time // the reading at that time, or at the start
}

// peerClock is the time in the last vote of a peer.
type peerClock struct {
	time, arrived time.Time
	trusted       bool // by the peer itself
}

// at returns the time that the peer's clock shows now.
func (c peerClock) at(now time.Time) time.Time { return c.time.Add(now.Sub(c.arrived)) }

// New returns the guard of a node that starts. lastServed is zero if the data folder was empty.
//
// A clock that is ahead looks like a long downtime. Only peers can tell them apart, so a node
// without peers counts more than Hold of downtime as a jump.
func New(peers []policy.NodeID, lastServed time.Time, m Memory, now time.Time) *Guard {
	g := &Guard{started: now, anchor: now, peers: peers, clocks: map[policy.NodeID]peerClock{}, trusted: m.LastTrusted(lastServed), trustedAt: now}
	if since := now.Sub(m.Jumped); since < Hold {
		g.jumped, g.jump = now.Add(-max(since, 0)), m.Jump
	}
	down := now.Sub(lastServed)
	wentBack := down < -Tolerance
	mayBeAhead := !lastServed.IsZero() && down > Hold
	if wentBack || mayBeAhead && len(peers) == 0 {
		g.jumped, g.jump = now, down
	}
	if down > Tolerance || m.Doubted {
		g.confirm = now.Add(Hold)
	}
	return g
}

// SetPeers changes the other nodes of the configuration.
func (g *Guard) SetPeers(peers []policy.NodeID) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.peers = peers
	maps.DeleteFunc(g.clocks, func(n policy.NodeID, _ peerClock) bool { return !slices.Contains(peers, n) })
}

// AddVote records the time in a vote that arrives now, and whether its sender trusts that time.
func (g *Guard) AddVote(node policy.NodeID, sent time.Time, trusted bool, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Contains(g.peers, node) {
		return // it is exposed
	}
	g.clocks[node], g.lastVote = peerClock{sent, now, trusted}, now
	if end := now.Add(voteWindow); end.Before(g.confirm) {
		g.confirm = end
	}
}

// Trusted reports whether the node may delete and expire by the age that results from now.
func (g *Guard) Trusted(now time.Time) bool { return g.Check(now).Doubt == "" }

// Confirmed reports whether the clock is trusted, and another node has the same time.
func (g *Guard) Confirmed(now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	reachable, differing := g.compare(now)
	return g.check(now).Doubt == "" && reachable > differing
}

// Check returns the verdict on a reading of the clock.
func (g *Guard) Check(now time.Time) policy.ClockVerdict {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.check(now)
}

func (g *Guard) check(now time.Time) policy.ClockVerdict {
	g.findJump(now)
	reachable, differing := g.compare(now)
	// The first votes do not confirm a clock by themselves: nodes on one host have the same clock.
	if majority := 2*(reachable-differing+1) > len(g.peers)+1; majority || !now.Before(g.confirm) {
		g.confirm = time.Time{}
	}
	var doubt policy.ClockDoubt
	switch {
	case 2*differing > reachable:
		doubt = policy.ClockDiffers
	case now.Sub(g.jumped) < Hold:
		doubt = policy.ClockJumped
	case !g.confirm.IsZero():
		doubt = policy.ClockUnconfirmed
	}
	g.doubted = doubt != ""
	if g.doubted {
		return policy.ClockVerdict{Doubt: doubt, Trusted: g.trusted, Agreed: g.agreed(now, reachable)}
	}
	g.trusted, g.trustedAt = now.Round(0), now
	return policy.ClockVerdict{}
}

// findJump compares the wall clock with the monotonic clock. Small steps within Hold add up.
func (g *Guard) findJump(now time.Time) {
	passed := now.Sub(g.anchor)
	if step := now.Round(0).Sub(g.anchor.Round(0).Add(passed)); step.Abs() > Tolerance {
		g.jumped, g.jump, g.anchor = now, step, now
	} else if passed > Hold {
		g.anchor = now
	}
}

// counts reports whether a peer is reachable. If no peer is, those that were reachable last count:
// isolation does not make a wrong clock right.
func (g *Guard) counts(c peerClock) bool { return g.lastVote.Sub(c.arrived) <= voteWindow }

// compare returns the number of reachable peers, and of those among them with another time.
func (g *Guard) compare(now time.Time) (reachable, differing int) {
	for _, c := range g.clocks {
		if !g.counts(c) {
			continue
		}
		differs := c.at(now).Sub(now).Abs() > Tolerance
		// A lost peer that doubted its own clock objects only for Hold: this clock may have caused its doubt.
		if differs && !c.trusted && now.Sub(c.arrived) >= Hold {
			continue
		}
		reachable++
		if differs {
			differing++
		}
	}
	return reachable, differing
}

// agreed returns the latest second that most reachable peers, and at least two, have reached by
// clocks that they trust. It is zero if there are too few of them.
func (g *Guard) agreed(now time.Time, reachable int) time.Time {
	var times []time.Time
	for _, c := range g.clocks {
		if c.trusted && g.counts(c) {
			times = append(times, c.at(now))
		}
	}
	needed := max(reachable/2+1, 2)
	if len(times) < needed {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-needed].Truncate(time.Second)
}

// Date returns the time with which to date data that is deleted by age later, and the result of
// Trusted. Without trust it is the time of the peers, or else the later of now and the time without
// the jump. Data that is dated too late is only kept longer.
func (g *Guard) Date(now time.Time) (date time.Time, trusted bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.check(now)
	switch continued := g.trusted.Add(now.Sub(g.trustedAt)); {
	case !v.Agreed.IsZero():
		return v.Agreed, false
	case v.Doubt != "" && continued.After(now):
		return continued, false
	}
	return now, v.Doubt == ""
}

// Offset returns by how much the clock of a peer is ahead; 0 if that is unknown or within Tolerance.
func (g *Guard) Offset(node policy.NodeID, now time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	c, known := g.clocks[node]
	if offset := c.at(now).Sub(now); known && g.counts(c) && offset.Abs() > Tolerance {
		return offset.Round(time.Second)
	}
	return 0
}

// Memory returns the state for New after the next start.
func (g *Guard) Memory() Memory {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := Memory{Doubted: g.doubted, Jumped: g.jumped.Round(0), Jump: g.jump}
	if g.doubted {
		m.Trusted = g.trusted
	}
	return m
}
