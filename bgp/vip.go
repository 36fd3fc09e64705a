package bgp

import (
	"net/netip"
	"time"
)

// settle is the time that core routers get to act on a change before the next step of a withdrawal.
const settle = time.Second

// vip is a VIP on this host.
type vip struct {
	wanted  State
	listed  bool      // false: the VIP is no longer in the list, and goes once it is withdrawn
	state   State     // of the route that the peers have
	since   time.Time // of the last change of state
	missing error     // reason why the address is not on the host; nil if it is

	working, sentWorking int // Route.Working: as wanted, and as the peers have it
}

// route returns the route that the VIP must have in a state. Only a low preference that is no step
// of a withdrawal has a rank.
func (v *vip) route(address netip.Addr, state State) Route {
	r := Route{VIP: address, State: state}
	if state == LowPreference && v.wanted == LowPreference {
		r.Working = v.working
	}
	return r
}

// next returns the state that the route must have now, and the time at which to ask again; zero if
// only another event changes it.
func (v *vip) next(now time.Time) (State, time.Time) {
	switch {
	case v.missing != nil:
		return Withdrawn, time.Time{}
	case v.wanted != Withdrawn:
		return v.wanted, time.Time{}
	case v.state == Announced:
		return LowPreference, now.Add(settle)
	case v.state == LowPreference && now.Before(v.since.Add(settle)):
		return LowPreference, v.since.Add(settle)
	}
	return Withdrawn, time.Time{}
}

// gone reports whether the address may leave the host, or returns the time at which it may.
func (v *vip) gone(now time.Time) (bool, time.Time) {
	if v.listed || v.state != Withdrawn {
		return false, time.Time{}
	}
	end := v.since.Add(settle)
	return !now.Before(end), end
}

func (v *vip) change(state State, now time.Time) {
	if v.state != state {
		v.state, v.since = state, now
	}
}
