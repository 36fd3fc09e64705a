package serial

import (
	"time"
)

// Content identifies the zone as this node answers it now.
type Content struct {
	Digest     [32]byte // zero if the node has no content to transfer
	FileSerial uint32
}

// Zone is the state of the rules for one zone on one node.
type Zone struct {
	name        string
	secondaries []*secondary
	newest      Version       // at the last step
	proposed    Version       // the last version that this node tried to store
	storing     bool          // the disk has not answered for proposed yet
	lastRepeat  time.Time     // of a version with the same content as the one before
	backoff     time.Duration // from lastRepeat to the next repeat
}

// NewZone returns the state of a zone after a start. The name is canonical.
func NewZone(name string) *Zone { return &Zone{name: name} }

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
	z.newest = newest
	for _, s := range z.secondaries {
		if s.step(newest, changed, now) {
			fx.Ask = append(fx.Ask, s.Secondary)
		}
		fx.Wake = earlier(fx.Wake, s.next)
	}
	if !z.needsVersion(c, own) {
		return fx
	}
	if own.Digest == z.proposed.Digest {
		if due := z.lastRepeat.Add(z.backoff); now.Before(due) && !now.Before(z.lastRepeat) {
			fx.Wake = earlier(fx.Wake, due)
			return fx
		}
		z.recordRepeat(now)
	}
	if n := z.nextNumber(c, own); n > newest.Number { // only a forged entry makes it overflow
		fx.Write = Version{Number: n, Digest: own.Digest}
		z.proposed, z.storing = fx.Write, true
	}
	return fx
}

// Stored records that the disk has stored or rejected the version of Effects.Write.
func (z *Zone) Stored() { z.storing = false }

// needsVersion reports whether this node must write a version.
func (z *Zone) needsVersion(c Cluster, own Content) bool {
	if z.storing || c.Writer(z.name) != c.Self {
		return false
	}
	overtaken := false
	for _, s := range z.secondaries {
		if s.checked.IsZero() {
			return false
		}
		overtaken = overtaken || s.known && higher(s.serial, z.newest.Serial())
	}
	// Without quorum, a higher serial is probably that of the other nodes, whose answers are not frozen.
	return z.newest.Digest != own.Digest || overtaken && c.Quorum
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
	if now.Sub(z.lastRepeat) > 2*z.backoff {
		z.backoff = 0
	}
	z.lastRepeat, z.backoff = now, min(max(2*z.backoff, minBackoff), maxBackoff)
}

// earlier returns the earlier of two times that are not zero.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
