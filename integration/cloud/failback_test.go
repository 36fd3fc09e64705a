//go:build soak

package cloud

import "testing"

func TestSwitchoverAndFailback(t *testing.T) {
	w, city, cloud := newStandby(t)
	w.runPlan(cloud, "switchover")
	w.awaitAnswer("198.18.0.1")
	w.expectFile("/cloud/orders/1", "in the city")

	w.write(map[string]string{"cloud/orders/2": "in the cloud"})
	w.runPlan(city, "failback")
	w.awaitAnswer("203.0.113.10")
	w.expectFile("/city/orders/2", "in the cloud")
}
