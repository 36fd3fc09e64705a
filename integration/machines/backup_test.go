package machines

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

const smallDisk = 8 << 20

func TestBackupOfRunningMachine(t *testing.T) {
	tier.System(t)
	t.Parallel()
	hv, c := hypervisor.Start(t, "a"), newCluster(t)
	m := hv.Define(hypervisor.Spec{Name: "db", Disks: []hypervisor.Disk{{Size: 1 << 30, Data: smallDisk}}}).Boot()
	b := c.addWithTripwire("a", hv, m)
	c.startBackups(b, "vault", "")
	if d, _ := b.latest("vault").Machine.Disk("vdb"); d.Read != smallDisk {
		t.Errorf("the first backup has read %d bytes, expected no holes", d.Read)
	}

	t.Log("only the freeze brings a file to the disk")
	m.Change("vdb", 3, smallDisk)
	m.Exec("echo unsynced >/data/file")
	note, dir := b.run(""), b.restore("vault")
	if d, _ := note.Disk("vdb"); note.Consistency != backup.Frozen || d.Read != 3<<17 {
		t.Errorf("found %+v, expected a frozen guest and 3 blocks of vdb", note)
	}
	hypervisor.Run(t, "e2fsck", "-fn", dir+"/vda.raw")
	must(t, contains(hypervisor.Run(t, "debugfs", "-R", "cat /data/file", dir+"/vda.raw"), "unsynced"))

	t.Log("the node is killed while the guest is frozen")
	m.Change("vdb", 2, smallDisk)
	b.during(procThaw, b.Kill)
	testkit.Until(t, "a thawed guest", func() bool { return !m.Frozen() })
	hv.Virsh("backup-dumpxml", "db")
	b.Start()
	b.run("")

	t.Log("the job of another program stays")
	testkit.WriteFiles(t, hv.Dir, map[string]string{"job.xml": "<domainbackup mode='pull'><server transport='unix' socket='" + hv.Pool + "/other'/></domainbackup>"})
	hv.Virsh("backup-begin", "db", hv.Dir+"/job.xml")
	b.expect(1, "replication run db", "job of another program")
	hv.Virsh("domjobabort", "db")

	t.Log("QEMU is killed, and has not written the bitmaps that it has loaded")
	m.Kill()
	b.run("vda:bitmap_missing vdb:bitmap_missing")
	hv.Virsh("start", "db", "--paused")
	m.Kill()
	b.run("vda:bitmap_broken vdb:bitmap_broken")
	b.expect(0, "backup list db", "READ", "file systems frozen for", "crash-consistent: the machine had crashed", "read in full: the bitmap was broken")
}

func TestBackupOfStoppedMachine(t *testing.T) {
	tier.System(t)
	t.Parallel()
	hv, c := hypervisor.Start(t, "a"), newCluster(t)
	small := hypervisor.Disk{Size: smallDisk, Data: smallDisk / 2}
	m := hv.Define(hypervisor.Spec{
		Name: "db", UEFI: true, Disks: []hypervisor.Disk{small, {Size: smallDisk, Data: 1 << 20, Format: "raw"}, small, small},
		Devices: "<disk type='file' device='cdrom'><source file='/missing.iso'/><target dev='hda'/></disk>" +
			"<interface type='bridge'><source bridge='missing'/></interface>",
	})
	hypervisor.Run(t, "qemu-img", "amend", "-o", "compat=0.10", m.Image("vdd"))
	b := c.addWithTripwire("a", hv, m)
	c.startBackups(b, "vault, second", ", skip_disks: [vde, vdz]")
	b.expect(0, "doctor machines", "each run reads all of vdc", "skip_disks has vdz")
	const always = "vdc:no_bitmaps vdd:no_bitmaps"
	image, dir := m.Image("vdb"), b.restore("vault")
	definition, err := os.ReadFile(dir + "/machine.xml")
	must(t, err)
	must(t, contains(string(definition), "/missing.iso", "bridge='missing'"))
	hypervisor.Run(t, "cmp", dir+"/nvram.fd", m.Variables())
	if _, err := os.Stat(dir + "/vde.raw"); err == nil {
		t.Error("the skipped disk is stored")
	}
	hypervisor.Run(t, "cp", image, c.dir+"/older.qcow2")

	t.Log("each target has its checkpoint; a disk is trimmed and grown")
	b.write("vdb", "write -P 1 5M 64k", "discard 1M 1M", "truncate 16M", "write -P 2 12M 64k")
	b.run(always)
	b.expect(0, "replication run db --to second")
	b.check("second", always)

	t.Log("an image is replaced by an older copy, and a disk is added")
	hypervisor.Run(t, "qemu-img", "resize", c.dir+"/older.qcow2", "16M")
	hypervisor.Run(t, "cp", c.dir+"/older.qcow2", image)
	hv.Virsh("attach-disk", "db", hv.NewDisk("added", small), "vdf", "--config", "--subdriver", "qcow2")
	b.run("vdb:bitmap_missing " + always + " vdf:new_disk")

	t.Log("a change bypasses the bitmap")
	bypassBitmap(t, image)
	b.expect(0, "replication run db --to vault --full")
	if missed := b.check("vault", "*").Missed(); missed != 128<<10 {
		t.Errorf("the full run found %d bytes, expected one block", missed)
	}
	b.expect(0, "status --verbose", "Earlier recovery points of db may lack changes")
	if log, _ := os.ReadFile(hv.Dir + "/db.console"); len(log) > 0 || m.State() != "shut off" {
		t.Errorf("the machine is %s, and its guest has printed %q", m.State(), log)
	}
}

// bypassBitmap changes the first block of a disk in its image.
func bypassBitmap(t *testing.T, image string) {
	t.Helper()
	var extents []struct{ Offset int64 }
	must(t, json.Unmarshal([]byte(hypervisor.Run(t, "qemu-img", "map", "--output=json", image)), &extents))
	f, err := os.OpenFile(image, os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt([]byte("written past QEMU"), extents[0].Offset)
	must(t, errors.Join(err, f.Close()))
}

func TestPatternFindsMachines(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const config = `
sites: {city: {metro: city}}
stores: {vault: {dir: DIR/vault}}
datasets:
  vms: {from: {site: city, machine: ["web-*", "!web-test"MORE]}, to: vault, incremental: 24h}
  own: {from: {site: city, machine: web-own}, to: vault, incremental: 24h}
`
	one, two, c := hypervisor.Start(t, "a"), hypervisor.Start(t, "b"), newCluster(t)
	for _, name := range []string{"web-test", "web-own", "db"} {
		one.Define(hypervisor.Spec{Name: name})
	}
	a, b := c.add("a", "city", one), c.add("b", "city", two)
	c.start(config, "MORE", "")
	a.await("replication status vms", "there is no machine web-*")

	t.Log("each new machine gets a dataset, on whichever host it is")
	image := one.Define(hypervisor.Spec{Name: "web-1"}).Image("vda")
	two.Define(hypervisor.Spec{Name: "web-2"})
	members := func(expected string) {
		t.Helper()
		testkit.Eventually(t, func() error {
			var all []replication.Status
			err := a.decode("replication status", &all)
			found := words.Join(words.Each(all, func(s replication.Status) string { return s.Dataset + " " + string(s.Condition) }), ", ")
			if err == nil && found != expected {
				err = fmt.Errorf("found %q, expected %q", found, expected)
			}
			return err
		})
	}
	members("vms.web-1 in sync, vms.web-2 in sync, own in sync")
	a.expect(0, "doctor machines --verbose", "the machine web-1 is defined here")

	t.Log("a machine that has vanished is not forgotten, also after a restart")
	a.Kill()
	b.Kill()
	one.Virsh("undefine", "web-1", "--checkpoints-metadata")
	c.start(config, "MORE", "")
	a.await("replication status", "vms.web-1")
	a.expect(1, "replication run vms.web-1", `add "!web-1" to from.machine of vms`)

	t.Log("its last recovery point stays until it is discarded")
	two.Virsh("undefine", "web-2", "--checkpoints-metadata")
	testkit.Eventually(t, func() error {
		out, _ := a.Run("replication", "run", "vms.web-2")
		return testkit.Shows(out, "... Its last recovery point is kept ...")
	})
	a.expect(0, "backup list vms.web-2")
	a.expect(1, "replication run vms.web-2 --discard")
	a.expect(1, "backup list vms.web-2", "no recovery points")

	t.Log("after its exclusion, it can still be restored")
	c.configure(config, "MORE", `, "!web-1", "!web-2"`)
	a.expect(0, "reload")
	members("vms blocked, own in sync") // the pattern has no machine left
	dir := testkit.ShortDir(t)
	hypervisor.Own(t, dir)
	a.expect(0, "restore vms.web-1 --to "+dir+"/restored")
	must(t, hypervisor.Compare(image, dir+"/restored/vda.raw"))
	a.expect(1, "backup list vms --config "+a.Config, "expected vms.MACHINE")
}
