package databases

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

// testPassedFence writes to the source as an administrator after the promotion. The run must report
// the loss and keep that server, until the command that it names replaces the data.
func testPassedFence(t *testing.T, c *cluster, e engineOfPlan) {
	c.ready("remote", "switchover")
	c.serveApplication("remote", http.StatusServiceUnavailable)
	ended := make(chan string, 1)
	go func() {
		out, err := c.pharos("remote", "", "switchover", "to-remote", "--reason", "CHG-1")
		ended <- fmt.Sprint(out, err)
	}()
	testkit.Eventually(t, func() error {
		r, err := c.lastRun(observer)
		if err == nil && r.Step != "verify" {
			err = fmt.Errorf("found %+v, expected step verify", r)
		}
		return err
	})
	e.sql("city-a", e.passFence)
	c.serveApplication("remote", http.StatusOK)
	out := <-ended
	t.Log(out)
	for _, want := range []string{"Data loss: orders at city-a has transactions that remote lacks", "exit status 3"} {
		if !strings.Contains(out, want) || strings.Contains(out, "Data loss: none") {
			t.Fatalf("expected %q as the only statement", want)
		}
	}
	testkit.Eventually(t, func() error {
		if out, _ := c.pharos("remote", "", "status", "--verbose"); !strings.Contains(out, "lost data: orders at city-a") {
			return fmt.Errorf("found no alarm in\n%s", out)
		}
		return nil
	})
	rebuilt := func() bool { return strings.Contains(strings.Join(e.copies(), " "), "city-a.lost-") }
	if rebuilt() {
		t.Error("city-a was rebuilt, expected that it keeps its data")
	}
	c.ready("remote", "failover")
	_, _ = c.pharos("remote", "yes\n", "failover", "to-remote", "--reason", "CHG-1: repeated by hand") // it may still copy data
	c.ready("city-a", "failback")
	if !rebuilt() {
		t.Errorf("found the copies %q, expected that of city-a", e.copies())
	}
}
