package serial

import (
	"cmp"
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// Content identifies the zone as this node answers it now.
type Content struct {
	Digest     [32]byte // zero if the node has no content to transfer
	FileSerial uint32
	Answers    uint64 // checksum of the addresses of its steered names; 0 if it has none
}

// Zone is the state of the rules for one zone on one node.
type Zone struct {
	name        string
	secondaries []*secondary
	newest      Version // at the last step
	moved       uint32  // the first serial with the addresses of newest; 0 if they have not changed since the start
	proposed    Version // the last version that this node tried to store
	proposedAt  time.Time
	storing     bool          // the disk has not answered for proposed yet
	lastRepeat  time.Time     // of a version with the same content as the one before
	backoff     time.Duration // from lastRepeat to the next repeat
	repeats     int           // in the present series
	overtaken   time.Time     // since when a secondary is ahead of newest; zero if none is

	orders, answers uint64    // their checksums at the last step with a content
	ordered         time.Time // when an order changed the answers that may need bids; zero if there is none
	frozen          bool      // the node may write no version, for lack of quorum
	withheld        time.Time // since when it has another content than newest for that reason; zero if it has not
}

// NewZone returns the state of a zone before its first step. The name is canonical. orders is
// Cluster.Orders from before the zone was served: those orders allow no version without quorum.
func NewZone(name string, orders uint64) *Zone { return &Zone{name: name, orders: orders} }

// Effects lists the caller's duties after a step.
type Effects struct {
	Serial uint32 // for the SOA record in answers
	// Transfer is set if the node has the content of that serial. Otherwise it must refuse transfers.
	Transfer bool
	// Write is a new version; zero if there is none. The caller writes its entry to disk, only then
	// passes it to the replica, and calls Stored in any case.
	Write Version
	Ask   []Secondary // ask each for its serial, and call Answered in any case
	Wake  time.Time   // time of the next step, unless an input changes earlier; zero if there is none
}

// Step applies the rules. newest is the version in the replicated entry.
func (z *Zone) Step(c Cluster, newest Version, own Content, now time.Time) Effects {
	fx := Effects{Serial: newest.Serial(), Transfer: own.Digest != [32]byte{} && own.Digest == newest.Digest}
	switch {
	case newest.Number == 0:
		fx.Serial = own.FileSerial
	case !fx.Transfer:
		fx.Serial-- // secondaries ask another node
	}
	changed := newest.Number != z.newest.Number
	if z.newest.Number != 0 && newest.Answers != z.newest.Answers {
		z.moved = newest.Serial()
	}
	z.newest = newest
	z.followOrders(c, own, now)
	z.frozen = !c.Quorum && z.bids(c) == 0
	z.withheld = lasting(z.withheld, z.frozen && !fx.Transfer && own.Digest != [32]byte{}, now)
	interval := askInterval
	if c.Split && own.Answers != 0 {
		interval = contestInterval
	}
	ahead := false
	for _, s := range z.secondaries {
		if s.step(newest, changed, interval, now) {
			fx.Ask = append(fx.Ask, s.Secondary)
		}
		fx.Wake, ahead = earlier(fx.Wake, s.next), ahead || s.isAhead(newest)
	}
	if changed {
		z.overtaken = time.Time{}
	}
	z.overtaken = lasting(z.overtaken, ahead, now)
	if z.needsVersion(c, own, now) {
		z.propose(&fx, c, own, now)
	}
	return fx
}

// Stored records that the disk has stored or rejected the version of Effects.Write.
func (z *Zone) Stored() { z.storing = false }

// followOrders notices an order that changes the answers. A node that waits for peers has no
// content, and compares its first one with the newest version.
func (z *Zone) followOrders(c Cluster, own Content, now time.Time) {
	if own.Digest == [32]byte{} {
		return
	}
	newOrder := c.OwnOrder && c.Orders != z.orders
	// After a start, a difference from a version that already has the order has another cause.
	inVersion := z.answers == 0 && z.newest.Order != (policy.Stamp{}) && z.newest.Order == c.NewestOrder
	changed := newOrder && !inVersion && own.Answers != cmp.Or(z.answers, z.newest.Answers)
	z.orders, z.answers = c.Orders, own.Answers
	if changed {
		z.ordered = now
	}
	if z.orderIsSafe(c, now) {
		z.ordered = time.Time{}
	}
}

// orderIsSafe reports whether the last order needs no further version with bids. Quorum alone is no
// proof: at the start of a partition, the last votes of the other side still count.
func (z *Zone) orderIsSafe(c Cluster, now time.Time) bool {
	inVersion := z.answers == z.newest.Answers
	if !c.Quorum {
		return inVersion && z.newest.Bids > 0
	}
	// Nodes with another configuration never vote with the same answers.
	keptQuorum := now.Sub(z.ordered) > 2*c.VoteTTL
	return inVersion && c.Shared || keptQuorum
}

// maxBids is the number of times that an order without quorum outbids the versions of other nodes. They
// suffice for about three minutes in which both sides are alive.
const maxBids = 60

// bids returns how often this node may still outbid a secondary without quorum.
func (z *Zone) bids(c Cluster) uint8 {
	switch {
	case !z.ordered.IsZero():
		return maxBids
	case c.NewestOrder.Compare(z.newest.Order) < 0:
		return 0 // the version has arrived before its order, whose answers this node would replace
	}
	return z.newest.Bids
}

// needsVersion reports whether this node must write a version.
func (z *Zone) needsVersion(c Cluster, own Content, now time.Time) bool {
	unasked := slices.ContainsFunc(z.secondaries, func(s *secondary) bool { return s.checked.IsZero() })
	current, overtaken := z.newest.Digest == own.Digest, !z.overtaken.IsZero()
	// The version of the order may be from before the loss of quorum.
	lacksBids := !c.Quorum && !z.ordered.IsZero()
	switch {
	case z.storing, z.frozen, unasked:
		return false
	case c.Writer(z.name) != c.Self:
		// The writer may not reach the secondary.
		contestDue := c.Split && current && overtaken && now.Sub(z.overtaken) >= contestInterval
		// A writer that has just started may not count the order.
		orderDue := lacksBids && now.Sub(z.ordered) >= contestInterval
		return c.isCandidate(c.Self, z.name) && (contestDue || orderDue)
	}
	// With quorum the bids end, so that they do not count in a later partition.
	endsBids := c.Quorum && z.newest.Bids > 0
	outdated := !current || overtaken
	return outdated || endsBids || lacksBids
}

// minInterval is the time between two versions with the same addresses. Without it, a flood of updates
// would push the serials of secondaries out of the history, and each order would need a full transfer.
const minInterval = 250 * time.Millisecond

// propose sets fx.Write, or the time for that if the last version had the same content or addresses.
func (z *Zone) propose(fx *Effects, c Cluster, own Content, now time.Time) {
	canWait := c.Quorum && own.Answers == z.newest.Answers
	if due := z.proposedAt.Add(minInterval); canWait && now.Before(due) && !now.Before(z.proposedAt) {
		fx.Wake = earlier(fx.Wake, due)
		return
	}
	if own.Digest == z.proposed.Digest {
		pause := z.backoff
		if own.Answers != 0 && z.repeats <= maxBids { // the other side of a partition may have bids left
			pause = min(pause, contestInterval)
		}
		if due := z.lastRepeat.Add(pause); now.Before(due) && !now.Before(z.lastRepeat) {
			fx.Wake = earlier(fx.Wake, due)
			return
		}
		z.recordRepeat(now)
	} else {
		z.repeats = 0
	}
	v := Version{Number: z.nextNumber(c, own), Digest: own.Digest, Answers: own.Answers, Order: c.NewestOrder}
	if !c.Quorum {
		v.Bids = z.bids(c)
		if !z.overtaken.IsZero() {
			v.Bids--
		}
	}
	if v.Number > z.newest.Number { // only a forged entry makes it overflow
		fx.Write, z.storing = v, true
		z.proposed, z.proposedAt = v, now
	}
}

// nextNumber returns a number of this node above all that it has seen.
func (z *Zone) nextNumber(c Cluster, own Content) uint64 {
	n := max(z.newest.Number+c.lostAfter(z.newest), z.proposed.Number) // a rejected write may be on disk anyway
	n = reach(n, own.FileSerial)
	for _, s := range z.secondaries {
		if s.known {
			n = reach(n, s.serial)
		}
	}
	return c.numberAfter(n)
}

// Limits of the time between two versions of the same content.
const (
	minBackoff = time.Second
	maxBackoff = time.Minute
)

// recordRepeat doubles the backoff for another version of the same content. Such versions would never
// end with a second writer, a failing disk, or a secondary that raises the serial itself.
func (z *Zone) recordRepeat(now time.Time) {
	if now.Sub(z.lastRepeat) > 2*max(z.backoff, 2*contestInterval) {
		z.backoff, z.repeats = 0, 0
	}
	z.repeats++
	z.lastRepeat, z.backoff = now, min(max(2*z.backoff, minBackoff), maxBackoff)
}

// lasting returns the time since which a condition holds, given the last such time; zero if it does not hold.
func lasting(since time.Time, holds bool, now time.Time) time.Time {
	if !holds {
		return time.Time{}
	}
	return earlier(since, now)
}

// earlier returns the earlier of two times that are not zero.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
