package decide

import (
	"slices"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// expiryClock determines which orders have expired while this node's clock is not trusted (ADR 21).
type expiryClock struct {
	doubt policy.ClockDoubt
	// frozen has the orders with an expiry that were stored when the doubt began: true if they had
	// expired. It is immutable.
	frozen map[policy.Stamp]bool
	agreed time.Time // latest time of the other nodes since then; zero if there is none
}

// expired reports whether the expiry of an order has passed. Without a trusted clock, only the time
// of the other nodes lets an order expire.
func (s *State) expired(e policy.Entry, now time.Time) bool {
	c := &s.expiry
	before, stored := c.frozen[e.Stamp]
	// A node that starts gets old orders before the first votes. They must not come into force again.
	if c.doubt == "" || c.doubt == policy.ClockUnconfirmed && !stored {
		return e.Expired(now)
	}
	return before || e.Expired(c.agreed)
}

// setClock applies a new verdict on the clock.
func (st *step) setClock(v policy.ClockVerdict) {
	c := &st.expiry
	changed := c.doubt != v.Doubt
	switch {
	case v.Doubt == "":
		*c = expiryClock{}
	case c.doubt == "":
		c.frozen = map[policy.Stamp]bool{}
		reached := v.Trusted
		if reached.IsZero() {
			reached = st.newestEntryTime()
		}
		for _, e := range st.entries {
			if !e.Expires.IsZero() {
				c.frozen[e.Stamp] = e.Expired(reached)
			}
		}
	}
	c.doubt, c.agreed = v.Doubt, later(c.agreed, v.Agreed)
	drainEnds := slices.ContainsFunc(st.orders.drains, func(d *order) bool { return st.expired(d.Entry, st.now) })
	blockEnds := slices.ContainsFunc(st.orders.blocks, func(e policy.Entry) bool { return st.expired(e, st.now) })
	textEnds := slices.ContainsFunc(st.orders.texts, func(t text) bool { return st.expired(t.entry, st.now) })
	if changed || drainEnds || blockEnds || textEnds {
		st.ordersChanged = true
		st.touchAll()
	}
}

// newestEntryTime returns the latest time that both a stored entry and this node's clock have
// reached, so that one clock that is ahead ends no order.
func (st *step) newestEntryTime() (newest time.Time) {
	for _, e := range st.entries {
		if at := e.Stamp.Time(); !at.After(st.now) {
			newest = later(newest, at)
		}
	}
	return newest
}
