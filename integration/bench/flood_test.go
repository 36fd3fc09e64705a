package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
)

// TestFlood is the short form of 'bench flood': bursts far above a low limit, so that the result does
// not depend on the speed of the machine.
func TestFlood(t *testing.T) {
	tier.System(t)
	const limit, bursts = 2, 8
	ctx := t.Context()
	l := newFloodLab(ctx, t, fmt.Sprintf("{responses: %d}", limit))
	client := api.NewSocketClient(testkit.Socket(l.node.DataDir))
	defer client.Close()
	get := func(path string) string {
		w := httptest.NewRecorder()
		client.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w.Body.String()
	}
	sent, start := bursts*len(l.queries), time.Now()
	for range bursts {
		l.forged.send(l.queries)
	}
	var whole, truncated int
	testkit.Until(t, "each query is answered or counted as dropped", func() bool {
		whole, _ = l.wholeAnswers()
		truncated = int(l.truncated.Load())
		metrics := get("/metrics")
		return strings.Contains(metrics, fmt.Sprintf("pharos_dns_rate_limited_total{action=\"truncated\"} %d\n", truncated)) &&
			strings.Contains(metrics, fmt.Sprintf("pharos_dns_rate_limited_total{action=\"dropped\"} %d\n", sent-whole-truncated))
	})
	if most := limit * int(time.Since(start)/time.Second+1); whole < limit || whole > most || truncated != (sent-whole+1)/2 {
		t.Errorf("%d whole and %d truncated answers to %d queries, want %d to %d, and half of the rest", whole, truncated, sent, limit, most)
	}
	for _, server := range []string{nameServer, resolver, resolver, resolver, resolver} { // more often than the limit allows
		if err := l.lookUp(ctx, server, testkit.Timeout); err != nil {
			t.Errorf("look-up at %s: %v", server, err)
		}
	}
	const event = `"kind":"rate_limit","title":"198.51.100.0/24 exceeded the DNS rate limit of ns1;`
	testkit.Until(t, "an event names the network", func() bool { return strings.Count(get("/v1/events"), event) == 1 })

	l.configure("off")
	if out, err := l.node.Run("reload"); err != nil {
		t.Fatalf("reload: %v\n%s", err, out)
	}
	for range bursts {
		l.forged.send(l.queries)
	}
	testkit.Until(t, "all answers are whole", func() bool { all, _ := l.wholeAnswers(); return all == whole+sent })
}
