//go:build !race

// These simulations have no goroutines, and would take minutes under the race detector.

package link

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
)

func TestRoundTripTime(t *testing.T) {
	w := newWorld(t, Budget{}, reflector1)
	w.rtt = func(n int) time.Duration { return time.Duration(1000+n%100) * time.Microsecond }
	s := w.run(11 * time.Minute)
	w.expect(s, OK, "")
	for name, window := range map[string]Window{"10s": s.Last10s, "1m": s.Last1m, "10m": s.Last10m} {
		for _, v := range []struct {
			what      string
			got, want time.Duration
		}{{"p50", window.P50, 1050}, {"p99", window.P99, 1098}, {"max", window.Max, 1099}, {"variation", window.Jitter, 50}} {
			if diff := v.got - v.want*time.Microsecond; diff.Abs() > 2*time.Microsecond {
				t.Errorf("%s: %s is %s, want %d µs", name, v.what, v.got, v.want)
			}
		}
	}
	if s.Last10s.Replies != 200 || s.Last1m.Replies != 1200 || s.Last10m.Replies != 12000 || s.Userspace {
		t.Errorf("found %+v", s)
	}
}

func TestLossByDirection(t *testing.T) {
	for _, tc := range []struct {
		name    string
		out, in func(int) bool
		want    string
	}{
		{"out", every(100), nil, "1 % 0 %"},
		{"in", nil, every(50), "0 % 2 %"},
		{"both", every(100), every(20), "1 % 4.04 %"}, // the reply to each fifth lost request is not lost again
		{"bursts", func(n int) bool { return n%300 < 10 }, nil, "3.33 % 0 %"},
		{"none", nil, nil, "0 % 0 %"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newWorld(t, Budget{}, reflector1)
			w.lostOut, w.lostIn = tc.out, tc.in
			s := w.run(2 * time.Minute)
			if got := Percent(s.Last1m.LossOut) + " " + Percent(s.Last1m.LossIn); got != tc.want {
				t.Errorf("found %s, want %s", got, tc.want)
			}
		})
	}
}

// TestStates follows a link through its states.
func TestStates(t *testing.T) {
	w := newWorld(t, Budget{RTT: 2 * time.Millisecond, Loss: new(0.001)}, reflector1)
	w.rtt = func(n int) time.Duration { return 1900*time.Microsecond + time.Duration(n%11-5)*10*time.Microsecond }
	for range 600 { // ten minutes close to the budget
		w.expect(w.run(time.Second), OK, "")
	}
	w.rtt = func(int) time.Duration { return 2100 * time.Microsecond }
	w.expect(w.run(time.Second), OK, "") // the median of 3 s
	w.expect(w.run(time.Second), Degraded, "round-trip time above the budget of 2 ms")
	w.run(time.Minute)
	w.rtt = nil
	w.expect(w.run(time.Minute), Degraded, "round-trip time")
	w.expect(w.run(2*time.Second), OK, "")

	w.dead[reflector1] = true
	w.expect(w.run(900*time.Millisecond), OK, "")
	w.expect(w.run(200*time.Millisecond), Down, "no reply")
	w.expect(w.run(time.Minute), Down, "no reply")
	w.dead[reflector1] = false
	s := w.run(time.Second)
	w.expect(s, Degraded, "packet loss")
	w.expect(w.run(110*time.Second), OK, "")

	w.lostIn = every(400)
	w.expect(w.run(50*time.Second), Degraded, "packet loss above the budget of 0.1 %")
}

// TestOutages cuts a link without a budget for 6 s, in either direction. The result must not depend on
// the reflector that answers first.
func TestOutages(t *testing.T) {
	for _, reflectors := range [][]netip.AddrPort{{reflector1}, {reflector1, reflector2}, {reflector2, reflector1}} {
		for _, start := range []time.Duration{time.Minute, time.Minute + interval} {
			for _, want := range []string{"10 % 0 %", "0 % 10 %"} {
				w := newWorld(t, Budget{}, reflectors...)
				direction := &w.lostOut
				if want[0] == '0' {
					direction = &w.lostIn
				}
				cut := func() Status {
					*direction = func(int) bool { return true }
					defer func() { *direction = nil }()
					return w.run(6 * time.Second)
				}
				w.run(start)
				s := cut()
				w.expect(s, Down, "no reply")
				during := Percent(s.Last1m.LossOut)
				s = w.run(time.Second)
				w.expect(s, OK, "")
				if got := Percent(s.Last1m.LossOut) + " " + Percent(s.Last1m.LossIn); got != want || during != "10 %" {
					t.Errorf("%v: found %s, then %s, want %s", reflectors, during, got, want)
				}
				cut()
				w.expect(w.run(50*time.Second), Degraded, "was down several times")
				w.expect(w.run(15*time.Second), OK, "")
			}
		}
	}
}

func TestEachLossBudgetIsALimit(t *testing.T) {
	for _, tc := range []struct {
		percent float64
		lost    int
		want    State
	}{{0, 0, OK}, {0, 1, Degraded}, {0.01, 1, Degraded}, {0.1, 1, OK}, {0.1, 2, Degraded}, {0.7, 7, OK}, {0.7, 8, Degraded}} {
		w := newWorld(t, Budget{Loss: new(tc.percent / 100)}, reflector1)
		w.lostOut = func(n int) bool { return n > 0 && n <= tc.lost }
		if s := w.run(2 * time.Second); s.State != tc.want {
			t.Errorf("%+v: found %s", tc, s.State)
		}
	}
}

// TestDeadMember needs no budget to find dead flows, and does not take random loss for them.
func TestDeadMember(t *testing.T) {
	for _, members := range []int{2, 4, 8} {
		random := rand.New(rand.NewPCG(1, uint64(members)))
		w := newWorld(t, Budget{}, reflector1, reflector2)
		w.lostOut = func(int) bool { return random.IntN(members) == 0 }
		w.expect(w.run(time.Minute), OK, "")
		member := random.Perm(flows)
		w.lostOut = func(n int) bool { return member[n%flows]%members == 0 }
		w.expect(w.run(17*time.Second), Degraded, "member of a bundle or ECMP path, or a firewall")
		if s := w.run(time.Minute); math.Abs(s.Last1m.LossOut-1/float64(members)) > 0.01 || s.Last1m.LossIn != 0 {
			t.Errorf("%d members: found %+v", members, s.Last1m)
		}
		w.lostOut = nil
		w.expect(w.run(63*time.Second), OK, "")
	}
}

// TestOutageWhileDegraded cuts a degraded link. It stays degraded until a minute has passed without a violation.
func TestOutageWhileDegraded(t *testing.T) {
	w := newWorld(t, Budget{RTT: 2 * time.Millisecond}, reflector1)
	w.rtt = func(int) time.Duration { return 3 * time.Millisecond }
	w.expect(w.run(10*time.Second), Degraded, "round-trip time")
	w.rtt = nil
	w.run(5 * time.Second)
	w.dead[reflector1] = true
	w.expect(w.run(10*time.Second), Down, "no reply")
	w.dead[reflector1] = false
	w.expect(w.run(40*time.Second), Degraded, "round-trip time")
	w.expect(w.run(10*time.Second), OK, "")
}

func TestVariation(t *testing.T) {
	w := newWorld(t, Budget{Jitter: time.Millisecond}, reflector1)
	w.rtt = func(n int) time.Duration { return time.Duration(n%2*2+1) * time.Millisecond }
	w.expect(w.run(10*time.Second), Degraded, "variation of the round-trip time above the budget of 1 ms")
}

// TestNoReplyAtFirst starts the measurement before the far end.
func TestNoReplyAtFirst(t *testing.T) {
	w := newWorld(t, Budget{}, reflector1)
	w.dead[reflector1] = true
	w.expect(w.run(500*time.Millisecond), Unknown, "just started")
	w.expect(w.run(time.Minute), Down, "no reply")
	w.dead[reflector1] = false
	w.expect(w.run(time.Second), OK, "")
}

// TestNodeRestart restarts the only node at the far end, which is no fault of the link.
func TestNodeRestart(t *testing.T) {
	w := newWorld(t, Budget{Loss: new(0.0)}, reflector1)
	w.run(time.Minute)
	w.dead[reflector1] = true
	w.expect(w.run(5*time.Second), Down, "no reply")
	w.dead[reflector1] = false
	clear(w.reflectors)
	w.expect(w.run(time.Second), OK, "")
}

// TestOtherReflector stops the reflector in use. The other one answers before the link is down.
func TestOtherReflector(t *testing.T) {
	w := newWorld(t, Budget{Loss: new(0.001)}, reflector1, reflector2)
	w.run(time.Minute)
	for _, dead := range []netip.AddrPort{reflector1, reflector2} {
		clear(w.dead)
		w.dead[dead] = true
		for range 100 {
			w.expect(w.run(100*time.Millisecond), OK, "")
		}
	}
}

// TestUserspace marks results without the transmit time of the reflector's kernel.
func TestUserspace(t *testing.T) {
	r := newResults(10)
	var b buffer
	r.set(r.add(), resultOf(3*time.Second, false))
	r.set(r.add(), resultOf(time.Millisecond, true))
	if s := r.newest(10, &b); fmt.Sprint(s.rtts, s.userspace) != "[1000000 2147483647] 1" {
		t.Errorf("found %v, %d from userspace", s.rtts, s.userspace)
	}
}

func TestFormat(t *testing.T) {
	for d, want := range map[time.Duration]string{
		1500: "0.002 ms", 512 * time.Microsecond: "0.512 ms", 2 * time.Millisecond: "2 ms", 2310 * time.Microsecond: "2.31 ms",
		38200 * time.Microsecond: "38.2 ms", 120 * time.Millisecond: "120 ms",
	} {
		if got := Milliseconds(d); got != want {
			t.Errorf("%d ns: found %q, want %q", d, got, want)
		}
	}
}

func TestMetrics(t *testing.T) {
	w := newWorld(t, Budget{}, reflector1)
	w.lostOut = every(50)
	w.run(time.Minute)
	want := `
# HELP pharos_link_error_seconds Measurement error of this node: its median round-trip time over loopback.
# TYPE pharos_link_error_seconds gauge
pharos_link_error_seconds{link="dwdm"} 5e-06
# HELP pharos_link_jitter_seconds Difference of the quantiles 0.75 and 0.25 of the round-trip time of the last 10 seconds.
# TYPE pharos_link_jitter_seconds gauge
pharos_link_jitter_seconds{link="dwdm"} 0
# HELP pharos_link_loss_ratio Packet loss of the last minute, from this node's site (out) and to it (in).
# TYPE pharos_link_loss_ratio gauge
pharos_link_loss_ratio{direction="in",link="dwdm"} 0
pharos_link_loss_ratio{direction="out",link="dwdm"} 0.02
# HELP pharos_link_rtt_median_seconds Median round-trip time of the last 10 seconds.
# TYPE pharos_link_rtt_median_seconds gauge
pharos_link_rtt_median_seconds{link="dwdm"} 0.001
# HELP pharos_link_rtt_p99_seconds 99th percentile of the round-trip time of the last 10 seconds.
# TYPE pharos_link_rtt_p99_seconds gauge
pharos_link_rtt_p99_seconds{link="dwdm"} 0.001
# HELP pharos_link_state State of the link: 1 down, 2 degraded, 3 ok; absent if unknown. Only the node that measures the link has it.
# TYPE pharos_link_state gauge
pharos_link_state{link="dwdm"} 3
`
	if err := testutil.CollectAndCompare(collector{&Measurer{tracks: map[string]*track{"dwdm": w.track}}}, strings.NewReader(want)); err != nil {
		t.Error(err)
	}
}

// A long outage has had its own alarm, or that of a site. Its lost packets must not hide another fault.
func TestAlarmAfterOutage(t *testing.T) {
	for name, tc := range map[string]struct {
		outage time.Duration
		lost   func(int) bool
		alarms int
	}{"long": {20 * time.Second, nil, 0}, "short": {2 * time.Second, nil, 1}, "long, then loss": {20 * time.Second, every(20), 1}} {
		w := newWorld(t, Budget{Loss: new(0.001)}, reflector1)
		w.run(time.Second)
		w.dead[reflector1] = true
		w.run(tc.outage)
		w.dead[reflector1], w.lostOut = false, tc.lost
		for _, d := range []time.Duration{3 * time.Second, 70 * time.Second} {
			s := w.run(d)
			w.expect(s, Degraded, "packet loss")
			if found := Alarms([]Measured{{Status: s}}, 3*time.Second, w.now); len(found) != tc.alarms {
				t.Errorf("%s: found %v", name, found)
			}
		}
	}
}

func TestSlowFirstRepliesAfterPowerLoss(t *testing.T) {
	w := newWorld(t, Budget{RTT: 2 * time.Millisecond, Jitter: time.Millisecond}, reflector1)
	w.run(time.Second)
	w.dead[reflector1] = true
	w.run(20 * time.Second)
	clear(w.reflectors)
	w.dead[reflector1], w.rtt = false, func(int) time.Duration { return 30 * time.Millisecond }
	w.run(time.Second)
	w.rtt = nil
	w.expect(w.run(15*time.Second), OK, "")
}
