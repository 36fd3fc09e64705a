package cloud

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const restoredInTheCloud = `    ttl: 1s
    endpoints:
      - {site: city-a, address: 203.0.113.10}
      - {site: cloud, host: lb.elb.example}
stores:
  vault: {dir: DIR/vault, site: cloud, shared: true}
encryption: {key_file: recovery.key}
datasets:
  orders:
    from: {node: a1, path: DIR/city/orders}
    to: vault
    incremental: 10s
    retention: {last: 10}
    restore: [{node: a1, path: DIR/city/orders}, {node: c1, path: DIR/cloud/orders}]
plans:
  to-cloud: {from: [city-a], to: cloud, services: [shop], datasets: [orders], hooks: {start: {exec: [DIR/start, "{to}"]}}}
`

// startHook creates the name of the load balancer. The resolver still has NXDOMAIN in its cache then.
const startHook = `#!/bin/sh
[ "$1" = cloud ] || exit 0
printf 'server 10.0.0.1 5301\nzone elb.example.\nadd lb.elb.example. 5 A 198.18.0.1\nsend\n' | knsupdate
`

// newStandby returns a world whose shop runs in the city, and is ready for the plan.
func newStandby(t *testing.T) (w *world, city, cloud *testkit.Node) {
	t.Parallel()
	w = newWorld(t)
	w.addAddresses("198.18.0.1")
	w.write(map[string]string{"start": startHook, "city/orders/1": "in the city", "vault/.keep": "", "cloud/.keep": ""})
	w.must(os.Chmod(w.dir+"/start", 0o700))
	w.must(exec.Command("age-keygen", "-o", w.dir+"/recovery.key").Run())
	w.startNodes("metro: far, role: standby", restoredInTheCloud)
	city, cloud = w.nodes[0], w.nodes[2]
	w.awaitAnswer("203.0.113.10")
	w.awaitOutput(city, `"state": "absent"`, "status", "-o", "json")
	if out, _ := city.Run("status", "--verbose"); strings.Contains(out, "standby of") || strings.Contains(out, "lb.elb.example") {
		t.Errorf("found an alarm for a name that the plan creates:\n%s", out)
	}
	testkit.Eventually(t, func() error { _, err := cloud.Run("switchover", "to-cloud", "--dry-run"); return err })
	return w, city, cloud
}

// runPlan starts a run once its dry run passes, and confirms its question.
func (w *world) runPlan(n *testkit.Node, command string) {
	w.t.Helper()
	testkit.Eventually(w.t, func() error { _, err := n.Run(command, "to-cloud", "--dry-run"); return err })
	out, err := n.RunWith(strings.NewReader("yes\n"), command, "to-cloud", "--reason", "test")
	w.must(err)
	w.t.Log(out)
}

func (w *world) expectFile(name, want string) {
	w.t.Helper()
	if text, err := os.ReadFile(w.dir + name); err != nil || string(text) != want {
		w.t.Fatalf("%s: found %q and %v, expected %q", name, text, err, want)
	}
}

// Without quorum, the node in the cloud must write the addresses alone.
func TestFailoverAfterTheLossOfTheCity(t *testing.T) {
	tier.System(t)
	w, city, cloud := newStandby(t)
	city.Kill()
	w.nodes[1].Kill()
	w.removeAddresses("203.0.113.10")
	w.t.Log(w.awaitOutput(cloud, "pharos failover to-cloud", "status"))
	w.runPlan(cloud, "failover")
	w.must(w.answers(servers[2], "198.18.0.1"))
	w.expectFile("/cloud/orders/1", "in the city")
}
