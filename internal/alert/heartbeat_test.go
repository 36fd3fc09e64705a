package alert

import (
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestHeartbeatWhileHealthy(t *testing.T) {
	h := newHook(t, nil)
	const every = 20 * time.Millisecond
	r := newRig(t, Config{Heartbeat: h.URL, HeartbeatEvery: every}).run()
	r.SetHealthy(true)
	testkit.Until(t, "it beats", func() bool { return len(h.got()) >= 3 })
	if h.got()[0] != "GET " {
		t.Errorf("got %q", h.got()[0])
	}
	r.SetHealthy(false)
	before := len(h.got())
	// One beat may be under way; then there is silence. Another sender's beats are the clock.
	other := newHook(t, nil)
	clock := newRig(t, Config{Heartbeat: other.URL, HeartbeatEvery: every}).run()
	clock.SetHealthy(true)
	testkit.Until(t, "time passes", func() bool { return len(other.got()) >= 10 })
	after := len(h.got())
	if after > before+1 {
		t.Errorf("%d beats although all is not well", after-before)
	}
	r.SetHealthy(true)
	testkit.Until(t, "it beats again", func() bool { return len(h.got()) > after+1 })
}

// Heartbeats stop if a node hangs after its last report was a healthy one.
func TestHeartbeatStopsWithoutReports(t *testing.T) {
	h := newHeartbeat(nil, nil)
	h.set("http://switch.example", 10*time.Second)
	now := came
	if url, _ := h.due(now); url != "" {
		t.Error("nobody said yet that all is well")
	}
	h.setHealthy(true, now)
	for _, step := range []struct {
		at   time.Duration
		want bool
	}{
		{0, true},
		{5 * time.Second, false},
		{10 * time.Second, true},
		{20 * time.Second, true},
		{30 * time.Second, false}, // the report is older than two heartbeats
	} {
		if url, again := h.due(now.Add(step.at)); (url != "") != step.want || again <= 0 {
			t.Errorf("after %s: %q, again in %s", step.at, url, again)
		}
	}
	h.setHealthy(true, now.Add(31*time.Second))
	if url, _ := h.due(now.Add(31 * time.Second)); url == "" {
		t.Error("it was said again")
	}
	h.set("", 0)
	if url, _ := h.due(now.Add(time.Minute)); url != "" {
		t.Error("there is no heartbeat any more")
	}
}

func TestFailedHeartbeatsAreCounted(t *testing.T) {
	h := newHook(t, func(n int, w http.ResponseWriter) {
		if n == 1 {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	r := newRig(t, Config{Heartbeat: h.URL, HeartbeatEvery: 10 * time.Millisecond}).run()
	r.SetHealthy(true)
	testkit.Until(t, "it fails once and is taken", func() bool {
		return testutil.ToFloat64(r.metrics.beats.WithLabelValues("failed")) == 1 && testutil.ToFloat64(r.metrics.beats.WithLabelValues("sent")) >= 2
	})
}
