package cluster

import (
	"cmp"
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/scloudstack/pharos/policy"
)

const (
	pathInterval = 5 * time.Second // between two rounds of tests
	// pathFall is the number of tests in a row that must find a fault. A node that starts or stops
	// answers only a part of one test.
	pathFall = 3
	// maxBrokenPaths limits the repeated tests of a round, and the alarms. In a large cluster, one
	// firewall breaks all paths of a node.
	maxBrokenPaths = 8
	// fallbackPings is the number of pings from the gossip port. A single loss proves nothing.
	fallbackPings = 5
)

// pathState has the results of the path to one node.
type pathState struct {
	tested  time.Time // zero before the first test
	fault   PathFault // of the last test
	inARow  int       // tests that have found this fault
	reverse PathFault // of the last test
	since   time.Time // of the first fault in either direction; zero without a fault

	silent     uint32 // tests in a row that the node has not answered at all
	unanswered uint32 // the same number of the opposite path, from the last echo
	rises      int    // echoes that have raised unanswered since it last fell
}

// after returns the state after another test.
func (s pathState) after(p Path, now time.Time) pathState {
	next := pathState{tested: now, fault: p.Fault(), inARow: 1, reverse: p.Reverse}
	if next.fault == s.fault {
		next.inARow += s.inARow
	}
	if p.silent() {
		next.silent = s.silent + 1
	}
	next.unanswered = p.unanswered
	switch {
	case next.unanswered > s.unanswered:
		next.rises = s.rises + 1
	case next.unanswered == s.unanswered:
		next.rises = s.rises
	}
	// An outage of this node explains two rises: its whole length, and a test that ran at its end.
	if next.rises >= pathFall {
		next.reverse = NothingPasses
	}
	switch {
	case next.suspect() && s.suspect():
		next.since = s.since
	case next.suspect():
		next.since = now
	}
	return next
}

func (s pathState) suspect() bool { return s.fault != NoPathFault || s.reverse != NoPathFault }

// confirmed returns the fault of the path to the node, if it has lasted.
func (s pathState) confirmed() PathFault {
	if s.inARow < pathFall {
		return NoPathFault
	}
	return s.fault
}

// duePaths returns the nodes for the next round: the node with the oldest test, and those with a
// fault. So the cost of a round does not grow with the cluster.
func duePaths(nodes []policy.NodeID, states map[policy.NodeID]pathState) (due []policy.NodeID) {
	byAge := slices.Clone(nodes)
	slices.SortStableFunc(byAge, func(a, b policy.NodeID) int { return states[a].tested.Compare(states[b].tested) })
	for i, id := range byAge {
		if i == 0 || states[id].suspect() && len(due) <= maxBrokenPaths {
			due = append(due, id)
		}
	}
	return due
}

// watchPaths tests the paths to the other nodes until ctx ends.
func (g *Gossip) watchPaths(ctx context.Context) {
	for tick := time.Tick(pathInterval); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		s := g.settings.Load()
		var round sync.WaitGroup
		for _, id := range duePaths(s.order, g.pathStates()) {
			round.Go(func() {
				if p := g.testPath(ctx, id, s.addrs[id]); ctx.Err() == nil {
					g.recordPath(id, p)
				}
			})
		}
		round.Wait()
	}
}

func (g *Gossip) testPath(ctx context.Context, id policy.NodeID, to netip.AddrPort) Path {
	if g.blocked.Load().hasNode(id) {
		return Path{Stream: errBlocked, Datagram: errBlocked}
	}
	p := pathTest{*g.streamKeys.Load(), g.bound, to, pathTimeout}.run(ctx)
	// A firewall without state may pass answers only to the gossip port.
	for range fallbackPings {
		if p.Datagram == nil || ctx.Err() != nil {
			break
		}
		_, p.Datagram = g.list.Ping(string(id), net.UDPAddrFromAddrPort(to))
	}
	return p
}

func (g *Gossip) recordPath(id policy.NodeID, p Path) {
	g.mu.Lock()
	before := g.paths[id]
	next := before.after(p, time.Now())
	g.paths[id] = next
	g.mu.Unlock()
	switch fault := next.confirmed(); {
	case fault == before.confirmed():
	case fault == NoPathFault:
		g.log.Info("gossip: the fault of a path is no longer found", "node", id)
	default:
		broken := g.brokenPath(g.self, id, fault)
		g.log.Warn("gossip: "+broken.Cause()+": "+broken.Remedy(), "node", id, "err", cmp.Or(p.Stream, p.Segment, p.Datagram, p.LargeDatagram))
	}
}

func (g *Gossip) pathStates() map[policy.NodeID]pathState {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.paths)
}

// pathTo returns the state of the path to the node with an address.
func (g *Gossip) pathTo(addr netip.AddrPort) pathState {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, at := range g.settings.Load().addrs {
		if at == addr {
			return g.paths[id]
		}
	}
	return pathState{}
}
