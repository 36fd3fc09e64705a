package cluster

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// peer is the state of another node of the configuration.
type peer struct {
	Member
	window      window
	up          bool      // according to memberlist
	met         bool      // all entries were exchanged in both directions since it was last unreachable
	lastVote    time.Time // arrival of its last vote
	vote        *heldVote
	nextVoteAsk time.Time // earliest time of the next request for its complete vote
	staleSent   time.Time // time of the last typeStale packet to it
	report      newest
	reasons     newest

	differs time.Time // time since which the digest in its votes differs from this node's

	out, in *session // exchanges that this node began, and that the peer began
	retry   time.Time
	synced  uint64 // value of seq up to which the peer has all entries of this replica
}

// Peer is the state of one node as Peers returns it.
type Peer struct {
	Node        policy.NodeID
	Site        policy.SiteID
	Exposed     bool
	Up          bool      // according to memberlist
	Met         bool      // all entries were exchanged, so its votes count
	Heard       time.Time // arrival of its last vote; zero if there was none
	Incarnation uint64
}

func (r *Replica) configurePeers() {
	for id, m := range r.cfg.Members {
		if id == r.cfg.Self {
			continue
		}
		if p := r.peers[id]; p == nil || !p.PublicKey.Equal(m.PublicKey) {
			r.peers[id] = &peer{}
		}
		r.peers[id].Member = m
	}
	r.order = r.order[:0]
	for id := range r.peers {
		if _, ok := r.cfg.Members[id]; !ok {
			delete(r.peers, id)
			continue
		}
		r.order = append(r.order, id)
	}
	slices.Sort(r.order)
}

// Peers returns the other configured nodes, sorted by name.
func (r *Replica) Peers() []Peer {
	out := make([]Peer, 0, len(r.order))
	for _, id := range r.order {
		p := r.peers[id]
		out = append(out, Peer{id, p.Site, p.Roles.Exposed, p.up, p.met, p.lastVote, p.window.incarnation})
	}
	return out
}

// live reports whether a peer is reachable, according to memberlist or to its recent votes.
func (r *Replica) live(p *peer, now time.Time) bool {
	return p.up || p.vote != nil && now.Sub(p.lastVote) <= r.cfg.VoteTTL
}

func (r *Replica) livePeers(now time.Time) []policy.NodeID {
	var out []policy.NodeID
	for _, id := range r.order {
		if r.live(r.peers[id], now) {
			out = append(out, id)
		}
	}
	return out
}

// Up records that memberlist reports a node as up, and starts an exchange with it.
func (r *Replica) Up(node policy.NodeID, now time.Time) Out {
	if p := r.peers[node]; p != nil && !p.up {
		p.up = true
		if r.cfg.Self > node { // the node with the lower name begins
			p.retry = now.Add(meetDelay)
		}
		r.meet(node, p, now)
	}
	return r.done()
}

// Down records that memberlist reports a node as down. Its votes count as long as they arrive.
func (r *Replica) Down(node policy.NodeID, now time.Time) Out {
	if p := r.peers[node]; p != nil {
		p.up = false
		if !r.live(p, now) {
			p.met = false
		}
	}
	return r.done()
}

// timers holds the next time of each periodic task.
type timers struct {
	vote         time.Time // refresh of this node's vote
	exchange     time.Time // exchange with a random peer
	housekeeping time.Time // expiry of votes, retransmissions, rumors
	tombs        time.Time
}

const (
	refreshEvery     = time.Second
	exchangeLeast    = 2 * time.Second
	exchangeMost     = 5 * time.Second
	housekeepingBusy = 100 * time.Millisecond // while an exchange, an order or a rumor is in progress
	housekeepingIdle = time.Second
	tombsEvery       = time.Minute
	meetDelay        = 250 * time.Millisecond
	meetFew          = 8
	maxOpen          = 16 // concurrent exchanges that this node began
)

func (r *Replica) startTimers(now time.Time) {
	r.timers = timers{vote: now.Add(r.voteInterval()), exchange: now.Add(r.jitter(exchangeLeast, exchangeMost)), housekeeping: now, tombs: now.Add(tombsEvery)}
}

// voteInterval returns the interval of votes. A vote does not expire if two packets are lost.
func (r *Replica) voteInterval() time.Duration { return min(refreshEvery, r.cfg.VoteTTL/3) }

func (r *Replica) jitter(least, most time.Duration) time.Duration {
	return least + time.Duration(r.rand.Int64N(int64(most-least)))
}

func (t *timers) next() time.Time {
	next := t.vote
	for _, at := range []time.Time{t.exchange, t.housekeeping, t.tombs} {
		if at.Before(next) {
			next = at
		}
	}
	return next
}

// scheduleHousekeeping schedules the next housekeeping soon, because something is in progress.
func (r *Replica) scheduleHousekeeping(now time.Time) {
	if soon := now.Add(housekeepingBusy); soon.Before(r.timers.housekeeping) {
		r.timers.housekeeping = soon
	}
}

// Tick sends everything that is due.
func (r *Replica) Tick(now time.Time) Out {
	if !now.Before(r.timers.housekeeping) {
		r.timers.housekeeping = now.Add(housekeepingIdle)
		r.housekeeping(now)
	}
	if !now.Before(r.timers.vote) {
		r.timers.vote = now.Add(r.voteInterval())
		r.refreshVote(now)
	}
	if !now.Before(r.timers.exchange) {
		r.timers.exchange = now.Add(r.jitter(exchangeLeast, exchangeMost))
		r.exchangeWithRandomPeer(now)
	}
	if !now.Before(r.timers.tombs) {
		r.timers.tombs = now.Add(tombsEvery)
		r.collectTombstones(now)
	}
	return r.done()
}

// meet starts the first exchange with a reachable peer, at most maxOpen at a time. In a large
// cluster it does so only with voting peers and with meetFew others.
func (r *Replica) meet(node policy.NodeID, p *peer, now time.Time) {
	if p.met || p.out != nil || !r.live(p, now) {
		return
	}
	if large := len(r.order) > r.cfg.Direct; large && p.vote == nil && r.met >= meetFew {
		return
	}
	if now.Before(p.retry) || r.open >= maxOpen {
		r.scheduleHousekeeping(now)
		return
	}
	r.startExchange(node, p, now)
}

// expireVote forgets the vote of a peer that did not refresh it within VoteTTL.
func (r *Replica) expireVote(p *peer, now time.Time) {
	if p.vote != nil && now.Sub(p.lastVote) > r.cfg.VoteTTL {
		p.vote, p.met = nil, false
	}
}

func (r *Replica) housekeeping(now time.Time) {
	r.open, r.met = 0, 0
	for _, id := range r.order {
		p := r.peers[id]
		r.expireVote(p, now)
		r.resumeExchange(id, p, now)
		r.open += int(bit(p.out != nil))
		r.met += int(bit(p.met))
	}
	for _, id := range r.order {
		r.meet(id, r.peers[id], now)
	}
	r.retransmitOrders(now)
	r.spreadRumors(now)
}
