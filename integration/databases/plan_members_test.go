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

// testMemberDown moves the service while city-b is down, and the commits of city-a wait for it.
func testMemberDown(t *testing.T, c *cluster, e engineOfPlan) {
	c.ready("remote", "switchover")
	if e.name == "mariadb" {
		e.sql("city-a", "SET GLOBAL rpl_semi_sync_master_timeout = 3600000")
	}
	l := startLoad(t, "member-down", 20, e.followDNS())
	l.more(t)
	_ = c.link("city-b", c.network.unplug)
	e.killServer("city-b")
	c.nodes["city-b"].Kill()
	e.listFault(c, fault{name: "city-b is down", visible: "1. orders at city-b accepts no writes (replica, unreachable"})
	out, err := c.pharos("remote", "yes\n", "switchover", "to-remote", "--reason", "CHG-12")
	t.Log(out)
	for _, want := range []string{"shop: now at remote.", "Data loss: none", "orders at city-b is unreachable"} {
		if err != nil || !strings.Contains(out, want) {
			t.Fatalf("found no %q, %v", want, err)
		}
	}
	l.more(t)
	members := startChecker(t, e, "members")
	e.start("city-b")
	_ = c.link("city-b", c.network.plug)
	c.nodes["city-b"].Launch()
	c.ready("city-a", "failback")
	l.stop()
	members.stop()
	members.check()
	e.complete(l)
}
