package serial

import (
	"net/netip"
	"slices"
	"time"

	"github.com/scloudstack/pharos/zones"
)

// Secondary is one server of a provider.
type Secondary struct {
	Name   string         `json:"name"` // its key in dns.secondaries
	Server netip.AddrPort `json:"server"`
}

// Intervals of the queries for the serial of a secondary.
const (
	askInterval = time.Minute // while it is in sync
	askSoon     = time.Second // after a new version; it doubles until the secondary is in sync
	// contestInterval limits both, and the backoff of versions, while the nodes on the other side of a
	// partition can give the secondary other addresses.
	contestInterval = 3 * time.Second
)

// secondary has the result of the queries to a secondary for one zone.
type secondary struct {
	Secondary
	serial  uint32
	known   bool      // the last query returned serial
	err     error     // of the last query
	checked time.Time // end of the last query; zero before the first
	// behind is the time since which it lacks the version awaited; zero if it is in sync.
	behind  time.Time
	awaited uint32
	next    time.Time     // of the next query; zero while a query is under way
	pause   time.Duration // before that query
}

// SetSecondaries changes the secondaries of the zone. Those that stay keep their state.
func (z *Zone) SetSecondaries(list []Secondary, now time.Time) {
	next := make([]*secondary, len(list))
	for i, s := range list {
		next[i] = z.secondary(s)
		if next[i] == nil {
			next[i] = &secondary{Secondary: s, next: now}
		}
	}
	z.secondaries = next
}

// secondary returns nil if the zone does not have that secondary.
func (z *Zone) secondary(id Secondary) *secondary {
	if i := slices.IndexFunc(z.secondaries, func(s *secondary) bool { return s.Secondary == id }); i >= 0 {
		return z.secondaries[i]
	}
	return nil
}

// Answered records the result of a query for the serial of a secondary.
func (z *Zone) Answered(id Secondary, serial uint32, err error, now time.Time) {
	s := z.secondary(id)
	if s == nil {
		return
	}
	s.serial, s.known, s.err, s.checked = serial, err == nil, err, now
	if s.known && !zones.HigherSerial(s.awaited, serial) && !zones.HigherSerial(serial, z.newest.Serial()) {
		s.behind = time.Time{} // it makes progress, even if the zone has changed again
	}
	s.pause = min(max(2*s.pause, askSoon), askInterval)
	if s.has(z.newest) {
		s.behind, s.pause = time.Time{}, askInterval
	}
	s.next = now.Add(s.pause)
}

func (s *secondary) has(v Version) bool { return s.known && v.Number != 0 && s.serial == v.Serial() }

// isAhead reports whether the secondary has a higher serial than a version.
func (s *secondary) isAhead(v Version) bool {
	return s.known && zones.HigherSerial(s.serial, v.Serial())
}

// step reports whether a query is due. changed is set if newest is new. interval limits the time until
// the next query.
func (s *secondary) step(newest Version, changed bool, interval time.Duration, now time.Time) (ask bool) {
	switch {
	case s.has(newest):
		s.behind = time.Time{}
	case s.behind.IsZero():
		s.behind, s.awaited = now, newest.Serial()
	}
	if changed {
		s.pause, interval = 0, askSoon
	}
	if s.next.IsZero() {
		return false
	}
	s.next = earlier(s.next, now.Add(interval))
	if ask = !now.Before(s.next); ask {
		s.next = time.Time{}
	}
	return ask
}
