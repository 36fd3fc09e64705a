package cloud

import (
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/tier"
)

func TestSwitchoverAndFailback(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	w, city, cloud := newStandby(t)
	w.runPlan(cloud, "switchover")
	w.awaitAnswer("198.18.0.1")
	w.expectFile("/cloud/orders/1", "in the city")

	w.write(map[string]string{"cloud/orders/2": "in the cloud"})
	w.runPlan(city, "failback")
	w.awaitAnswer("203.0.113.10")
	w.expectFile("/city/orders/2", "in the cloud")
}
