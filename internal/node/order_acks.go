package node

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// ackInterval is the time between two checks for acknowledgments.
const ackInterval = 20 * time.Millisecond

// orderAcks are the acknowledgments of an order, and the state of the nodes that may still
// acknowledge it.
type orderAcks struct {
	now   time.Time
	ttl   time.Duration // lifetime of a vote
	peers []cluster.Peer
	acks  map[policy.NodeID]cluster.Ack
	lost  map[policy.SiteID]bool
	rev   *policy.Revision
}

// orderAcks returns the nodes that have acknowledged all entries of an order.
func (n *Node) orderAcks(ctx context.Context, stamps []policy.Stamp) (orderAcks, error) {
	return n.loop.query(ctx, func(l *loop, now time.Time) orderAcks {
		h := orderAcks{now: now, ttl: l.deployed.settings.Policy.VoteTTL, peers: l.Replica.Peers(), acks: map[policy.NodeID]cluster.Ack{}, lost: map[policy.SiteID]bool{}, rev: l.revision}
		for _, a := range l.Replica.Acked(stamps...) {
			h.acks[a.Node] = a
		}
		for _, m := range l.deployed.settings.Nodes { // also nodes without a key, which are no peers
			h.lost[m.Site] = l.State.IsLost(m.Site)
		}
		return h
	})
}

// awaited returns the peers whose acknowledgment is missing, and required by w.
func (h orderAcks) awaited(w api.Wait) (list []cluster.Peer) {
	for _, p := range h.peers {
		_, acked := h.acks[p.Node]
		reachable := p.Up || h.sendsVotes(p)
		required := w == api.WaitAll || w == api.WaitReachable && reachable
		if required && !acked && !h.lost[p.Site] {
			list = append(list, p)
		}
	}
	return list
}

// collectAcks returns the acknowledgments of entries once they satisfy w, or enough is closed.
func (n *Node) collectAcks(ctx context.Context, enough <-chan struct{}, w api.Wait, stamps []policy.Stamp) (orderAcks, error) {
	tick := time.Tick(ackInterval)
	for {
		h, err := n.orderAcks(ctx, stamps)
		if err != nil || len(h.awaited(w)) == 0 {
			return h, err
		}
		select {
		case <-tick:
		case <-enough:
			return h, nil
		}
	}
}

func stampsOf(sealed []*cluster.Sealed) []policy.Stamp {
	return words.Each(sealed, func(s *cluster.Sealed) policy.Stamp { return s.Entry.Stamp })
}

// delaysRun reports whether a run must wait for the acknowledgment of a peer. An exposed node could
// otherwise stop each promotion.
func (h orderAcks) delaysRun(p cluster.Peer) bool {
	_, acked := h.acks[p.Node]
	required := !p.Exposed && !h.lost[p.Site] && h.sendsVotes(p)
	return required && !acked
}

// sendsVotes reports whether a peer has a valid vote. The gossip membership notices later that a
// peer returned.
func (h orderAcks) sendsVotes(p cluster.Peer) bool {
	return !p.Heard.IsZero() && h.now.Sub(p.Heard) <= h.ttl
}

// awaitAcks waits until other nodes have stored an order and adds the state of each node to the
// result.
func (n *Node) awaitAcks(ctx context.Context, g api.OrderOptions, sealed []*cluster.Sealed, result *api.OrderResult) {
	limit, cancel := context.WithTimeout(ctx, g.WaitFor)
	defer cancel()
	h, err := n.collectAcks(ctx, limit.Done(), g.Wait, stampsOf(sealed))
	if err != nil {
		return // the order is in effect, and the client disconnected
	}
	set := n.state().running.settings
	for _, m := range set.Nodes {
		to := api.OrderCopy{Node: m.Name, Site: m.Site, Lost: h.lost[m.Site]}
		ack, acked := h.acks[m.Name]
		switch {
		case m.Name == set.Node.Name:
			served := revisionStatus(h.rev)
			to.Self, to.Stored, to.Revision, to.Digest = true, true, served.Number, served.Digest
			if result.Partial != "" {
				to.Stored, to.Note = false, "in memory only"
			}
		case acked:
			to.Stored, to.Revision, to.Digest = true, ack.Revision, hex.EncodeToString(ack.Digest[:])
		default:
			to.Note = h.missingReason(m.Name)
		}
		result.Nodes = append(result.Nodes, to)
	}
	if why := missing(result.Nodes); why != "" && g.Wait != api.WaitLocal && result.Partial == "" {
		result.Partial = why
	}
}

// missingReason returns the reason why a node has not acknowledged an order. It depends on the age
// of the node's vote, because the gossip membership lists a dead node as alive for longer.
func (h orderAcks) missingReason(id policy.NodeID) string {
	i := slices.IndexFunc(h.peers, func(p cluster.Peer) bool { return p.Node == id })
	if i < 0 {
		return "no public_key in the configuration"
	}
	p := h.peers[i]
	switch age := h.now.Sub(p.Heard); {
	case p.Up && p.Heard.IsZero(), h.sendsVotes(p):
		return "reachable, not confirmed yet"
	case p.Heard.IsZero():
		return string(api.NeverReached)
	default:
		return "unreachable for " + api.Duration(age.Round(time.Second)).String()
	}
}

// missing names the nodes that have not stored an order, except those of lost sites. It returns ""
// if there are none.
func missing(all []api.OrderCopy) string {
	var names []string
	for _, n := range all {
		if !n.Stored && !n.Lost {
			names = append(names, fmt.Sprintf("%s in %s (%s)", n.Node, n.Site, n.Note))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "not stored on " + strings.Join(names, ", ")
}
