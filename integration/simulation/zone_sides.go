package simulation

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/zones/serial"
)

const (
	atRest = 10 * time.Second // after the last action
	// sameAnswer is the time that a secondary gets for a change without an action, such as the end of a hold.
	sameAnswer = 5 * time.Second
)

// orderKinds has the kinds of the simulated orders that change answers without quorum.
var orderKinds = []policy.Kind{policy.KindOverride, policy.KindDrain, policy.KindActiveMetro, policy.KindSiteLost}

func hasQuorum(n *node) bool {
	quorum, _ := n.State.Reach()
	return quorum
}

// isCutOff reports whether a node reaches no majority of the sites, even if it still has quorum.
func (z *zone) isCutOff(n *node) bool {
	sites := map[policy.SiteID]bool{}
	for _, other := range z.w.nodes {
		sites[other.site] = sites[other.site] || other.life != nil && z.w.net.passes(n.place, other.place)
	}
	reached := 0
	for _, is := range sites {
		if is {
			reached++
		}
	}
	return reached <= len(sites)/2
}

// ordered notes the entries of an order that a node has just applied.
func (z *zone) ordered(n *node, entries []policy.Entry, changedAnswers bool) {
	for _, e := range entries {
		if !hasQuorum(n) || z.w.check.s.Sides && z.isCutOff(n) {
			z.alone[e.Stamp] = changedAnswers
		}
	}
}

// followOrders notes the orders that a node got shortly before it lost quorum. The majority may
// lack them, so they may reach the secondaries, but need not. Older orders excuse nothing.
func (z *zone) followOrders(n *node, c serial.Cluster) {
	const step = time.Second // the node notices the end of that time at its next step
	p := n.primary
	starting, lost := p.arrivals == nil, p.hadQuorum && !c.Quorum
	if starting {
		p.arrivals = map[policy.Stamp]time.Duration{}
	}
	for s := range n.Replica.Entries(orderKinds...) {
		stamp := s.Entry.Stamp
		if _, seen := p.arrivals[stamp]; !seen {
			p.arrivals[stamp] = z.w.now
			if starting { // it is from the disk
				p.arrivals[stamp] = -time.Hour
			}
		}
		if _, known := z.alone[stamp]; !known && lost && z.w.now-p.arrivals[stamp] <= 2*c.VoteTTL+step {
			z.alone[stamp] = false
		}
	}
	p.hadQuorum = c.Quorum
}

// restarted notes the orders that a node got shortly before it stopped, like followOrders. It has read only its disk so far.
func (z *zone) restarted(n *node, lastServed time.Time) {
	for s := range n.Replica.Entries(orderKinds...) {
		stamp := s.Entry.Stamp
		recent := !lastServed.IsZero() && lastServed.Sub(stamp.Time()) <= 2*voteTTL
		if _, known := z.alone[stamp]; !known && recent {
			z.alone[stamp] = false
		}
	}
}

// hasOrder reports whether a node has an order that was given without quorum, and whether such an order has
// changed the answers.
func (z *zone) hasOrder(n *node) (has, effective bool) {
	for s := range n.Replica.Entries() {
		changed, alone := z.alone[s.Entry.Stamp]
		has, effective = has || alone, effective || changed
	}
	return has, effective
}

// proposed checks S4 for a node that writes a version.
func (z *zone) proposed(n *node) {
	has, _ := z.hasOrder(n)
	// At the end of a partition, a later order can replace it before the node has quorum.
	n.primary.hadOrder = !hasQuorum(n) && (has || n.primary.hadOrder)
	if !n.primary.hadOrder && !hasQuorum(n) {
		z.w.fail("S4", "%s writes a version without quorum and without an order", n.id)
	}
}

// judgeSides checks S5 in schedules whose nodes are only ever separated into whole sides.
func (z *zone) judgeSides() {
	if !z.w.check.s.Sides || z.w.now-z.lastAction < atRest {
		return
	}
	for _, s := range z.secondaries {
		var entitled []*node
		undecided := false
		for _, n := range z.w.nodes {
			if !z.connected(n, s) || !slices.Contains(n.State.ReadyNodes(), n.id) {
				continue
			}
			has, effective := z.hasOrder(n)
			if hasQuorum(n) || effective {
				entitled = append(entitled, n)
			}
			// An order without an effect at first may get one, and a node without quorum never learns of its end.
			undecided = undecided || n.content() != n.primary.content || z.w.now-n.primary.changed < sameAnswer || has && !effective && !hasQuorum(n)
		}
		if undecided || len(entitled) == 0 {
			continue
		}
		z.w.check.count.Followed++
		if !slices.ContainsFunc(entitled, hasQuorum) {
			z.w.check.count.FollowedOrder++
		}
		if !slices.ContainsFunc(entitled, func(n *node) bool { return n.content().answers == s.content.answers }) {
			z.w.fail("S5", "secondary %d has serial %d as %v, but %s has serial %d as %v",
				s.number, s.serial, s.content, entitled[0].id, entitled[0].primary.serial, entitled[0].content())
		}
	}
}

// GenerateSides draws a schedule with two secondaries in which the sites are separated into two sides. Balancers
// fail, operators reload the zone and give orders on any side, nodes restart, and a side may die or lose a secondary.
func GenerateSides(seed uint64) *Schedule {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 14)), s: &Schedule{Seed: seed, Secondaries: 2, Sides: true}}
	g.topology()
	g.Shuffle(len(g.sites), func(i, j int) { g.sites[i], g.sites[j] = g.sites[j], g.sites[i] })
	border := 1 + g.IntN(len(g.sites)-1)
	sides := [][]string{g.sites[:border], g.sites[border:]}
	onSide := func(do func(node string)) {
		side := sides[g.IntN(2)]
		for _, node := range g.nodes {
			if slices.Contains(side, node[:1]) {
				do(node)
			}
		}
	}
	at := 8*time.Second + g.span(4*time.Second)
	for _, a := range sides[0] {
		for _, b := range sides[1] {
			g.add(at, "cut", a, b)
		}
	}
	for edition := range 2 + g.IntN(6) {
		switch at += g.gap(); g.IntN(9) {
		case 0, 1:
			g.balancer(at)
		case 2:
			for _, node := range g.nodes {
				g.add(at, "deploy", node, strconv.Itoa(edition+1))
			}
		case 3:
			onSide(func(node string) { g.add(at, "kill", node) })
		case 4:
			number := strconv.Itoa(g.IntN(2))
			onSide(func(node string) { g.add(at, "unplug", node, number) })
		case 5:
			node := g.node()
			g.add(at, "kill", node)
			g.add(at+g.span(5*time.Second), "start", node)
		default:
			g.order(at)
		}
	}
	g.s.End = g.last + atRest + sameAnswer
	return g.s
}
