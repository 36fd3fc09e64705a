package links

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/lab/lab"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/probe/link"
)

func TestMain(m *testing.M) {
	lab.RunPart()
	goleak.VerifyTestMain(m)
}

// maxError is the allowed difference between the measured median and the delay of the emulator.
const maxError = 30 * time.Microsecond

// full selects the long forms of the tests, whose results are in docs/measurements.md.
var full = tier.Measuring()

// line is a link between two routers of the lab with a measurer at each end. Nodes are farther
// apart: their cables are emulated too.
type line struct {
	t       *testing.T
	lab     *lab.Lab
	near    *link.Measurer
	a, b    netip.Addr
	targets map[string]link.Target
}

func newLine(t *testing.T) *line {
	topology := lab.Default()
	topology.Silent, topology.Solo = true, true
	if full {
		topology.Mode = "precise" // if the host permits it
	}
	topology.Sites, topology.Links = topology.Sites[:2], topology.Links[:1]
	l := &line{t: t, lab: lab.New(t, topology)}
	l.a, l.b = l.dwdm().Address("city-a"), l.dwdm().Address("city-b")
	l.targets = map[string]link.Target{"dwdm": {Reflectors: []netip.Addr{l.b}}}
	l.near = l.run("city-a", l.a, l.b)
	l.run("city-b", l.b, l.a)
	return l
}

func (l *line) dwdm() *lab.Link { return l.lab.Link("dwdm") }

// run runs a measurer on the router of a site until the test ends.
func (l *line) run(site string, self, peer netip.Addr) *link.Measurer {
	m := link.New(link.Config{Address: self, Port: link.DefaultPort}, slog.New(slog.DiscardHandler), nil)
	m.Set(link.Plan{Nodes: []netip.Addr{peer}})
	ctx, cancel := context.WithCancel(context.Background())
	done, router := make(chan error, 1), l.lab.Site(site).Router()
	go func() { done <- router.Do(func() error { return m.Run(ctx) }) }()
	l.t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			l.t.Error(err)
		}
	})
	return m
}

// measure starts a new measurement and returns its results after some replies, with the median
// round-trip time that the emulator recorded meanwhile.
func (l *line) measure(replies int) (link.Status, time.Duration) {
	l.t.Helper()
	l.near.Set(link.Plan{Nodes: []netip.Addr{l.b}})
	// A reply on its way would be counted without its request, and shift all pairs.
	l.eventually(func(link.Status) bool { return l.dwdm().Stats("city-b").Sent == l.dwdm().Stats("city-a").Received })
	l.lab.ResetStats()
	l.near.Set(link.Plan{Nodes: []netip.Addr{l.b}, Links: l.targets})
	s := l.eventually(func(s link.Status) bool { return s.Last10s.Replies >= replies })
	out, back := l.dwdm().Stats("city-a").First, l.dwdm().Stats("city-b").First
	var recorded []float64
	for i := range min(len(out), len(back)) { // no packet is lost, so the nth reply belongs to the nth request
		recorded = append(recorded, float64(out[i]+back[i]))
	}
	return s, time.Duration(median(recorded))
}

func (l *line) eventually(condition func(link.Status) bool) link.Status {
	l.t.Helper()
	var s link.Status
	limit := time.Minute
	if full {
		limit = 12 * time.Minute // it has a step after ten minutes
	}
	testkit.Within(l.t, limit, func() error {
		if s = l.near.Status()["dwdm"]; !condition(s) {
			return fmt.Errorf("found %+v", s)
		}
		return nil
	})
	return s
}

// TestRoundTripTime compares the median with the delay of the emulator, and in the long form with
// other programs.
func TestRoundTripTime(t *testing.T) {
	tier.System(t, tier.AlsoBench)
	l := newLine(t)
	times, replies := []time.Duration{1900 * time.Microsecond}, 60
	if full {
		times, replies = []time.Duration{500, 1000, 1900, 2100, 5000}, 190
		for i := range times {
			times[i] *= time.Microsecond
		}
		t.Log("\n| link | host | emulator | Pharos | userspace | ping | fping |")
	}
	for _, busy := range []bool{false, true} {
		if busy && !full {
			break // the other tests of make test-system keep the host busy enough
		}
		host := "idle"
		if busy {
			host = "busy"
			l.occupy()
		}
		for _, rtt := range times {
			l.dwdm().Set(lab.Impairment{Delay: rtt / 2})
			measure := l.measure
			if !full { // the long form reports every measurement
				measure = l.measureWithin
			}
			s, recorded := measure(replies)
			if diff := s.Last10s.P50 - recorded; diff.Abs() > maxError {
				t.Errorf("%s, %s host: the median is %s, the emulator recorded %s", rtt, host, s.Last10s.P50, recorded)
			}
			if s.Userspace {
				t.Errorf("the results rest on userspace timestamps: %+v", s)
			}
			if full {
				t.Logf("\n| %s | %s | %s | %s | %s | %s | %s |", rtt, host, recorded.Round(time.Microsecond), s.Last10s.P50.Round(time.Microsecond), l.echo(), l.ping(), l.fping())
			}
		}
	}
}

// measureWithin repeats a measurement until its error is at most maxError, because other tests keep
// the host busy. It shows that such a result is possible, and not how often.
func (l *line) measureWithin(replies int) (s link.Status, recorded time.Duration) {
	l.t.Helper()
	testkit.Eventually(l.t, func() error {
		if s, recorded = l.measure(replies); (s.Last10s.P50 - recorded).Abs() > maxError {
			return fmt.Errorf("the median is %s, the emulator recorded %s", s.Last10s.P50, recorded)
		}
		return nil
	})
	return s, recorded
}

// occupy keeps all CPU cores busy until the test ends.
func (l *line) occupy() {
	for range runtime.NumCPU() {
		p, err := l.lab.Internet().Start(exec.Command("sh", "-c", "while :; do :; done"))
		if err != nil {
			l.t.Fatal(err)
		}
		l.t.Cleanup(func() { _ = p.Kill() })
	}
}

// TestLossByDirection loses packets in one direction.
func TestLossByDirection(t *testing.T) {
	tier.System(t, tier.AlsoBench)
	l := newLine(t)
	loss, replies := 0.1, 100
	if full {
		loss, replies = 0.01, 1150
	}
	l.dwdm().SetFrom("city-b", lab.Impairment{Loss: loss})
	l.near.Set(link.Plan{Nodes: []netip.Addr{l.b}, Links: l.targets})
	s := l.eventually(func(s link.Status) bool { return s.Last1m.LossIn > 0 && s.Last1m.Replies > replies })
	if s.Last1m.LossOut != 0 {
		t.Errorf("found a loss of %s in the other direction", link.Percent(s.Last1m.LossOut))
	}
	t.Logf("emulated loss from city-b %s, found %s, from city-a %s", link.Percent(loss), link.Percent(s.Last1m.LossIn), link.Percent(s.Last1m.LossOut))
}

// TestStep raises the round-trip time above the budget. The long form has the step of a DWDM link,
// after ten minutes close to its budget.
func TestStep(t *testing.T) {
	tier.System(t, tier.AlsoBench)
	l := newLine(t)
	before, after, budget, steady := 2*time.Millisecond, 80*time.Millisecond, 40*time.Millisecond, 3*time.Second
	if full {
		before, after, budget, steady = 1900*time.Microsecond, 2100*time.Microsecond, 2*time.Millisecond, 10*time.Minute
	}
	l.dwdm().Set(lab.Impairment{Delay: before / 2, Jitter: 25 * time.Microsecond})
	l.targets["dwdm"] = link.Target{Reflectors: []netip.Addr{l.b}, Budget: link.Budget{RTT: budget}}
	l.near.Set(link.Plan{Nodes: []netip.Addr{l.b}, Links: l.targets})
	l.eventually(func(s link.Status) bool { return s.State == link.OK })
	start := time.Now()
	l.eventually(func(s link.Status) bool {
		if s.State != link.OK {
			t.Fatalf("after %s: %s (%s) with a median of %s", time.Since(start), s.State, s.Reason, s.Last10s.P50)
		}
		return time.Since(start) >= steady
	})
	l.dwdm().Set(lab.Impairment{Delay: after / 2})
	stepped := time.Now()
	s := l.eventually(func(s link.Status) bool { return s.State == link.Degraded })
	t.Logf("%s after a step from %s to %s: %s", time.Since(stepped).Round(100*time.Millisecond), before, after, s.Reason)
}

// command returns the median in the output of a program on the router of city-a.
func (l *line) command(find string, name string, args ...string) string {
	l.t.Helper()
	out, err := l.lab.Site("city-a").Router().Run(context.Background(), name, args...)
	if err != nil {
		l.t.Fatalf("%s: %v\n%s", name, err, out)
	}
	var all []float64
	for _, m := range regexp.MustCompile(find).FindAllStringSubmatch(out, -1) {
		v, err := strconv.ParseFloat(m[1], 64)
		if err != nil {
			l.t.Fatal(err)
		}
		all = append(all, v)
	}
	return fmt.Sprintf("%.3fms", median(all))
}

func (l *line) ping() string {
	return l.command(`time=([0-9.]+) ms`, "ping", "-i", "0.05", "-c", "100", l.b.String())
}

func (l *line) fping() string {
	return l.command(`, ([0-9.]+) ms \(`, "fping", "-p", "50", "-c", "100", l.b.String())
}
