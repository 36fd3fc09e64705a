package machines

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/store/storetest"
)

func TestSoakDrillOfThreeMachines(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	drillBesideProduction(t, "shop", "db", "cache", "web")
}

func TestSoakDrillOfGroup(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	drillBesideProduction(t, "site", "cache", "web")
}

func TestSoakDrillFaults(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s, store := newDrillSite(t), storetest.StartServer(t)
	hv := s.city.hv
	hypervisor.Run(t, "mount", "-t", "tmpfs", "-o", "size=2g,uid=1", "pool", hv.Pool) // the tests have their own mounts
	t.Cleanup(func() { hypervisor.Run(t, "umount", "--lazy", hv.Pool) })
	web := hv.Define(hypervisor.Spec{
		Name: "web", Network: s.network, Host: 11, UEFI: true, Disks: []hypervisor.Disk{{Size: 64 << 20, Data: 64 << 20}},
		Devices: "<graphics type='vnc' port='5999'/><rng model='virtio'><backend model='random'>/dev/urandom</backend></rng>" +
			"<filesystem accessmode='squash'><source dir='" + s.dir + "'/><target dir='shared'/></filesystem>",
	})
	// libvirt rejects both settings for an interface of the type udp.
	hv.DefineXML(strings.Replace(web.XML(), "</interface>", "<driver queues='2'/><mtu size='9000'/></interface>", 1))
	s.protect(s.bucket(store, store.URL), "schedule: weekly", "web")
	keep := func() (*hypervisor.Machine, string) {
		s.city.expect(0, "drill shop --keep 1h", "direct is healthy", "the host devices and shared folders of web", "the health of shop (no check of an address")
		_, run, _ := strings.Cut(s.copies()[0], ".drill-")
		return hv.Machine(s.copies()[0]), run
	}
	abort := func(run string) {
		s.city.expect(0, "plan abort "+run)
		s.city.await("plan status "+run, "of the drill is left")
		s.expectNothingLeft()
	}

	t.Log("the store stops, and libvirtd is killed")
	copied, run := keep()
	store.Kill()
	copied.Exec("(sleep 1; sha256sum /dev/vdb >/run/sum) >/dev/null 2>&1 &")
	copied.AwaitState("paused")
	hv.Restart()
	store.Restart(t)
	copied.AwaitState("running")
	if sum := copied.Exec("while pidof sha256sum >/dev/null; do sleep 1; done; cat /run/sum"); !strings.HasPrefix(sum, web.Checksum("vdb")) {
		t.Errorf("found the checksum %q, expected that of the original", sum)
	}
	abort(run)

	t.Log("the pool becomes full")
	_, run = keep()
	hypervisor.Run(t, "fallocate", "-l", "1200M", hv.Pool+"/filler")
	testkit.Await(t, s.copies, func(left []string) bool { return len(left) == 0 })
	abort(run)
	s.city.expect(1, "drill shop", "pool default has only")
	must(t, os.Remove(hv.Pool+"/filler"))

	t.Log("the guest turns itself off")
	hv.DefineXML(strings.Replace(web.XML(), "name=web", "name=web rdinit=/bin/busybox -- poweroff -f", 1))
	s.city.expect(0, "replication run web")
	s.city.expect(1, "drill shop", "web is not ready: it has shut down or crashed")
	s.expectNothingLeft()

	t.Log("the blocks are damaged")
	// The new definition is stored in a small file, which stays intact.
	hv.DefineXML(regexp.MustCompile(` rdinit=[^<]*|<loader.*|<nvram.*`).ReplaceAllString(web.XML(), ""))
	s.city.expect(0, "replication run web")
	must(t, filepath.WalkDir(store.Dir, func(path string, e fs.DirEntry, err error) error {
		if info, _ := os.Stat(path); err == nil && strings.HasPrefix(e.Name(), "p") && info.Size() > 1<<20 {
			return os.WriteFile(path, make([]byte, info.Size()), 0)
		}
		return err
	}))
	s.city.expect(1, "drill shop", "its disk vda is damaged")
	s.expectNothingLeft()
}
