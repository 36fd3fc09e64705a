package node

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/decide"
	"github.com/scloudstack/pharos/safeguard/supervise"
)

const (
	routePoll = 100 * time.Millisecond
	// routeSettle is the time that routers get to install a route before DNS may name its VIP. It is
	// also the time for other nodes to change their answers, and for requests under way.
	routeSettle = time.Second
	// handOverLimit leaves time for the rest of a stop within the 90 s of the systemd unit.
	handOverLimit = 20 * time.Second
)

// routeVoter tells the decision to which VIPs this node has a route, and which of them fail their
// checks. It orders the start and the stop of the node so that DNS names only VIPs with a route.
type routeVoter struct {
	node      *Node
	announcer *announcer
	log       *slog.Logger
	complete  atomic.Bool // the node votes for a route to each of its VIPs
}

// run runs the announcer and reports its routes until ctx ends.
func (r *routeVoter) run(ctx context.Context) error {
	var polling sync.WaitGroup
	defer polling.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var ages routeAges
	var reported decide.Routed
	var reportedFailing decide.FailingVIPs
	polling.Go(func() {
		_ = every(ctx, routePoll, func() { // it never fails
			list, failing, all := r.announcer.routed(r.node.state().waitingForPeers)
			if !maps.Equal(failing, reportedFailing) { // first, so that a new route to a failing VIP is never up
				reportedFailing = failing
				r.step(ctx, failing)
			}
			if list = ages.settled(list, time.Now()); !slices.Equal(list, reported) {
				reported = list
				r.step(ctx, reported)
			}
			r.complete.Store(len(list) == all)
		})
	})
	return r.announcer.run(ctx)
}

func (r *routeVoter) step(ctx context.Context, e decide.Event) {
	_ = r.node.loop.submit(ctx, func(time.Time) { r.node.loop.step(e) }) // it fails only while the node stops
}

// routed returns the VIPs with a route, the VIPs that fail a check, and the number of all VIPs.
// A route counts too if only an order withdraws it: a drain is no failure, and the route returns
// with its end.
func (a *announcer) routed(waitingForPeers bool) (list []netip.Addr, failing decide.FailingVIPs, all int) {
	routable := a.speaker.Routable()
	a.mu.Lock()
	defer a.mu.Unlock()
	unchecked := map[netip.Addr]bool{}
	for _, c := range a.checks {
		unchecked[c.vip] = unchecked[c.vip] || c.Health == policy.Unknown
	}
	for _, v := range a.vips {
		state, ok := routable[v.Address]
		starting := waitingForPeers || unchecked[v.Address]
		if ok && (state != policy.RouteWithdrawn || !starting) {
			list = append(list, v.Address)
		}
	}
	return list, a.failingVIPs(), len(a.vips)
}

// routeAges has the start of each route.
type routeAges map[netip.Addr]time.Time

// settled takes the current routes, and returns those that have lasted for routeSettle.
func (ages *routeAges) settled(routes []netip.Addr, now time.Time) (list []netip.Addr) {
	next := routeAges{}
	for _, a := range routes {
		start, ok := (*ages)[a]
		if !ok {
			start = now
		}
		next[a] = start
		if now.Sub(start) >= routeSettle {
			list = append(list, a)
		}
	}
	*ages = next
	return list
}

// warmUp waits until the first routes exist and other nodes count them, so that the next node of a
// rolling restart can hand over to this node. That includes the wait for peers, during which it has
// no routes.
func (r *routeVoter) warmUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, decide.RouteGrace)
	defer cancel()
	for supervise.Sleep(ctx, routePoll) {
		joined, _ := r.node.loop.query(ctx, func(l *loop, _ time.Time) bool { // false after an error
			return l.State.MakesMoves() && !slices.ContainsFunc(l.Replica.Peers(), func(p cluster.Peer) bool { return p.Up && !p.Met })
		})
		if joined && r.complete.Load() {
			return
		}
	}
}

// handOver moves the clients away from VIPs that lose their last route with this node. The answers
// change first; then their TTL passes.
func (r *routeVoter) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverLimit)
	defer cancel()
	r.step(ctx, decide.Stopping{})
	for supervise.Sleep(ctx, 2*routePoll) { // first a pause: another announcer may stop at the same time
		h, err := r.node.loop.queryState(ctx, func(s *decide.State, _ time.Time) decide.Handover { return s.Handover() })
		if err == nil && h.Answered {
			continue
		}
		if len(h.Pinned) > 0 {
			r.log.Warn("an override keeps names at a VIP that loses its last route: they are unreachable until the override ends or the route returns", "names", h.Pinned)
		}
		if ttl := max(h.TTL, r.announcer.drainLeft()); ttl > 0 {
			r.log.Info("keeping the routes until resolvers have the new answers", "ttl", ttl, "limit", handOverLimit)
			supervise.Sleep(ctx, ttl+routeSettle)
		}
		return
	}
}

// drainLeft returns the time for which resolvers may still answer with a drained VIP.
func (a *announcer) drainLeft() (left time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, end := range a.answered {
		left = max(left, time.Until(end))
	}
	return left
}
