package simulation

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/engine"
	"github.com/scloudstack/pharos/policy/decide"
)

// apply carries out a Ready in virtual time.
func (n *node) apply(r engine.Ready) {
	n.tickAt(r.Wake)
	if r.Err != nil {
		n.w.fail("form", "%s: %v", n.id, r.Err)
	}
	n.send(r.Send)
	n.writer.keep(write{keep: r.Keep, forget: r.Forget, health: r.Health})
	if len(r.Acks) > 0 {
		n.writer.store(r.Sync, func() { n.apply(n.Synced(r.Acks, n.time())) })
	}
	if r.Revision != nil {
		n.revision = r.Revision
	}
	for _, note := range r.Notes {
		n.w.check.noted(n, note)
	}
	for _, fx := range r.Steps {
		if fx.Probe != nil {
			n.probe(fx.Probe)
		}
		for _, c := range fx.Changes {
			n.w.tell(n, c)
		}
		n.w.check.stepped(n, fx)
	}
	if n.serving && n.State.WaitingForPeers() == "" {
		n.writer.serving = true // a held node's disk is not stamped
	}
	if r.Started {
		n.serving = true
		n.writer.serving = n.State.WaitingForPeers() == ""
		n.writer.tick()
		n.w.check.answered(n)
	}
	n.receiveReports(r.Reports)
	if r.Started || r.Revision != nil || len(r.Merged)+len(r.Reports) > 0 {
		n.wakePublisher()
	}
}

// tickAt sets the timer for Engine.Tick.
func (n *node) tickAt(at time.Time) {
	if at.Equal(n.tick) {
		return
	}
	n.tick = at
	n.after(at.Sub(n.time()), func() {
		if at.Equal(n.tick) { // it was not set again
			n.tick = time.Time{}
			n.apply(n.Tick(n.time()))
		}
	})
}

func (n *node) step(e decide.Event) { n.apply(n.Step(e, n.time())) }

// send puts packets on the network.
func (n *node) send(list []cluster.Packet) {
	for _, p := range list {
		for _, to := range n.w.nodes {
			if to == n || p.To != "" && p.To != to.id {
				continue
			}
			carry := n.w.net.datagram
			if p.Reliable {
				carry = n.w.net.stream
			}
			d, ok := carry(n.place, to.place)
			if !ok {
				continue
			}
			n.w.after(d, func() { to.receive(p.Data) })
			if n.w.rand.IntN(200) == 0 { // now and then one comes twice, the second time late
				n.w.after(d+time.Duration(n.w.rand.Int64N(int64(2*time.Second))), func() { to.receive(p.Data) })
			}
		}
	}
}

// receive takes a packet, if the node runs.
func (n *node) receive(data []byte) {
	switch {
	case n.life == nil:
		return
	case n.stopped(): // it waits in the socket's buffer
		n.after(0, func() { n.receive(data) })
		return
	}
	m, err := n.decoder.Decode(data)
	if err != nil {
		n.w.fail("form", "%s can't read a packet: %v", n.id, err)
		return
	}
	n.apply(n.Receive([]cluster.Message{m}, n.time()))
}

// membership simulates the state of another node in memberlist.
type membership struct {
	up      bool
	missing time.Duration // since when it can't be reached; zero: it can
}

const (
	memberEvery = 250 * time.Millisecond // how often a node's view of another is brought up to date
	memberDown  = 4 * time.Second        // after which one that can't be reached is down
)

// watchMembers has the membership follow the network. One that some third node reaches is not down.
func (w *World) watchMembers() {
	for _, n := range w.nodes {
		for _, p := range w.nodes {
			if n != p && n.life != nil && !n.stopped() {
				n.watchMember(p)
			}
		}
	}
	w.after(memberEvery, w.watchMembers)
}

func (n *node) watchMember(p *node) {
	m := n.members[p.id]
	if m == nil {
		m = &membership{}
		n.members[p.id] = m
	}
	if p.life == nil || !n.w.reaches(n, p) {
		if m.missing == 0 {
			m.missing = n.w.now
		}
		if m.up && n.w.now-m.missing >= memberDown {
			m.up = false
			n.apply(n.SetReachable(p.id, false, n.time()))
		}
		return
	}
	m.missing = 0
	if !m.up && n.w.rand.IntN(3) > 0 {
		m.up = true
		n.apply(n.SetReachable(p.id, true, n.time()))
	}
}

// reaches says whether two nodes reach each other, by themselves or through a third.
func (w *World) reaches(a, b *node) bool {
	if w.linked(a, b) {
		return true
	}
	return slices.ContainsFunc(w.nodes, func(c *node) bool {
		return c != a && c != b && c.life != nil && !c.stopped() && w.linked(a, c) && w.linked(c, b)
	})
}

func (w *World) linked(a, b *node) bool {
	return !a.stopped() && !b.stopped() && w.net.gossips(a.place, b.place) && w.net.gossips(b.place, a.place)
}
