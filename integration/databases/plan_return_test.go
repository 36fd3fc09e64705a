package databases

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// testReturn returns from a site where the service fails after the promotion, with the command that the run offers. The
// hook that stops applications there fails too. The long form returns in both directions.
func testReturn(t *testing.T, c *cluster, e engineOfPlan) {
	for i := range tier.Size(1, 4) {
		if i%2 == 1 && !c.atRemote() {
			c.ready("remote", "switchover")
			c.must("remote", "", "switchover", "to-remote", "--reason", "CHG-1")
		}
		kind, site, back := "switchover", "remote", "failback to-remote --unplanned"
		if c.atRemote() {
			kind, site, back = "failback", "city-a", "failover to-remote"
		}
		e.returnFrom(c, kind, site, back)
	}
	if tier.Long() {
		e.returnToSurvivor(c)
	}
}

func (e engineOfPlan) returnFrom(c *cluster, kind, site, back string) {
	e.t.Helper()
	c.ready(site, kind)
	e.removeCopies()
	writes := startLoad(e.t, "return-"+kind, 20, e.followDNS())
	writes.more(e.t)
	reached := c.setHook("fence", waitingHook)
	ended := make(chan string, 1)
	go func() {
		out, _ := c.pharos(site, "", kind, "to-remote", "--reason", "CHG-1") // it is replaced
		ended <- out
	}()
	testkit.Eventually(e.t, func() error {
		if len(ended) > 0 {
			e.t.Fatalf("the %s ended before its fence:\n%s", kind, <-ended)
		}
		return reached()
	})
	c.serveApplication(site, http.StatusServiceUnavailable)
	c.touch("go")
	testkit.Eventually(e.t, func() error {
		out, err := c.pharos(site, "", "plan", "status")
		if err == nil && !strings.Contains(out, "pharos "+back) {
			err = fmt.Errorf("found no command to return in\n%s", out)
		}
		return err
	})
	c.setHook("fence", "exit 7")
	out, err := c.pharos(observer, "yes\n", append(strings.Fields(back), "--reason", "shop fails at "+site)...) // it still copies data
	for _, want := range []string{"all changes made at " + site + " since", "exit status 7", "shop: now at "} {
		if !strings.Contains(out, want) {
			e.t.Fatalf("found no %q, %v, in\n%s", want, err, out)
		}
	}
	e.t.Logf("pharos %s\n%s", back, out)
	<-ended
	writes.more(e.t)
	writes.stop()
	e.complete(writes)
	c.must(observer, "", "plan", "status")
	c.setHook("fence", "")
	c.serveApplication(site, http.StatusOK)
}

// returnToSurvivor loses the site to which the service had moved, together with the first one of the plan. The replica at
// the other one has the data.
func (e engineOfPlan) returnToSurvivor(c *cluster) {
	e.t.Helper()
	if !c.atRemote() {
		c.ready("remote", "switchover")
		c.must("remote", "", "switchover", "to-remote", "--reason", "CHG-1")
	}
	c.ready("city-a", "failback")
	e.removeCopies()
	lost := []string{"remote", "city-a"}
	for _, site := range lost {
		for network := range networks {
			e.network.unplug(site, network)
		}
		e.killServer(site)
	}
	for _, node := range append(slices.Clone(lost), owner) { // clients still run on the host of the owner
		c.nodes[node].Kill()
	}
	flags := []string{"--unplanned", "--break-glass", "data-loss"}
	c.ready("city-b", "failback", flags...)
	input := late{strings.NewReader("yes\nyes\n"), time.Now().Add(confirmAfter)}
	out, err := c.nodes["city-b"].RunWith(input, append([]string{"failback", "to-remote", "--reason", "INC-10: flood"}, flags...)...)
	if !strings.Contains(out, "shop: now at city-b") {
		e.t.Fatalf("expected that shop is at city-b, found %v\n%s", err, out)
	}
	e.t.Log(out)
	for _, site := range lost {
		e.start(site)
		for network := range networks {
			e.network.plug(site, network)
		}
	}
	for _, node := range append(slices.Clone(lost), owner) {
		c.nodes[node].Launch()
	}
	c.readmit("city-b", "city-a", "remote")
	writes := startLoad(e.t, "survivor", 20, e.at("city-b"))
	writes.more(e.t)
	writes.stop()
	e.complete(writes)
}

// readmit gives the order on a node, and waits until no node has a lost site. Nodes that are still
// starting make the result partial. The order is then in force, and a second one would be rejected.
func (c *cluster) readmit(node string, lost ...string) {
	c.t.Helper()
	testkit.Eventually(c.t, func() error {
		out, err := c.pharos(node, "", append([]string{"site", "readmit", "--reason", "INC-10: dry again"}, lost...)...)
		if strings.Contains(out, "pharos: partially applied") {
			c.t.Log(out)
			return nil
		}
		return err
	})
	type site struct{ State string }
	for node := range c.nodes {
		testkit.Eventually(c.t, func() error {
			var list []site
			out, err := c.pharos(node, "", "site", "list", "-o", "json")
			if err == nil {
				err = json.Unmarshal([]byte(out), &list)
			}
			if err == nil && (len(list) == 0 || slices.Contains(list, site{"lost"})) {
				err = fmt.Errorf("%s: found %s, expected no lost site", node, out)
			}
			return err
		})
	}
}
