package link

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// run runs a measurer until the test ends.
func run(t *testing.T, m *Measurer) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		select {
		case err := <-done:
			if err != nil {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Error("the measurer does not stop")
		}
	}
	t.Cleanup(stop)
	return stop
}

// awaitStatus waits until the state of the link x fulfills a condition.
func awaitStatus(t *testing.T, m *Measurer, condition func(Status) bool) Status {
	t.Helper()
	return testkit.Await(t, func() Status { return m.Status()["x"] }, condition)
}

// TestTwoNodes measures a link over loopback between two nodes. If the reflector in use stops, the
// other one at the far end replaces it, and the link stays up.
func TestTwoNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	a, b1, b2 := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.0.3")
	port := testkit.FreePort(t)
	measurer := func(at netip.Addr) *Measurer {
		m := New(Config{Address: at, Port: port}, slog.New(slog.DiscardHandler), nil)
		m.Set(Plan{Nodes: []netip.Addr{a, b1, b2}})
		return m
	}
	m, far := measurer(a), measurer(b1)
	stop := run(t, far)
	run(t, measurer(b2))
	m.Set(Plan{Nodes: []netip.Addr{b1, b2}, Links: map[string]Target{"x": {Reflectors: []netip.Addr{b1, b2}, Budget: Budget{RTT: time.Second}}}})
	run(t, m)
	s := awaitStatus(t, m, func(s Status) bool {
		return s.State == OK && s.Last10s.Replies >= 20 && s.Last10s.P50 > 0 && s.Error > 0
	})
	if s.Userspace || s.Unreliable || s.Last10s.P50 > 100*time.Millisecond {
		t.Errorf("found %+v", s)
	}
	t.Logf("round-trip time %s, error %s", Milliseconds(s.Last10s.P50), Milliseconds(s.Error))

	stop()
	replies := s.Last10s.Replies
	awaitStatus(t, m, func(s Status) bool {
		if s.State == Down {
			t.Fatalf("the link is down, although a reflector answers: %+v", s)
		}
		return s.Last10s.Replies > replies+40
	})

	m.Set(Plan{Links: map[string]Target{"x": {Reflectors: []netip.Addr{b1, b2}}}}) // both are blocked
	awaitStatus(t, m, func(s Status) bool { return s.State == Down })
	m.Set(Plan{Nodes: []netip.Addr{b2}, Links: map[string]Target{"x": {Reflectors: []netip.Addr{b1, b2}}}})
	awaitStatus(t, m, func(s Status) bool { return s.State == OK })
}
