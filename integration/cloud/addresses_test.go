package cloud

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// cloudFirst prefers the load balancer in the cloud.
const cloudFirst = `    ttl: 5s
    endpoints:
      - {site: cloud, host: lb.elb.example}
      - {site: city-a, address: 203.0.113.10}
`

// expectNoFailover fails the test unless all nodes still follow the first move.
func (w *world) expectNoFailover() {
	w.t.Helper()
	for _, n := range w.nodes {
		if out, err := n.Run("explain", steered); err != nil || !strings.Contains(out, "move, number 1 at") {
			w.t.Errorf("expected the first move: %v\n%s", err, out)
		}
	}
}

func TestAnswersFollowTheAddresses(t *testing.T) {
	tier.System(t)
	t.Parallel()
	w := newWorld(t)
	w.addAddresses("198.18.0.1", "198.18.0.2", "198.18.0.3")
	w.must(w.publish("198.18.0.1", "198.18.0.2", "198.18.0.9", "127.0.0.1")) // nothing has 198.18.0.9
	w.startNodes("metro: city", cloudFirst)
	w.awaitAnswer("198.18.0.1", "198.18.0.2")
	t.Log(w.awaitOutput(w.nodes[0], "lb.elb.example resolves to 127.0.0.1", "status", "--verbose"))

	w.must(w.publish("198.18.0.3"))
	w.removeAddresses("198.18.0.1")
	w.awaitOutput(w.nodes[0], "198.18.0.3", "explain", steered)
	w.removeAddresses("198.18.0.2")
	w.awaitAnswer("198.18.0.3")
	t.Log(w.awaitOutput(w.nodes[1], "addresses changed", "explain", steered))
	w.expectNoFailover()

	w.must(w.unbound.Kill())
	for _, n := range w.nodes {
		n.Stop(time.Minute)
	}
	w.nodes[1].Start()
	w.must(w.answers(servers[1], "198.18.0.3"))
}
