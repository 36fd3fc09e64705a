package machines

import (
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/tier"
)

// libvirt 9 crashes if a backup job has a disk that another running machine can write.
func TestSharedDiskIsRefused(t *testing.T) {
	tier.System(t)
	t.Parallel()
	hv, c := hypervisor.Start(t, "a"), newCluster(t)
	disk := func(device, image, more string) string {
		return strings.Replace(hypervisor.DiskXML(device, image, "raw"), "</disk>", more+"</disk>", 1)
	}
	raw := hypervisor.Disk{Size: smallDisk, Format: "raw"}
	skipped, readOnly, data := hv.NewDisk("skipped", raw), hv.NewDisk("read-only", raw), hv.NewDisk("data", raw)
	harmless := disk("vdb", skipped, "<shareable/>") + disk("vdc", readOnly, "<readonly/><shareable/>")
	m := hv.Define(hypervisor.Spec{Name: "db", Devices: harmless + disk("vdd", data, "")})
	hv.Define(hypervisor.Spec{Name: "peer", Devices: harmless})
	hv.Virsh("start", "db", "--paused")
	hv.Virsh("start", "peer", "--paused")
	b := backups{node: c.add("a", "city", hv), m: m}
	c.startBackups(b, "vault", ", skip_disks: [vdb]")
	b.expect(0, "doctor machines", "vdc and vdd under other names")
	refused := func(cause string) {
		t.Helper()
		b.expect(1, "replication run db", cause, "skip_disks")
		b.expect(1, "doctor machines", cause, "skip_disks")
		must(t, b.idle())
	}

	t.Log("another definition has the image, as a volume of its pool")
	volume := "<disk type='volume'><source pool='default' volume='" + strings.TrimPrefix(data, hv.Pool+"/") + "'/><target dev='vdb'/></disk>"
	hv.Define(hypervisor.Spec{Name: "spare", Devices: volume})
	refused("spare can write vdd")
	hv.Virsh("undefine", "spare")
	b.mustRun()

	t.Log("two running machines get a shareable disk")
	shared := hv.NewDisk("shared", raw)
	for _, name := range []string{"db", "peer"} {
		hv.Virsh("destroy", name)
		hv.Virsh("attach-disk", name, shared, "vde", "--config", "--mode", "shareable")
		hv.Virsh("start", name, "--paused")
	}
	refused("peer can write vde")

	t.Log("the machine is shut off, and the other writer may be on another host")
	hv.Virsh("destroy", "db")
	hv.Virsh("destroy", "peer")
	hv.Virsh("undefine", "peer")
	refused("other machines can write vde")
}
