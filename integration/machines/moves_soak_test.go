package machines

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestSoakThreeMachinesThereAndBack also lets the guests check the order: each needs the one before it.
func TestSoakThreeMachinesThereAndBack(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newTwoSites(t, "5m", "cache-1", "app-1", "web-1")
	c := s.startCustomer()
	s.switchOver(c)
	s.move("failback", s.names[0]+" is shut off on hv-r1", "ready at hv-a1", "Former data: "+s.names[0]+".before-shop-")
	s.expectWrites(c, "127.0.86.1")
	s.expectAutostart(s.remote, "disable")
	s.expectAutostart(s.city, "enable")
	for _, name := range s.names[1:] {
		if found, want := s.city.hv.Machine(name).Exec("cat /data/order"), "stop ok\nstart ok\nstop ok\nstart ok"; found != want {
			t.Errorf("%s: found %q, expected %q", name, found, want)
		}
	}
}

// TestSoakRollbackOfMachines has a guest that shuts down only after the rollback. The node of the source is killed meanwhile.
func TestSoakRollbackOfMachines(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newTwoSites(t, "40s", "cache-1", "web-1")
	c, cache, web := s.startCustomer(), s.city.hv.Machine("cache-1"), s.city.hv.Machine("web-1")
	cache.Exec("echo 'until grep -q obey /data/writes; do sleep 1; done' >/stop; sync")
	s.remote.await("switchover shop --dry-run", "No obstacles")

	s.city.hv.Virsh("suspend", "web-1")
	s.remote.await("switchover shop --dry-run", "it is paused on hv-a1")
	s.city.hv.Virsh("resume", "web-1")
	s.remote.await("switchover shop --dry-run", "No obstacles")

	testkit.Start(t, nil, s.remote.Command("switchover", "shop", "--reason", "test"), testkit.NewLog(t, "switchover"))
	web.AwaitState("shut off")
	s.city.Kill()
	s.city.Start()
	s.awaitRun("rolled back", "cache-1 on hv-a1", "web-1 is running on hv-a1")
	s.expectAutostart(s.city, "enable")
	s.expectWrites(c, "127.0.86.1")
	process := s.city.hv.Virsh("domid", "cache-1")
	_, _ = hypervisor.Get("http://" + s.address(0) + "/cgi-bin/write?obey") // the guest may shut down before it answers
	testkit.Until(t, "another start of cache-1", func() bool { return cache.State() == "running" && s.city.hv.Virsh("domid", "cache-1") != process })
	cache.AwaitAgent()
	s.expectWrites(c, "127.0.86.1")
	if found := s.remote.hv.Machines(); len(found) > 0 {
		t.Errorf("found %s at the target, expected no machines", found)
	}
}

// TestSoakSavedMachine saves the memory of a guest in both ways. A planned run would lose the writes in it.
func TestSoakSavedMachine(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newTwoSites(t, "5m", "web-1")
	hv, file := s.city.hv, s.city.hv.Dir+"/memory"
	for _, commands := range [][2][]string{{{"managedsave", "web-1"}, {"start", "web-1"}}, {{"save", "web-1", file}, {"restore", file}}} {
		s.remote.await("switchover shop --dry-run", "No obstacles")
		hv.Virsh(commands[0]...)
		s.remote.await("switchover shop --dry-run", "its memory is saved on hv-a1")
		s.remote.expect(1, "switchover shop --reason test", "its memory is saved on hv-a1")
		hv.Virsh(commands[1]...)
	}

	t.Log("a backup replaces libvirt's reason for the end of the machine")
	s.remote.await("switchover shop --dry-run", "No obstacles")
	hv.Virsh("save", "web-1", file)
	s.city.expect(0, "replication run web-1", "paused or saved")
	s.city.Kill() // its next report is newer than the backup
	s.city.Start()
	s.city.await("switchover shop --dry-run", "its memory is saved on hv-a1")
	hv.Virsh("restore", file)
	s.remote.await("switchover shop --dry-run", "No obstacles")
	s.move("switchover")
}

// TestSoakLiveOnlyDevices attaches devices without --config. The last recovery point of a planned run would lack them.
func TestSoakLiveOnlyDevices(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newTwoSites(t, "5m", "web-1")
	hv, small := s.city.hv, hypervisor.Disk{Size: smallDisk, Format: "raw"}
	const mac, ready = "52:54:00:00:00:99", "No obstacles"
	refusedUntilDefined := func(device string, attach ...string) {
		t.Helper()
		hv.Virsh(attach...)
		s.city.expect(0, "doctor machines", "a shutdown would remove "+device)
		s.remote.await("switchover shop --dry-run", "a shutdown on hv-a1 would remove "+device)
		hv.Virsh(append(attach, "--config")...)
		s.remote.await("switchover shop --dry-run", ready)
	}
	s.remote.await("switchover shop --dry-run", ready)
	refusedUntilDefined("vdb", "attach-disk", "web-1", hv.NewDisk("added", small), "vdb")
	refusedUntilDefined(mac, "attach-interface", "web-1", "bridge", s.network.Bridge, "--model", "virtio", "--mac", mac)

	t.Log("the definition has another image for a disk")
	used := hv.NewDisk("used", small)
	hv.Virsh("attach-disk", "web-1", hv.NewDisk("stale", small), "vdc", "--config")
	hv.Virsh("attach-disk", "web-1", used, "vdc")
	s.remote.await("switchover shop --dry-run", "would remove vdc")
	s.remote.expect(1, "switchover shop --reason test", "would remove vdc")
	hv.Virsh("detach-disk", "web-1", "vdc", "--config")
	hv.Virsh("attach-disk", "web-1", used, "vdc", "--config")

	t.Log("an external snapshot changes both definitions, and a disk for the next start loses nothing")
	hv.Machine("web-1").Exec("until test -e /dev/vdc; do sleep 0.1; done; echo written | dd of=/dev/vdc conv=fsync")
	hv.Virsh("snapshot-create-as", "web-1", "s", "--disk-only", "--no-metadata")
	hv.Virsh("attach-disk", "web-1", hv.NewDisk("next", small), "vdd", "--config")
	s.move("switchover")
	must(t, contains(s.remote.hv.Machine("web-1").Exec("head -qn 1 /dev/vd[b-d] | tr -d '\\0'"), "written"))
}

// TestSoakFirmwareObstacle has a build of UEFI that the target can neither use nor replace. No request of a customer may fail.
func TestSoakFirmwareObstacle(t *testing.T) {
	tier.Soak(t, 3*time.Minute)
	s := newTwoSites(t, "5m", "web-1")
	web, folder := s.city.hv.Machine("web-1"), s.city.hv.Dir
	// The first backup must have ended: it would hold the machine, once that is shut off.
	s.remote.await("switchover shop --dry-run", "No obstacles")
	web.Shutdown()
	hypervisor.Run(t, "cp", "/usr/share/OVMF/OVMF_CODE.fd", "/usr/share/OVMF/OVMF_VARS.fd", folder)
	const firmware = "<loader readonly='yes' type='pflash'>%s/OVMF_CODE.fd</loader><nvram template='%[1]s/OVMF_VARS.fd'>%[1]s/web-1_VARS.fd</nvram></os>"
	s.city.hv.DefineXML(strings.Replace(web.XML(), "</os>", fmt.Sprintf(firmware, folder), 1))
	web.Boot()
	s.city.expect(0, "backup run web-1")

	c := s.startCustomer()
	s.expectWrites(c, "127.0.86.1")
	before, process := c.failed.Load(), s.city.hv.Virsh("domid", "web-1")
	s.remote.await("switchover shop --dry-run", "outside of the usual folders", "no equal build")
	s.remote.expect(1, "switchover shop --reason test", "no equal build")
	s.expectWrites(c, "127.0.86.1")
	if failed := c.failed.Load() - before; failed > 0 || s.city.hv.Virsh("domid", "web-1") != process {
		t.Errorf("found %d failed requests and the machine %s, expected that it has never stopped", failed, web.State())
	}
}

// TestSoakFailoverOfMachines loses the source, which returns and starts its machines by itself.
func TestSoakFailoverOfMachines(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newTwoSites(t, "5m", "cache-1", "web-1")
	s.remote.await("switchover shop --dry-run", "No obstacles")
	s.city.Kill()
	s.city.hv.PowerOff()
	s.remote.await("failover shop --dry-run", "hv-a1 is unreachable")
	out, err := s.remote.RunWith(strings.NewReader("yes\n"), "failover", "shop", "--reason", "fire")
	t.Log(out)
	must(t, err)
	must(t, contains(out, "cache-1 at city accepts no writes (hv-a1 is unreachable since"))
	s.awaitRun("web-1 by confirmation", "2 of 2 machines are ready at hv-r1", "all disks are local")

	s.city.hv.Restart()
	s.city.hv.Machine("web-1").AwaitState("running")
	s.city.Start()
	for _, name := range s.names {
		s.city.hv.Machine(name).AwaitState("paused")
	}
	t.Log(s.remote.await("status --verbose", "replaced machine web-1 ran on hv-a1"))
	s.expectAutostart(s.city, "disable")

	c := s.startCustomer()
	s.expectWrites(c, "127.0.86.2")
	// A guest that boots misses the first requests to shut down.
	s.remote.hv.Machine("web-1").Exec("echo 'rm /start; sync; sleep 25' >/start; sync")
	s.remote.hv.Virsh("reset", "web-1")
	s.move("failback", "2 of 2 machines are ready at hv-a1")
	s.expectWrites(c, "127.0.86.1")
}
