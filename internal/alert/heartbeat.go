package alert

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"
)

// healthyTTL is how long a health report stays valid, unless the interval of heartbeats is longer.
const healthyTTL = 15 * time.Second

// heartbeat requests a URL regularly while the cluster works. If the requests stop, the dead man's
// switch at this URL raises an alarm, also if this node, its host or its network fails.
type heartbeat struct {
	log     *slog.Logger
	metrics *metrics
	client  *http.Client
	changed chan struct{} // has capacity 1

	mu      sync.Mutex // guards the fields below
	url     string     // empty if not configured
	every   time.Duration
	healthy bool
	updated time.Time
	sent    time.Time // last heartbeat
}

func newHeartbeat(log *slog.Logger, m *metrics) *heartbeat {
	return &heartbeat{log: log, metrics: m, client: newClient(), changed: make(chan struct{}, 1)}
}

func (h *heartbeat) set(url string, every time.Duration) {
	h.mu.Lock()
	h.url, h.every = url, every
	h.mu.Unlock()
	signal(h.changed)
}

func (h *heartbeat) setHealthy(ok bool, now time.Time) {
	h.mu.Lock()
	first := ok && !h.healthy
	h.healthy, h.updated = ok, now
	h.mu.Unlock()
	if first {
		signal(h.changed)
	}
}

// due returns the URL to request now, or "", and the time until the next call.
func (h *heartbeat) due(now time.Time) (url string, again time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.url == "" {
		return "", time.Hour
	}
	if left := h.sent.Add(h.every).Sub(now); left > 0 {
		return "", left
	}
	if !h.healthy || now.Sub(h.updated) > max(healthyTTL, 2*h.every) {
		return "", h.every
	}
	h.sent = now
	return h.url, h.every
}

func (h *heartbeat) run(ctx context.Context) {
	defer h.client.CloseIdleConnections()
	failing := false
	for ctx.Err() == nil {
		url, again := h.due(time.Now())
		if url != "" {
			failing = h.beat(ctx, url, failing)
		}
		select {
		case <-time.After(again):
		case <-h.changed:
		case <-ctx.Done():
		}
	}
}

// beat sends a heartbeat and reports whether it failed. It logs only the first failure.
func (h *heartbeat) beat(ctx context.Context, url string, failing bool) bool {
	ctx, cancel := context.WithTimeout(ctx, defaultTiming().attempt)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err == nil {
		err = doRequest(h.client, req)
	}
	switch {
	case err == nil:
		h.metrics.beats.WithLabelValues("sent").Inc()
		if failing {
			h.log.Info("the heartbeat is accepted again")
		}
		return false
	case context.Cause(ctx) == context.Canceled: // the node stops
		return failing
	}
	h.metrics.beats.WithLabelValues("failed").Inc()
	if !failing {
		h.log.Warn("can't send the heartbeat", "error", err)
	}
	return true
}
