package cluster

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// session is the state of an exchange with a peer on this node.
type session struct {
	mine, yours uint64 // nonces of this node and of the peer
	opened      opened // the first packet, if the peer began the session
	step        uint64 // of the last sent turn
	last        []byte // the last sent turn, for retransmission
	ended       bool   // the last sent turn had nothing to request or to send
	unanswered  bool   // the last sent turn has timed out
	partial     bool
	through     uint64    // Replica.seq at the start of the session
	again       time.Time // time of the next retransmission
	timeout     time.Duration
	touched     time.Time
}

// opened identifies the packet with which a peer began a session. The later of two sessions is
// valid, in whatever order their packets arrive.
type opened struct{ incarnation, counter uint64 }

func (o opened) after(m *Message) bool {
	return o.incarnation == m.incarnation && o.counter > m.counter
}

const (
	turnTimeout = 400 * time.Millisecond
	bulkTimeout = 2 * time.Second
	maxTimeout  = 8 * time.Second // longest wait for an answer; after that the exchange is abandoned
	retryLeast  = 500 * time.Millisecond
	retryMost   = time.Second
	digestGrace = 900 * time.Millisecond // a digest that differs for this long starts an exchange
	hintLeast   = 300 * time.Millisecond
	// New entries need longer to reach all nodes of a large cluster.
	digestGraceOfMany = 5 * time.Second
	sessionIdle       = time.Minute
)

func (r *Replica) startExchange(node policy.NodeID, p *peer, now time.Time) {
	r.open++
	p.out = &session{mine: r.rand.Uint64() | 1, through: r.seq}
	first := turn{}
	r.addSums(prefix{}, &first)
	r.sendTurn(node, p.out, first, 0, now)
}

func (r *Replica) sendTurn(node policy.NodeID, s *session, t turn, step uint64, now time.Time) {
	t.mine, t.yours, t.step, t.held = s.mine, s.yours, step, r.tree.root.total
	t.partial = t.partial || s.partial
	if t.empty() && step > 0 {
		t.end, s.ended = true, true
	}
	s.step, s.last, s.partial, s.unanswered = step, t.append(nil), t.partial, false
	s.touched = now
	r.scheduleHousekeeping(now)
	s.timeout = turnTimeout
	if len(t.entries)+len(t.want)+len(t.all) > 0 { // the turn or its answer may be slow on a narrow link
		s.timeout = bulkTimeout
	}
	s.again = now.Add(s.timeout)
	r.send(node, r.signedPacket(typeExchange, node, s.last))
}

func (r *Replica) retransmitTurn(node policy.NodeID, s *session) {
	r.send(node, r.signedPacket(typeExchange, node, s.last))
}

// resumeExchange repeats a message without an answer. After several attempts it ends the exchange.
func (r *Replica) resumeExchange(node policy.NodeID, p *peer, now time.Time) {
	if p.in != nil && now.Sub(p.in.touched) > sessionIdle {
		p.in = nil
	}
	s := p.out
	if s == nil {
		return
	}
	r.scheduleHousekeeping(now)
	if now.Before(s.again) {
		return
	}
	s.timeout *= 2
	if s.timeout > maxTimeout || !r.live(p, now) {
		p.out = nil
		p.retry = now.Add(r.jitter(retryLeast, retryMost))
		return
	}
	s.again, s.unanswered = now.Add(s.timeout), true
	r.retransmitTurn(node, s)
}

func (r *Replica) receiveTurn(m *Message, p *peer, now time.Time) {
	t := &m.exchange
	var s *session
	if t.step%2 == 0 {
		s = r.incomingSession(m, p, now)
	} else if s = p.out; s == nil || t.yours != s.mine || t.step != s.step+1 {
		return // the turn belongs to a finished exchange
	}
	if s == nil {
		return
	}
	r.dropRelayed(m)
	r.noteRefused(m.refused)
	for _, e := range m.entries {
		r.mergeReceived(m, e, now)
	}
	r.dropCollected(t.collected, now)
	s.yours = t.mine
	s.partial = s.partial || t.partial
	r.reply(m.From, p, s, t, now)
}

// incomingSession returns the session of a turn in an exchange that the peer began. It returns nil if
// the turn was already answered or belongs to no session.
func (r *Replica) incomingSession(m *Message, p *peer, now time.Time) *session {
	t := &m.exchange
	switch s := p.in; {
	case s != nil && t.mine == s.yours && t.step+1 == s.step:
		r.retransmitTurn(m.From, s) // the answer was lost
		return nil
	case t.step == 0 && s != nil && s.opened.after(m):
		return nil // the peer has begun a newer session
	case t.step == 0:
		p.in = &session{mine: r.rand.Uint64() | 1, opened: opened{m.incarnation, m.counter}, through: r.seq, touched: now}
		return p.in
	case s == nil || t.yours != s.mine || t.step != s.step+1:
		return nil
	default:
		return s
	}
}

// reply answers a turn. A side has finished when the peer has echoed its nonce (step 0 may be a
// replay) and it has nothing to request or to send. The initiator ends the exchange.
func (r *Replica) reply(node policy.NodeID, p *peer, s *session, t *turn, now time.Time) {
	if p.out == s && s.ended && t.end {
		p.out = nil
		r.open--
		return
	}
	answer := r.answer(t)
	if r.defersBulkRequest(node, &answer, now) {
		return // the peer retransmits the turn, and by then fewer entries are missing
	}
	through := t.step > 0 && answer.empty()
	r.sendTurn(node, s, answer, t.step+1, now)
	if !through {
		return
	}
	if s.partial {
		if p.out == s {
			p.out = nil
			r.startExchange(node, p, now)
		}
		return
	}
	r.completeExchange(node, p, s, t)
}

// defersBulkRequest reports whether a bulk request must wait for the bulk request to another peer, because
// both peers would send the same entries.
func (r *Replica) defersBulkRequest(node policy.NodeID, answer *turn, now time.Time) bool {
	other := r.pull.node != node && now.Before(r.pull.until)
	switch {
	case answer.isBulkRequest() && other:
		return true
	case answer.isBulkRequest() && !r.exposed(node): // an exposed node could delay all other requests
		r.pull = pull{node, now.Add(bulkTimeout)}
	case r.pull.node == node:
		r.pull = pull{}
	}
	return false
}

// pull names the peer that serves a bulk request, and the timeout of the request.
type pull struct {
	node  policy.NodeID
	until time.Time
}

func (r *Replica) completeExchange(node policy.NodeID, p *peer, s *session, t *turn) {
	if t.held == r.tree.root.total {
		p.synced = max(p.synced, s.through)
	}
	if p.met {
		return
	}
	p.met = true
	r.met++
	r.out.Met = append(r.out.Met, node)
	r.countVote(node, p)
}

// exchangeWithRandomPeer compares all entries with a random peer, to find entries lost in transit.
func (r *Replica) exchangeWithRandomPeer(now time.Time) {
	var free []policy.NodeID
	for _, id := range r.livePeers(now) {
		if r.peers[id].out == nil {
			free = append(free, id)
		}
	}
	if len(free) > 0 {
		node := free[r.rand.IntN(len(free))]
		r.startExchange(node, r.peers[node], now)
	}
}

// compareDigest starts an exchange if the digest in a peer's votes has differed for a while: an entry
// was lost in transit.
func (r *Replica) compareDigest(node policy.NodeID, p *peer, held total, now time.Time) {
	switch {
	case held == r.tree.root.total:
		p.differs = time.Time{}
	case p.differs.IsZero():
		p.differs = now
	case now.Sub(p.differs) >= r.digestGrace() && now.Sub(r.hinted) >= hintLeast && !r.exchanging():
		p.differs, r.hinted = time.Time{}, now
		r.startExchange(node, p, now)
	}
}

// exchanging reports whether an exchange that this node began is in progress. It ignores peers that
// do not answer: their entries arrive through other nodes.
func (r *Replica) exchanging() bool {
	return slices.ContainsFunc(r.order, func(id policy.NodeID) bool {
		s := r.peers[id].out
		return s != nil && !s.unanswered
	})
}

// digestGrace returns how long a digest may differ. It is longer in a large cluster, where entries
// spread slowly and all nodes would start exchanges with the few voting nodes.
func (r *Replica) digestGrace() time.Duration {
	if len(r.order) > r.cfg.Direct {
		return digestGraceOfMany
	}
	return digestGrace
}
