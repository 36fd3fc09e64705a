package cluster

import (
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// ownVote is this node's vote. Every refresh contains the complete vote if it fits into a
// datagram. A longer vote is sent when it changes and on request; its refreshes contain only its
// hash.
type ownVote struct {
	set   bool
	value []byte
}

// heldVote is the newest vote of a peer.
type heldVote struct {
	incarnation, counter uint64
	hash                 uint64
	value                []byte
	whole                bool // false: the value was not received yet
}

// voteBody is: hash of the value (8) · entries held: count (uvarint), sum (8) ·
// time of the sender in ms since 1970 (8) · the sender trusts its clock (1) · value follows (1) · value (string).
type voteBody struct {
	hash    uint64
	held    total
	sent    time.Time
	trusted bool
	whole   bool
	value   []byte
}

// wholeVote is the longest value that every refresh carries.
const wholeVote = datagram - 256

func readVote(r *reader) (v voteBody) {
	v.hash = r.u64("hash of the vote")
	v.held = total{int(r.uvarint(1<<40, "entries held")), r.u64("sum")}
	v.sent = time.UnixMilli(int64(r.u64("time of the vote")))
	v.trusted = r.u8("clock is trusted") != 0
	v.whole = r.u8("vote follows") != 0
	if v.whole {
		v.value = r.bytes(maxVote, "vote")
		if r.err == nil && voteHash(v.value) != v.hash {
			r.fail("the vote is not what its hash names")
		}
	}
	return v
}

func voteHash(value []byte) uint64 { return short(sha256.Sum256(value)) }

// SetVote sets this node's vote. The vote is sent at once, and refreshed until it changes.
func (r *Replica) SetVote(value []byte, now time.Time) (Out, error) {
	if len(value) > maxVote {
		return Out{}, fmt.Errorf("vote of %d octets, at most %d expected", len(value), maxVote)
	}
	r.vote = ownVote{set: true, value: value}
	r.timers.vote = now.Add(r.voteInterval())
	r.sendVote("", true, now)
	return r.done(), nil
}

func (r *Replica) sendVote(to policy.NodeID, whole bool, now time.Time) {
	b := putU64(nil, voteHash(r.vote.value))
	b = putUvarint(b, uint64(r.tree.root.count))
	b = putU64(b, r.tree.root.sum)
	b = append(putU64(b, uint64(now.UnixMilli())), bit(r.cfg.ClockTrusted(now)))
	if b = append(b, bit(whole)); whole {
		b = putBytes(b, r.vote.value)
	}
	r.send(to, r.signedPacket(typeVote, to, b))
	r.out.Send[len(r.out.Send)-1].Vote = true
}

func (r *Replica) refreshVote(now time.Time) {
	if r.vote.set {
		r.sendVote("", len(r.vote.value) <= wholeVote, now)
	}
}

func (r *Replica) sendVoteTo(node policy.NodeID, now time.Time) {
	if r.vote.set {
		r.sendVote(node, true, now)
	}
}

func (r *Replica) receiveVote(m *Message, p *peer, now time.Time) {
	r.expireVote(p, now)
	old := p.vote
	if old != nil && m.incarnation == old.incarnation && m.counter <= old.counter {
		return // a newer vote has already arrived
	}
	r.out.Clocks = append(r.out.Clocks, PeerClock{m.From, m.vote.sent, m.vote.trusted})
	v := &heldVote{incarnation: m.incarnation, counter: m.counter, hash: m.vote.hash, value: m.vote.value, whole: m.vote.whole}
	known := old != nil && old.whole && old.hash == v.hash
	if known && !v.whole {
		v.value, v.whole = old.value, true
	}
	if old != nil && old.incarnation != v.incarnation {
		p.met = false // the peer has restarted
	}
	if old == nil && !p.met { // the peer is reachable again: start a new exchange at once
		p.out, p.retry = nil, time.Time{}
	}
	p.vote, p.lastVote = v, now
	if !v.whole && !now.Before(p.nextVoteAsk) {
		p.nextVoteAsk = now.Add(refreshEvery / 2)
		r.send(m.From, r.signedPacket(typeVoteAsk, m.From, nil))
	}
	if !p.met {
		r.meet(m.From, p, now)
		return
	}
	r.countVote(m.From, p)
	r.compareDigest(m.From, p, m.vote.held, now)
}

func (r *Replica) countVote(node policy.NodeID, p *peer) {
	if v := p.vote; v != nil && v.whole {
		r.out.Votes = append(r.out.Votes, RawVote{node, v.incarnation, v.counter, v.value})
	}
}

// SetReasons sends the evidence for changes of this node's vote.
func (r *Replica) SetReasons(value []byte, now time.Time) (Out, error) {
	if len(value) > maxReasons {
		return Out{}, fmt.Errorf("reasons of %d octets, at most %d expected", len(value), maxReasons)
	}
	r.send("", r.signedPacket(typeReasons, "", putBytes(nil, value)))
	return r.done(), nil
}

// SendReport sends the state of this node to all others. It feeds their status, alarms and plans.
func (r *Replica) SendReport(value []byte, now time.Time) (Out, error) {
	if len(value) > maxReport {
		return Out{}, fmt.Errorf("report of %d octets, at most %d expected", len(value), maxReport)
	}
	r.send("", r.signedPacket(typeReport, "", putBytes(nil, value)))
	return r.done(), nil
}

// AskList requests the targets that a digest stands for. The answer arrives in Out.Lists.
func (r *Replica) AskList(node policy.NodeID, digest [32]byte, now time.Time) Out {
	r.send(node, r.signedPacket(typeListAsk, node, digest[:]))
	return r.done()
}

// SendList answers a ListAsk.
func (r *Replica) SendList(node policy.NodeID, value []byte, now time.Time) (Out, error) {
	if len(value) > maxList {
		return Out{}, fmt.Errorf("target list of %d octets, at most %d expected", len(value), maxList)
	}
	r.send(node, r.signedPacket(typeList, node, putBytes(nil, value)))
	return r.done(), nil
}

// newest identifies the newest packet that a peer has received from a node.
type newest struct{ incarnation, counter uint64 }

// advance notes a packet that replaces all earlier ones of its type. It reports false if a later one has overtaken it.
func (n *newest) advance(m *Message) bool {
	if m.incarnation == n.incarnation && m.counter < n.counter {
		return false
	}
	*n = newest{m.incarnation, m.counter}
	return true
}

// sendStale sends a node the newest counters that peers have seen from it. They reject packets of
// an earlier incarnation and those with much older counters. The node's clock or folder may have
// been set back, or an attacker replayed a packet.
func (r *Replica) sendStale(node policy.NodeID, p *peer, now time.Time) {
	if now.Sub(p.staleSent) < refreshEvery {
		return
	}
	p.staleSent = now
	r.send(node, r.signedPacket(typeStale, node, putU64(putU64(nil, p.window.incarnation), p.window.top)))
}

// receiveStale raises the incarnation if a peer has seen higher counters than this node has sent.
// An exposed peer is ignored: after each raise, this node's votes count only after a new exchange.
func (r *Replica) receiveStale(m *Message, now time.Time) {
	known := m.newest
	sent := known.incarnation < r.incarnation || known.incarnation == r.incarnation && known.counter <= r.counter
	if sent || r.exposed(m.From) || known.incarnation > policy.MaxRank(now) { // like a rank, it must leave room for a higher number
		return
	}
	r.incarnation = known.incarnation + 1
	r.updateDirect()
	r.note(Note{
		Kind: NoteIncarnation, Node: r.cfg.Self, From: m.From,
		Title: "a later start of this node is known to " + string(m.From), Detail: "its clock or its data folder was set back",
	})
	r.refreshVote(now)
}
