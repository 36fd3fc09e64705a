package lag

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/database"
)

const (
	// maxRecords is the length at which a history is thinned.
	maxRecords = 4096
	// resolution limits the error of a lag to a fraction of its value.
	resolution = 256
)

// history has the positions of a primary with the last time at which it had them, oldest first.
type history []record

type record struct {
	at       time.Time
	position database.Position
}

// add records a position. An idle primary only updates the time of the last record.
func (h *history) add(at time.Time, p database.Position) {
	if n := len(*h); n > 0 {
		if last := &(*h)[n-1]; last.position.Covers(p) && p.Covers(last.position) {
			last.at = at
			return
		}
	}
	if len(*h) >= maxRecords {
		h.thin()
	}
	*h = append(*h, record{at, p})
}

// limit dates all later records back to a time, or deletes all records if that is zero.
func (h *history) limit(at time.Time) {
	if at.IsZero() {
		*h = nil
	}
	for i, r := range *h {
		(*h)[i].at = earlier(r.at, at)
	}
}

func earlier(a, b time.Time) time.Time { return slices.MinFunc([]time.Time{a, b}, time.Time.Compare) }

// thin deletes records, so that the gaps stay below a fraction of the age. A few thousand records then cover a year.
func (h *history) thin() {
	old, thinned := *h, (*h)[:1]
	newest := old[len(old)-1].at
	for i, r := range old[1:] {
		last := i+2 == len(old)
		if last || old[i+2].at.Sub(thinned[len(thinned)-1].at) > newest.Sub(r.at)/resolution {
			thinned = append(thinned, r)
		}
	}
	clear(old[len(thinned):])
	*h = thinned
}

// reached returns the last time at which the primary had no more than a server at position p. It is zero if the server
// lacks even the oldest record.
func (h history) reached(p database.Position) time.Time {
	for i := len(h) - 1; i >= 0 && p != nil; i-- {
		if database.Continues(p, h[i].position) {
			return h[i].at
		}
	}
	return time.Time{}
}

// advance returns the time that a replica has reached at position p. It had reached the time before at position
// last. That still holds if the records prove less, for example just after a promotion.
func (h history) advance(before time.Time, last, p database.Position) time.Time {
	at := h.reached(p)
	keptPosition := last != nil && p != nil && p.Covers(last)
	if keptPosition && before.After(at) {
		return before
	}
	return at
}
