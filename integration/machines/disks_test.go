package machines

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

// lastPoint returns the note of the latest recovery point of a machine.
func (n *node) lastPoint(dataset string) (note backup.MachineNote, sent int64) {
	n.t.Helper()
	var found struct{ Points []backup.Point }
	must(n.t, n.decode("backup list "+dataset, &found))
	return *found.Points[0].Machine, found.Points[0].Sent
}

// TestRestoreWithoutLibvirt changes and trims a thin disk of 1 TiB, and restores it when its node and hypervisor are gone,
// and all objects of its locked bucket are deleted.
func TestRestoreWithoutLibvirt(t *testing.T) {
	tier.System(t)
	t.Parallel()
	hv, c := hypervisor.Start(t, "city"), newCluster(t)
	image := hv.Define(hypervisor.Spec{Name: "web-1", Disks: []hypervisor.Disk{{Size: 1 << 40, Data: 8 << 20}}}).Image("vdb")
	n := c.add("hv-a1", "city", hv)
	s3 := storetest.StartVersionedServer(t)
	bucket := s3.LockedSettings(t, "vault")
	hypervisor.Run(t, "cp", bucket.CredentialsFile, c.dir+"/s3.credentials")
	c.start(`sites: {city: {metro: city}}
stores: {vault: {s3: {endpoint: "ENDPOINT", bucket: BUCKET, credentials_file: s3.credentials}, lock: 1d}}
datasets: {web-1: {from: {site: city, machine: web-1}, to: vault, skip_disks: [vda]}}`, "ENDPOINT", s3.URL, "BUCKET", bucket.Bucket)
	n.await("replication status", "in sync")
	hypervisor.Run(t, "qemu-io", "-d", "unmap", "-c", "write -P 1 1000k 4k", "-c", "write -P 2 900G 64k", "-c", "discard 4M 1G", image)
	n.expect(0, "replication run web-1")
	if note, _ := n.lastPoint("web-1"); note.Read() != 256<<10 || note.Disks[0].Data != 4<<20+128<<10 {
		t.Errorf("found %+v, expected that two blocks were read", note)
	}
	n.expect(1, "replication compare web-1", "pharos replication run web-1 --full")

	n.Kill()
	hv.PowerOff()
	config, to := " --config "+n.Config+" --as-of "+storetest.EndSecond().Format(time.RFC3339), c.dir+"/restored"
	attacker := storetest.Attacker{T: t, Client: s3.Client(t), Bucket: bucket.Bucket}
	attacker.Delete(attacker.Keys("")...)
	storetest.DeleteVersions(t, attacker.Client, bucket.Bucket, "")
	n.expect(0, "backup ls web-1"+config, "machine.xml", "1.1 TB", "vdb.raw")
	n.expect(0, "restore web-1 --to "+to+config, "Restored 2 files", "sparse raw images")
	must(t, hypervisor.Compare(image, to+"/vdb.raw"))
	info, err := os.Stat(to + "/vdb.raw")
	must(t, err)
	if used := info.Sys().(*syscall.Stat_t).Blocks * 512; used > 8<<20 {
		t.Errorf("found an image that uses %d bytes", used)
	}
	definition, err := os.ReadFile(to + "/machine.xml")
	must(t, err)
	must(t, contains(string(definition), "<name>web-1</name>"))
}

// TestLostListsAreStoredAgain damages the lists of a disk. The next incremental run must not store the same damage.
func TestLostListsAreStoredAgain(t *testing.T) {
	tier.System(t)
	t.Parallel()
	hv, c := hypervisor.Start(t, "city"), newCluster(t)
	image := hv.Define(hypervisor.Spec{Name: "web-1", Disks: []hypervisor.Disk{{Size: 96 << 20, Data: 64 << 20}}}).Image("vdb")
	n := c.add("hv-a1", "city", hv)
	c.start(`sites: {city: {metro: city}}
stores: {vault: {dir: vault}}
datasets: {web-1: {from: {site: city, machine: web-1}, to: vault, skip_disks: [vda]}}`)
	n.await("replication status", "in sync")
	packs, err := filepath.Glob(c.dir + "/vault/web-1/q*")
	must(t, err)
	size := func(path string) int64 {
		info, err := os.Stat(path)
		must(t, err)
		return info.Size()
	}
	must(t, os.Remove(slices.MaxFunc(packs, func(a, b string) int { return cmp.Compare(size(a), size(b)) }))) // the others have manifests
	must(t, os.RemoveAll(n.DataDir+"/recovery"))                                                              // the cache
	n.expect(0, "replication run web-1")
	n.expect(0, "restore web-1 --to "+c.dir+"/restored")
	must(t, hypervisor.Compare(image, c.dir+"/restored/vdb.raw"))
	n.expect(0, "backup list web-1", "damaged")
}

func TestDiskThatShrankAndGrew(t *testing.T) {
	tier.Soak(t, 30*time.Second)
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: 32 << 20, Data: 32 << 20}}}, "")
	image, to := s.web.Image("vdb"), testkit.ShortDir(t)
	hypervisor.Own(t, to)
	hypervisor.Run(t, "qemu-img", "resize", "--shrink", image, "28M")
	hypervisor.Run(t, "qemu-img", "resize", image, "32M")
	s.expect(0, "replication run web")
	s.expect(0, "restore web --to "+to+"/restored")
	must(t, hypervisor.Compare(image, to+"/restored/vdb.raw"))
}
