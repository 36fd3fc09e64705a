package machines

import (
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/tier"
)

const configWithoutPlan = `sites: {city: {metro: city}}
stores: {vault: {dir: DIR/vault}}
datasets:
  web: {from: {site: city, machine: web}, to: vault, incremental: 24h, restore: {node: hv-a1, pool: default, allow: [GUEST]}}
`

// TestRestoreWithoutAPlan returns a running guest to its recovery point. Its later write must stay in the former machine.
func TestRestoreWithoutAPlan(t *testing.T) {
	tier.System(t)
	t.Parallel()
	c := newCluster(t)
	hv := hypervisor.Start(t, "city")
	web := hv.Define(hypervisor.Spec{Name: "web"}).Boot()
	web.Exec("echo intact >/data/file; sync")
	n := c.add("hv-a1", "city", hv)
	c.start(configWithoutPlan)
	n.await("replication status", "in sync")
	web.Exec("echo encrypted >/data/file; sync")

	n.await("restore web --dry-run", "No obstacles.")
	out, err := n.RunWith(strings.NewReader("no\n"), "restore", "web", "--reason", "test")
	if err == nil {
		t.Fatalf("found a success, expected no restore without consent:\n%s", out)
	}
	must(t, contains(out, "not confirmed"))
	must(t, contains(web.Exec("cat /data/file"), "encrypted"))

	out, err = n.RunWith(strings.NewReader("yes\n"), "restore", "web", "--reason", "test")
	must(t, err)
	t.Log(out)
	web.AwaitAgent()
	must(t, contains(web.Exec("cat /data/file"), "intact"))
	n.await("plan status", "done")
	if xml := web.XML(); strings.Contains(xml, "protocol='nbd'") {
		t.Errorf("the run is done, but a disk still has its backing store: %s", xml)
	}

	machines := hv.Machines()
	i := slices.IndexFunc(machines, func(name string) bool { return strings.HasPrefix(name, "web.before-") })
	if i < 0 {
		t.Fatalf("found the machines %q, expected the former web among them", machines)
	}
	former := hv.Machine(machines[i])
	former.AwaitState("shut off")
	raw := t.TempDir() + "/vda.raw"
	hypervisor.Run(t, "qemu-img", "convert", former.Image("vda"), raw)
	must(t, contains(hypervisor.Run(t, "debugfs", "-R", "cat /data/file", raw), "encrypted"))
}
