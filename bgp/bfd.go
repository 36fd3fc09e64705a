package bgp

import (
	"math/rand/v2"
	"time"

	"github.com/osrg/gobgp/v4/pkg/packet/bfd"
)

const (
	bfdMultiplier = 3           // missing packets that end a session
	bfdSlow       = time.Second // shortest interval of a session that is not up (RFC 5880, section 6.8.3)
)

// bfdSession is a BFD session in asynchronous mode (RFC 5880), without sockets and clock.
type bfdSession struct {
	mine     uint32        // discriminator
	interval time.Duration // for both directions
	// polled is the previous interval until the router has confirmed the present one; otherwise 0.
	polled time.Duration

	state      bfd.StateType
	diagnostic bfd.DiagnosticType
	failed     time.Time // when the session failed; zero if it is up again, or was ended on purpose

	remote   bfd.BFDHeader // the router's last packet
	received time.Time     // of remote; zero after the detection time
	sent     time.Time
	jitter   int // percent of the interval from sent to the next packet
}

func newBFDSession(interval time.Duration) bfdSession {
	return bfdSession{mine: rand.Uint32() | 1, interval: interval, state: bfd.StateDown}
}

// setInterval changes the interval without ending the session. It has no effect during a poll sequence.
func (b *bfdSession) setInterval(interval time.Duration) {
	if interval == b.interval || b.polled != 0 {
		return
	}
	if b.state == bfd.StateUp {
		b.polled, b.sent = b.interval, time.Time{}
	}
	b.interval = interval
}

// receive takes a packet of the router, and reports whether it is valid (section 6.8.6).
func (b *bfdSession) receive(p bfd.BFDHeader, now time.Time) bool {
	starts := p.YourDiscriminator == 0 && (p.State == bfd.StateDown || p.State == bfd.StateAdminDown)
	if p.Version != 1 || p.AuthPresent || p.Multipoint || p.DetectTimeMultiplier == 0 || p.MyDiscriminator == 0 ||
		p.YourDiscriminator != b.mine && !starts {
		return false
	}
	b.remote, b.received = p, now
	if p.Final {
		b.polled = 0
	}
	switch {
	case p.State == bfd.StateAdminDown: // no failure of the path (RFC 5882, section 3.2)
		b.change(bfd.StateDown, bfd.DiagnosticNeighborSignaledSessionDown, now)
		b.failed = time.Time{}
	case p.State == bfd.StateDown && b.state == bfd.StateUp:
		b.change(bfd.StateDown, bfd.DiagnosticNeighborSignaledSessionDown, now)
	case p.State == bfd.StateDown:
		b.change(bfd.StateInit, b.diagnostic, now)
	case p.State == bfd.StateInit || b.state == bfd.StateInit:
		b.change(bfd.StateUp, bfd.DiagnosticNoDiagnostic, now)
	}
	return true
}

// change sets the state. The router gets the new state at once.
func (b *bfdSession) change(state bfd.StateType, why bfd.DiagnosticType, now time.Time) {
	switch {
	case state == b.state:
		return
	case state == bfd.StateUp: // the interval is no longer bfdSlow
		b.failed, b.polled = time.Time{}, b.interval
	case b.state == bfd.StateUp:
		b.failed, b.polled = now, 0
	}
	b.state, b.diagnostic, b.sent = state, why, time.Time{}
}

// tick ends the session after the detection time. It reports whether a packet must be sent now, and
// returns the time of the next call.
func (b *bfdSession) tick(now time.Time) (send bool, next time.Time) {
	next = now.Add(bfdSlow)
	if !b.received.IsZero() {
		every := max(b.interval, b.polled, microseconds(b.remote.DesiredMinTxInterval))
		if end := b.received.Add(time.Duration(b.remote.DetectTimeMultiplier) * every); now.Before(end) {
			next = earliest(next, end)
		} else {
			b.remote, b.received = bfd.BFDHeader{}, time.Time{}
			b.change(bfd.StateDown, bfd.DiagnosticControlDetectionTimeExpired, now)
		}
	}
	if !b.received.IsZero() && b.remote.RequiredMinRxInterval == 0 { // the router asks for no packets
		return false, next
	}
	every := b.sendInterval()
	if b.polled != 0 {
		every = min(every, b.polled)
	}
	percent := max(every, microseconds(b.remote.RequiredMinRxInterval)) / 100
	if send = !now.Before(b.sent.Add(percent * time.Duration(b.jitter))); send {
		b.sent, b.jitter = now, 75+rand.IntN(26) // section 6.8.7
	}
	return send, earliest(next, b.sent.Add(percent*time.Duration(b.jitter)))
}

func (b *bfdSession) sendInterval() time.Duration {
	if b.state == bfd.StateUp {
		return b.interval
	}
	return max(b.interval, bfdSlow)
}

// packet returns the packet to send. A final packet answers a poll of the router.
func (b *bfdSession) packet(final bool) bfd.BFDHeader {
	return bfd.BFDHeader{
		Version: 1, Diagnostic: b.diagnostic, State: b.state, Poll: b.polled != 0 && !final, Final: final,
		DetectTimeMultiplier: bfdMultiplier, MyDiscriminator: b.mine, YourDiscriminator: b.remote.MyDiscriminator,
		DesiredMinTxInterval: uint32(b.sendInterval().Microseconds()), RequiredMinRxInterval: uint32(b.interval.Microseconds()),
	}
}

// bfdGate lets the BGP session start first, for routers that may run FRR. FRR restarts BFD at the start
// of its first BGP session, and ends that session if BFD was up already.
type bfdGate struct {
	first, last time.Time // of the router's packets that had to wait
}

const (
	bfdAfterBGP = 300 * time.Millisecond // FRR needs about 10 ms
	bfdAlone    = 5 * time.Second        // two attempts to connect; then the router may require BFD first
)

// open reports whether a packet of the router may bring BFD up.
func (g *bfdGate) open(bgp session, now time.Time) bool {
	if bgp.up {
		return now.Sub(bgp.since) >= bfdAfterBGP
	}
	if now.Sub(g.last) > bfdAlone {
		g.first = now
	}
	g.last = now
	return now.Sub(g.first) >= bfdAlone
}

func microseconds(n uint32) time.Duration { return time.Duration(n) * time.Microsecond }

// earliest returns the earlier of two times. The zero time counts as never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
