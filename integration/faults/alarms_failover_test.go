package faults

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestShortFailoverKeepsItsID has a failover just before an outage, as two sites that fail at once
// can have by chance. Its sender is killed before delivery, which makes its site unreachable.
func TestShortFailoverKeepsItsID(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	t.Parallel()
	c := newNotified(t)
	c.r.setDown(true)
	c.Site("city-a").KillBalancers()
	c.Eventually(20*time.Second, c.Answers(steered, "203.0.113.20", c.a))
	c.Site("city-b").KillBalancers()
	var tried event
	c.Eventually(20*time.Second, func() error {
		rejected := c.r.find(func(e event) bool { return e.Cause == "failover" })
		if len(rejected) == 0 {
			return errors.New("the receiver has not rejected the failover yet")
		}
		tried = rejected[0]
		return nil
	})
	c.Node(tried.Node).Kill9()
	c.r.setDown(false)
	c.Eventually(40*time.Second, c.r.count(1, "site/city-a", "raised"))
	c.Eventually(20*time.Second, func() error {
		told := c.r.find(func(e event) bool { return e.accepted && strings.Contains(e.Alarm, tried.Alarm) })
		if len(told) != 1 || told[0].ID != tried.ID {
			return fmt.Errorf("expected %+v once from another node, received %+v", tried, told)
		}
		return nil
	})
}
