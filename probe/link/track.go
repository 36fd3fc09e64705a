package link

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

const (
	interval = 50 * time.Millisecond // between two packets of a link

	// downAfter is the time without a reply after which a link is down.
	downAfter = time.Second
	// silence is the time without a reply after which other reflectors at the far end are tried.
	silence = 250 * time.Millisecond
	// recovery is the time without a violation after which a link is ok again.
	recovery = time.Minute

	lossPackets = 1000 // for the limit of the loss

	// flows is the number of source ports, which the packets of a link use in turn. Routers choose
	// the member of a bundle by a hash of the ports. All 32 miss one member of four in 0.01 % of cases.
	flows = 32
	// deadRounds is the number of lost packets in a row after which a flow is dead.
	deadRounds = 10
)

// track measures a link. Its methods are pure functions of their arguments and earlier calls, with
// times as arguments.
type track struct {
	budget   Budget
	sessions []*session // one for each reflector at the far end
	current  int        // the session in use

	results results

	started       time.Time // of the measurement
	lastReply     time.Time
	outage        bool      // an outage of the link has ended since the last update
	outageEnd     time.Time // of the last outage
	lastViolation time.Time
	violation     string        // the text of the last violation
	lost          int           // at the last update: of the last lossPackets, in the worse direction
	lostSince     int           // of those, after the last outage
	lastFault     time.Time     // time of the last violation that is not just the loss in the last outage
	resumed       uint64        // slot of the first packet after the last outage
	gap           time.Duration // length of that outage
	awake         uint64        // newest slot at the first reply after the start or any silence, also that of a node
	status        Status
	minutes       time.Time // time of the last update of Status.Last10m
}

// session is a test session with a reflector.
type session struct {
	track *track
	to    netip.AddrPort
	id    uint16 // in the packets; 0 until Measurer.Set assigns it

	next uint32 // sequence number of the next packet

	sent [64]sentPacket // by sequence number; they cover the longest round-trip time

	replied   time.Time // time of the last reply, zero if there is none
	answering time.Time // time of the first reply after a silence
	last      reply     // of the highest request so far
	lastSlot  uint64    // of that request
	lastCount uint32    // highest sequence number of the reflector
	pending   pending
}

// sentPacket is a packet whose reply is expected.
type sentPacket struct {
	seq    uint32
	slot   uint64 // in the results of the track
	at     int64  // T1
	kernel bool   // T1 is from the kernel
	done   bool   // a reply arrived
}

// pending is a reply whose transmit time from the reflector's kernel is in the next reply.
type pending struct {
	reply
	packet sentPacket
}

func newTrack(now time.Time) *track {
	return &track{results: newResults(packetsIn(10 * time.Minute)), started: now, status: Status{State: Unknown, Since: now}}
}

// setReflectors replaces the reflectors at the far end. Sessions with the same reflectors continue.
func (t *track) setReflectors(to []netip.AddrPort) {
	old, current := t.sessions, netip.AddrPort{}
	if len(old) > 0 {
		current = old[t.current].to
	}
	t.sessions, t.current = nil, 0
	for i, at := range to {
		s := &session{track: t, to: at}
		for _, o := range old {
			if o.to == at {
				s = o
			}
		}
		if at == current {
			t.current = i
		}
		t.sessions = append(t.sessions, s)
	}
}

// send adds a packet that is sent now, and returns its session and sequence number. After a short
// silence, packets alternate between all reflectors, because the reflector in use may have died.
func (t *track) send(now time.Time) (*session, uint32) {
	s := t.sessions[t.current]
	if len(t.sessions) > 1 && now.Sub(latest(t.started, s.replied)) >= silence {
		s = t.sessions[t.results.next%uint64(len(t.sessions))]
	}
	seq := s.next
	s.sent[seq%uint32(len(s.sent))] = sentPacket{seq: seq, slot: t.results.add(), at: now.UnixNano()}
	s.next++
	return s, seq
}

// leave records the kernel's transmit time of a packet.
func (s *session) leave(seq uint32, at int64) {
	if p := &s.sent[seq%uint32(len(s.sent))]; p.seq == seq {
		p.at, p.kernel = at, true
	}
}

// receive takes the reply to a packet of the session.
func (s *session) receive(r reply, now time.Time) {
	t, p := s.track, &s.sent[r.request%uint32(len(s.sent))]
	if p.seq != r.request || p.done || r.request >= s.next {
		return // duplicate, or too late
	}
	p.done = true
	t.results.set(p.slot, received)
	t.results.answered = max(t.results.answered, p.slot+1)
	silent := now.Sub(s.replied) >= downAfter
	if silent {
		s.answering = now
	}
	// A reflector that has started meanwhile counts from 0: then its node was down, not the link.
	first := s.replied.IsZero() || r.count <= s.lastCount && r.request > s.last.request
	if now.Sub(t.lastReply) >= downAfter {
		t.awake = t.results.next - 1
	}
	s.replied, t.lastReply = now, now
	switch {
	case first:
	case r.request > s.last.request:
		t.finishPending(s, r)
		if s == t.sessions[t.current] && r.request > s.last.request+1 {
			t.countLost(s, r, p.slot)
			if silent {
				t.outage, t.resumed, t.gap = true, p.slot, time.Duration(p.slot-s.lastSlot)*interval
			}
		}
	default: // overtaken by a later reply
		s.lastCount = max(s.lastCount, r.count)
		return
	}
	s.last, s.lastCount, s.lastSlot, s.pending = r, r.count, p.slot, pending{r, *p}
	// After an outage, the reflector in use gets time to answer too: only it can tell the loss.
	if now.Sub(t.sessions[t.current].replied) >= downAfter && now.Sub(s.answering) >= silence {
		t.current = slices.Index(t.sessions, s)
	}
}

// finishPending computes the round-trip time of the previous reply with the data of the next reply.
func (t *track) finishPending(s *session, next reply) {
	p := s.pending
	sent, kernel := p.sent, false
	if next.followSent != 0 && next.followed == p.count {
		sent, kernel = next.followSent, p.packet.kernel && !p.backInUserspace
	}
	rtt := time.Duration(p.back - p.packet.at - (sent - p.received))
	if rtt > 0 { // unless a clock was set meanwhile
		t.results.set(p.packet.slot, resultOf(rtt, kernel))
	}
}

// countLost attributes the packets between the last reply and r, which has the given slot. The
// reflector numbers its replies, so the gap between two of its numbers is the number of lost replies.
// Packets that went to other reflectors meanwhile are attributed in the same proportion.
func (t *track) countLost(s *session, r reply, slot uint64) {
	requests := uint64(r.request - s.last.request - 1)
	replies := min(uint64(r.count-s.lastCount-1), requests)
	from := s.lastSlot + 1
	t.results.markLost(from, slot, from+(slot-from)*(requests-replies)/requests)
}

// update computes the status for the time now. loopback is the measurement error of this node.
func (t *track) update(now time.Time, loopback time.Duration, b *buffer) {
	s := &t.status
	t.results.down = now.Sub(latest(t.started, t.lastReply)) >= downAfter
	short := t.results.newest(packetsIn(10*time.Second), b)
	s.Last10s, s.Userspace = short.window(), 2*short.userspace > len(short.rtts)
	minute := t.results.newest(packetsIn(time.Minute), b)
	s.Last1m = minute.window()
	if now.Sub(t.minutes) >= 10*time.Second || t.results.next < uint64(packetsIn(time.Minute)) {
		long := t.results.newest(len(t.results.ring), b)
		s.Last10m, t.minutes = long.window(), now
	}
	s.Error, s.Unreliable = loopback, t.budget.RTT > 0 && loopback > t.budget.RTT/10
	violation, past := "", false
	if !t.results.down { // the packets of an outage are not attributed yet
		violation, past = t.findViolation(b)
	}
	t.changeState(violation, past, now)
}

// packetsIn returns the number of packets of a link in a period.
func packetsIn(d time.Duration) int { return int(d / interval) }

// findViolation names the exceeded part of the budget, "" if there is none. The text has no measured
// value, so that it stays the same while the value varies. past is set if only the last outage exceeds it.
func (t *track) findViolation(b *buffer) (text string, past bool) {
	median := t.results.newest(packetsIn(3*time.Second), b)
	rtt := median.quantile(0.5)
	tooLossy := func(packets uint64, last *int) bool {
		recent, before := t.results.newest(int(min(packets, lossPackets)), b), *last
		*last = max(recent.lostOut, recent.lostIn)
		lost := min(before, *last)                                                     // a reply that another flow has overtaken counts as lost for a moment
		return t.budget.Loss != nil && float64(lost) > *t.budget.Loss*lossPackets+1e-9 // 0.7 % is not exact as a float
	}
	lossy, stillLossy := tooLossy(lossPackets, &t.lost), tooLossy(t.results.next-t.resumed, &t.lostSince)
	// The first replies after a silence are few, and have waited in queues, such as that for ARP.
	full := func(period time.Duration) bool { return t.results.next-t.awake >= uint64(packetsIn(period)) }
	switch limit := t.budget; {
	case t.results.hasDeadFlow():
		return "some flows lose all packets: look for a failed member of a bundle or ECMP path, or a firewall that drops some source ports", false
	case limit.RTT > 0 && rtt > limit.RTT && full(3*time.Second):
		return "round-trip time above the budget of " + Milliseconds(limit.RTT), false
	case stillLossy:
		return "packet loss above the budget of " + Percent(*limit.Loss), false
	case limit.Jitter > 0 && t.status.Last10s.Jitter > limit.Jitter && full(10*time.Second):
		return "variation of the round-trip time above the budget of " + Milliseconds(limit.Jitter), false
	case lossy:
		return "packet loss above the budget of " + Percent(*limit.Loss) + ", counting an outage that has ended", true
	}
	return "", false
}

func (t *track) changeState(violation string, past bool, now time.Time) {
	s, alive := &t.status, latest(t.started, t.lastReply)
	set := func(state State, since time.Time, reason string) {
		if s.State != state {
			s.State, s.Since = state, since
		}
		s.Reason, s.Outage = reason, 0
	}
	switch {
	case t.results.down:
		set(Down, alive, "no reply")
		return
	case t.lastReply.IsZero():
		set(Unknown, t.started, "the measurement has just started")
		return
	case t.outage:
		if (violation == "" || past) && now.Sub(t.outageEnd) < recovery {
			violation, past = "was down several times", false
		}
		t.outageEnd, t.outage = now, false
	}
	if violation != "" {
		t.lastViolation, t.violation = now, violation
		if !past {
			t.lastFault = now
		}
	}
	if now.Sub(t.lastViolation) < recovery { // also if the link was down meanwhile
		set(Degraded, now, t.violation)
		if now.Sub(t.lastFault) >= recovery {
			s.Outage = t.gap
		}
	} else {
		set(OK, now, "")
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Milliseconds formats a round-trip time with three digits: "0.512 ms", "2.31 ms", "38.2 ms".
func Milliseconds(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	digits := 0
	for limit := 100.0; ms < limit && digits < 3; limit /= 10 {
		digits++
	}
	return trimZeros(fmt.Sprintf("%.*f", digits, ms)) + " ms"
}

// Percent formats a fraction of 1: "0.4 %".
func Percent(v float64) string { return trimZeros(fmt.Sprintf("%.2f", v*100)) + " %" }

func trimZeros(number string) string {
	if strings.Contains(number, ".") {
		return strings.TrimSuffix(strings.TrimRight(number, "0"), ".")
	}
	return number
}
