package cluster

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Ack confirms that a node has stored orders on its disk and has applied them.
type Ack struct {
	Node     policy.NodeID
	Stamps   []policy.Stamp
	Revision uint64  // number of the revision that the node serves, by its own count
	Digest   [8]byte // of that revision; equal on nodes with the same decisions
}

// AckDue lists orders to acknowledge to a node once they are on disk and applied.
type AckDue struct {
	Node   policy.NodeID
	Stamps []policy.Stamp
}

// pendingOrder is an order of this node with the acknowledgments that it has received.
type pendingOrder struct {
	sealed *Sealed
	acks   map[policy.NodeID]Ack
	begun  time.Time
	next   time.Time // time of the next retransmission to peers that have not acknowledged it
	every  time.Duration
}

const (
	ackTimeout    = 300 * time.Millisecond
	ackRetransmit = 10 * time.Second // duration of retransmissions
	ackWait       = time.Minute      // limit of the wait for acknowledgments
	ackRetention  = time.Hour        // retention of the newest maxWaiting orders
	maxWaiting    = 256
)

func (r *Replica) awaitAcks(list []*Sealed, now time.Time) {
	r.scheduleHousekeeping(now)
	for _, s := range list {
		r.pending = append(r.pending, &pendingOrder{
			sealed: s, acks: map[policy.NodeID]Ack{}, begun: now,
			next: now.Add(ackTimeout), every: ackTimeout,
		})
	}
	over := 0
	for len(r.pending)-over > maxWaiting && now.Sub(r.pending[over].begun) > ackWait {
		over++
	}
	r.pending = slices.Delete(r.pending, 0, over)
}

// retransmitOrders retransmits orders to live peers that have not acknowledged them.
func (r *Replica) retransmitOrders(now time.Time) {
	r.pending = slices.DeleteFunc(r.pending, func(w *pendingOrder) bool { return now.Sub(w.begun) > ackRetention })
	var due []*pendingOrder
	for _, w := range r.pending {
		if now.Sub(w.begun) > ackRetransmit || len(w.acks) == len(r.order) {
			continue
		}
		r.scheduleHousekeeping(now)
		if now.Before(w.next) {
			continue
		}
		w.every *= 2
		w.next = now.Add(w.every)
		due = append(due, w)
	}
	if len(due) == 0 {
		return
	}
	for _, node := range r.livePeers(now) {
		var list []*Sealed
		for _, w := range due {
			if _, ok := w.acks[node]; !ok {
				list = append(list, w.sealed)
			}
		}
		r.sendOrders(node, list)
	}
}

// sendOrders sends orders to a peer, in as few packets as possible, and requests acknowledgments.
func (r *Replica) sendOrders(node policy.NodeID, list []*Sealed) {
	for len(list) > 0 {
		n, size := 0, 0
		for n < len(list) && size < maxTurnBytes {
			size += len(list[n].leaf) + len(list[n].path) + 160
			n++
		}
		r.send(node, r.ring.singlesPacket(r.cfg.Self, list[:n], true))
		list = list[n:]
	}
}

// Ack sends an acknowledgment that is due, with the revision that this node serves now.
func (r *Replica) Ack(due AckDue, revision uint64, digest [8]byte, now time.Time) Out {
	for stamps := range slices.Chunk(due.Stamps, maxStamps) {
		b := append(putU64(nil, revision), digest[:]...)
		b = putUvarint(b, uint64(len(stamps)))
		for _, s := range stamps {
			b = putStamp(b, s)
		}
		r.send(due.Node, r.signedPacket(typeAck, due.Node, b))
	}
	return r.done()
}

func readAck(r *reader) (a Ack) {
	a.Revision = r.u64("revision")
	copy(a.Digest[:], r.take(len(a.Digest), "digest"))
	for n := r.count(maxStamps, 13, "stamps"); n > 0; n-- {
		a.Stamps = append(a.Stamps, r.stamp("stamp"))
	}
	return a
}

func (r *Replica) receiveAck(a Ack) {
	named := setOf(a.Stamps)
	known := false
	for _, w := range r.pending {
		if named[w.sealed.Entry.Stamp] {
			w.acks[a.Node] = a
			known = true
		}
	}
	if known {
		r.out.Acks = append(r.out.Acks, a)
	}
}

// Acked returns the acknowledgments of nodes that have stored all given orders of this node, sorted
// by node. It covers all orders of the last minute, and the newest of the last hour.
func (r *Replica) Acked(stamps ...policy.Stamp) []Ack {
	asked := setOf(stamps)
	count, last := map[policy.NodeID]int{}, map[policy.NodeID]Ack{}
	for _, w := range r.pending {
		if !asked[w.sealed.Entry.Stamp] {
			continue
		}
		for id, a := range w.acks {
			count[id]++
			last[id] = a
		}
	}
	var out []Ack
	for _, id := range r.order {
		if count[id] > 0 && count[id] == len(stamps) {
			out = append(out, last[id])
		}
	}
	return out
}

func setOf(stamps []policy.Stamp) map[policy.Stamp]bool {
	set := make(map[policy.Stamp]bool, len(stamps))
	for _, s := range stamps {
		set[s] = true
	}
	return set
}
