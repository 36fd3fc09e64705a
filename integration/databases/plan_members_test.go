package databases

import (
	"strings"
	"testing"
	"time"
)

// testCatchUp loses city-a while remote receives nothing, and city-b applies nothing. The failover must
// keep every row that city-b has received.
func testCatchUp(t *testing.T, c *cluster, e engineOfPlan) {
	c.ready("remote", "switchover")
	l := startLoad(t, "catch-up", 20, e.followDNS())
	l.more(t)
	e.network.unplug("remote", "replicas")
	l.more(t)
	e.sql("city-b", e.statements.stopReplay)
	l.more(t)
	l.stop()
	e.network.unplug("city-a", "replicas")
	e.killServer("city-a")
	e.network.plug("remote", "replicas")
	if rows, _ := l.lost(e.rows("remote")); len(rows) == 0 {
		t.Fatal("remote has all rows, expected that it is behind")
	}
	accept := []string{"--break-glass", "data-loss"} // the node at remote could not measure meanwhile
	c.ready("remote", "failover", accept...)
	input := late{strings.NewReader("yes\nyes\n"), time.Now().Add(confirmAfter)}
	out, _ := c.nodes["remote"].RunWith(input, append([]string{"failover", "to-remote", "--reason", "INC-11"}, accept...)...) // city-a has no copy
	t.Log(out)
	for _, want := range []string{"orders at remote has caught up with city-b", "shop: now at remote."} {
		if !strings.Contains(out, want) {
			t.Errorf("found no %q", want)
		}
	}
	if err := l.missing(e.rows("remote")); err != nil {
		t.Error(err)
	}
}
