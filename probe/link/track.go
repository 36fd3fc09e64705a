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
)

// track measures a link. Its methods are pure functions of their arguments and earlier calls, with
// times as arguments.
type track struct {
	budget   Budget
	sessions []*session // one for each reflector at the far end
	current  int        // the session in use

	results results

	started   time.Time // of the measurement
	lastReply time.Time
	outage    bool      // before the last reply, the link was interrupted
	restored  time.Time // end of the last outage
	violated  time.Time // time of the last violation
	violation string    // its text
	status    Status
	minutes   time.Time // time of the last update of Status.Last10m
}

// session is a test session with a reflector.
type session struct {
	track *track
	to    netip.AddrPort
	id    uint16 // in the packets; 0 until Measurer.Set assigns it

	next uint32 // sequence number of the next packet

	sent [64]sentPacket // by sequence number; they cover the longest round-trip time

	replied   time.Time // time of the last reply, zero if there is none
	last      reply     // of the highest request so far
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
	if s != t.sessions[t.current] && now.Sub(t.sessions[t.current].replied) >= downAfter {
		t.current = slices.Index(t.sessions, s)
	}
	silent := now.Sub(s.replied) >= downAfter
	if silent { // a reflector that has started meanwhile counts from 0: then its node was down, not the link
		t.outage = !s.replied.IsZero() && r.count > s.lastCount
	}
	s.replied, t.lastReply = now, now
	switch {
	case silent || r.count <= s.lastCount && r.request > s.last.request:
		// The first reply, the first reply after an outage, or from a restarted reflector: the packets
		// before it are no sign of packet loss.
		s.last, s.lastCount = r, r.count
	case r.request > s.last.request:
		t.finishPending(s, r)
		t.countLost(s, r)
		s.last, s.lastCount = r, r.count
	default: // overtaken by a later reply
		s.lastCount = max(s.lastCount, r.count)
		return
	}
	s.pending = pending{r, *p}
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

// countLost attributes the packets between the last reply and r. The reflector numbers its replies,
// so the gap between two of its numbers is the number of lost replies.
func (t *track) countLost(s *session, r reply) {
	replies := r.count - s.lastCount - 1
	out := r.request - s.last.request - 1 - min(replies, r.request-s.last.request-1)
	for seq := s.last.request + 1; seq < r.request; seq++ {
		p := &s.sent[seq%uint32(len(s.sent))]
		if p.seq != seq || p.done {
			continue
		}
		if out > 0 {
			out--
			t.results.set(p.slot, lostOut)
		} else {
			t.results.set(p.slot, lostIn)
		}
	}
}

// update computes the status for the time now. loopback is the measurement error of this node.
func (t *track) update(now time.Time, loopback time.Duration, b *buffer) {
	s := &t.status
	short := t.results.newest(packetsIn(10*time.Second), b)
	s.Last10s, s.Userspace = short.window(), 2*short.userspace > len(short.rtts)
	minute := t.results.newest(packetsIn(time.Minute), b)
	s.Last1m = minute.window()
	if now.Sub(t.minutes) >= 10*time.Second || t.results.next < uint64(packetsIn(time.Minute)) {
		long := t.results.newest(len(t.results.ring), b)
		s.Last10m, t.minutes = long.window(), now
	}
	s.Error, s.Unreliable = loopback, t.budget.RTT > 0 && loopback > t.budget.RTT/10
	t.changeState(t.findViolation(b), now)
}

// packetsIn returns the number of packets of a link in a period.
func packetsIn(d time.Duration) int { return int(d / interval) }

// findViolation names the exceeded part of the budget, "" if there is none. The text has no measured
// value, so that it stays the same while the value varies.
func (t *track) findViolation(b *buffer) string {
	median := t.results.newest(packetsIn(3*time.Second), b)
	rtt := median.quantile(0.5)
	recent := t.results.newest(lossPackets, b)
	loss := float64(max(recent.lostOut, recent.lostIn)) / lossPackets
	switch limit := t.budget; {
	case limit.RTT > 0 && rtt > limit.RTT:
		return "round-trip time above the budget of " + Milliseconds(limit.RTT)
	case limit.Loss > 0 && loss > limit.Loss:
		return "packet loss above the budget of " + Percent(limit.Loss)
	case limit.Jitter > 0 && t.status.Last10s.Jitter > limit.Jitter:
		return "variation of the round-trip time above the budget of " + Milliseconds(limit.Jitter)
	}
	return ""
}

func (t *track) changeState(violation string, now time.Time) {
	s, alive := &t.status, latest(t.started, t.lastReply)
	set := func(state State, since time.Time, reason string) {
		if s.State != state {
			s.State, s.Since = state, since
		}
		s.Reason = reason
	}
	switch {
	case now.Sub(alive) >= downAfter:
		set(Down, alive, "no reply")
		return
	case t.lastReply.IsZero():
		set(Unknown, t.started, "the measurement has just started")
		return
	case s.State == Down && t.outage:
		if violation == "" && now.Sub(t.restored) < recovery {
			violation = "was down several times"
		}
		t.restored = now
	}
	if violation != "" {
		t.violated, t.violation = now, violation
	}
	if now.Sub(t.violated) < recovery { // also if the link was down meanwhile
		set(Degraded, now, t.violation)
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
