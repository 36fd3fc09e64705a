package link

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

// world simulates a link and its reflectors on a virtual clock.
type world struct {
	t          *testing.T
	now        time.Time
	track      *track
	rtt        func(n int) time.Duration // of the nth packet; nil: 1 ms
	lostOut    func(n int) bool
	lostIn     func(n int) bool
	dead       map[netip.AddrPort]bool // reflectors that do not answer
	reflectors map[*session]*reflection
	userspace  bool // replies arrive without a timestamp
	sent       int
	buffer     buffer
}

var reflector1, reflector2 = netip.MustParseAddrPort("10.2.0.5:862"), netip.MustParseAddrPort("10.2.0.6:862")

func newWorld(t *testing.T, budget Budget, reflectors ...netip.AddrPort) *world {
	w := &world{t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), dead: map[netip.AddrPort]bool{}, reflectors: map[*session]*reflection{}}
	w.track = newTrack(w.now)
	w.track.budget = budget
	w.track.setReflectors(reflectors)
	return w
}

// run sends packets for a time and returns the status at its end. It passes them through the
// encoding.
func (w *world) run(d time.Duration) Status {
	const delay = 100 * time.Microsecond // of the reflector
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(interval) {
		n := w.sent
		w.sent++
		s, seq := w.track.send(w.now)
		left := w.now.UnixNano() + 1000
		s.leave(seq, left)
		rtt := time.Millisecond
		if w.rtt != nil {
			rtt = w.rtt(n)
		}
		if !w.dead[s.to] && (w.lostOut == nil || !w.lostOut(n)) {
			r := w.reflectors[s]
			if r == nil {
				r = &reflection{}
				w.reflectors[s] = r
			}
			const skew = int64(time.Hour) // the clocks of the ends need not agree
			count, b := r.count, appendRequest(nil, seq, 7, w.now.UnixNano())
			received := left + int64(rtt)/2 + skew
			r.reflect(b, 64, received, received+int64(delay)/2)
			r.followed, r.sent = count, received+int64(delay)
			if w.lostIn == nil || !w.lostIn(n) {
				parsed, ok := parseReply(b)
				if !ok {
					w.t.Fatalf("not a reply: %x", b)
				}
				parsed.back, parsed.backInUserspace = left+int64(rtt+delay), w.userspace
				s.receive(parsed, w.now.Add(rtt+delay))
			}
		}
		w.track.update(w.now.Add(interval-1), 5*time.Microsecond, &w.buffer)
	}
	return w.track.status
}

func every(k int) func(int) bool { return func(n int) bool { return n%k == k/2 } }

func (w *world) expect(s Status, state State, reason string) {
	w.t.Helper()
	if s.State != state || !strings.Contains(s.Reason, reason) || (reason == "") != (s.Reason == "") {
		w.t.Fatalf("after %d packets: found %s (%s), want %s (%s)", w.sent, s.State, s.Reason, state, reason)
	}
}
