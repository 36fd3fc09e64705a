package link

import (
	"slices"
	"time"
)

// result is the outcome of a test packet: one of the constants, or the round-trip time in
// nanoseconds, at most 2.1 s. The highest bit marks a time that rests on a userspace timestamp.
type result uint32

const (
	noReply  result = iota // yet
	lostOut                // lost on the way to the reflector
	lostIn                 // its reply was lost
	received               // round-trip time unknown
	leastRTT               // lower results are the constants above

	userspace result = 1 << 31
)

func resultOf(rtt time.Duration, kernel bool) result {
	r := result(min(max(rtt, time.Duration(leastRTT)), time.Duration(userspace-1)))
	if !kernel {
		r |= userspace
	}
	return r
}

// results holds the outcome of the packets of the last 10 minutes.
type results struct {
	ring []result
	next uint64 // slot of the next packet

	answered uint64 // slot after the newest packet with a reply
	// down makes the packets from that slot on count as lost on the way out. The next reply tells
	// the true direction, or that only the node at the far end was down.
	down bool
}

func newResults(size int) results { return results{ring: make([]result, size)} }

// add adds a packet without a reply and returns its slot.
func (r *results) add() uint64 {
	r.ring[r.next%uint64(len(r.ring))] = noReply
	r.next++
	return r.next - 1
}

// set changes the outcome of a packet, unless it is too old.
func (r *results) set(slot uint64, v result) {
	if r.next-slot <= uint64(len(r.ring)) {
		r.ring[slot%uint64(len(r.ring))] = v
	}
}

// markLost marks the packets without a reply in the slots from first to before end as lost. Packets in
// slots below turn count as lost on the way out, and the others as lost on the way back.
func (r *results) markLost(first, end, turn uint64) {
	size := uint64(len(r.ring))
	for slot := max(first, r.next-min(r.next, size)); slot < end; slot++ {
		switch v := &r.ring[slot%size]; {
		case *v == noReply && slot < turn:
			*v = lostOut
		case *v == noReply:
			*v = lostIn
		}
	}
}

// hasDeadFlow reports whether a flow has lost all of its last packets, while several others have lost
// none. Neither an outage nor random loss looks like that.
func (r *results) hasDeadFlow() bool {
	var lost [flows]int
	for slot := r.answered - min(r.answered, deadRounds*flows); slot < r.answered; slot++ {
		if v := r.ring[slot%uint64(len(r.ring))]; v == lostOut || v == lostIn {
			lost[slot%flows]++
		}
	}
	slices.Sort(lost[:])
	return lost[flows-1] == deadRounds && lost[2] == 0
}

// buffer is memory for the round-trip times of a sample.
type buffer []uint32

// sample has the outcomes of the newest packets. It is valid until its buffer is used again.
type sample struct {
	rtts            []uint32 // in nanoseconds, sorted
	replies         int
	lostOut, lostIn int
	userspace       int // number of rtts that rest on a userspace timestamp
}

// newest returns the outcomes of the newest packets.
func (r *results) newest(count int, b *buffer) sample {
	s := sample{rtts: (*b)[:0]}
	for slot := r.next - min(r.next, uint64(count)); slot < r.next; slot++ {
		switch v := r.ring[slot%uint64(len(r.ring))]; v {
		case noReply:
			if r.down && slot >= r.answered {
				s.lostOut++
			}
		case lostOut:
			s.lostOut++
		case lostIn:
			s.lostIn++
		case received:
			s.replies++
		default:
			s.replies++
			if v&userspace != 0 {
				s.userspace++
			}
			s.rtts = append(s.rtts, uint32(v&^userspace))
		}
	}
	slices.Sort(s.rtts)
	*b = s.rtts
	return s
}

// quantile returns the round-trip time at q, from 0 to 1; 0 if there is none.
func (s *sample) quantile(q float64) time.Duration {
	if len(s.rtts) == 0 {
		return 0
	}
	return time.Duration(s.rtts[int(q*float64(len(s.rtts)-1)+0.5)])
}

func (s *sample) jitter() time.Duration { return s.quantile(0.75) - s.quantile(0.25) }

func (s *sample) window() Window {
	w := Window{Replies: s.replies, P50: s.quantile(0.5), P99: s.quantile(0.99), Max: s.quantile(1), Jitter: s.jitter()}
	arrived := s.replies + s.lostIn
	w.LossOut = float64(s.lostOut) / float64(max(arrived+s.lostOut, 1))
	w.LossIn = float64(s.lostIn) / float64(max(arrived, 1))
	return w
}
