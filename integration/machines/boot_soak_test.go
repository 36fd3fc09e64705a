package machines

import (
	"crypto/md5"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/restorer"
)

func isPackRead(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(path.Base(r.URL.Path), "p")
}

// busyGuest reads random blocks of vdb and writes them back, which makes QEMU read the rest of their clusters.
const busyGuest = `(until [ -e /run/end ]; do b=$(( (RANDOM * 32768 + RANDOM) %% %d ))
dd if=/dev/vdb of=/run/block bs=4k skip=$b count=1 iflag=direct && dd if=/run/block of=/dev/vdb bs=4k seek=$b oflag=direct || echo $b >>/run/errors
echo $b $(md5sum </run/block) >>/run/reads; sleep 0.2; done; touch /run/ended) >/dev/null 2>&1 &`

// TestSoakFaultsDuringCopy kills the node and the store ten times each, and libvirtd once, while the disks are copied.
func TestSoakFaultsDuringCopy(t *testing.T) {
	tier.Soak(t, 5*time.Minute)
	const size, rounds = 1 << 30, 10
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: size, Data: size, Format: "raw"}}}, "")
	source := s.web.Image("vdb")
	var line sync.Mutex
	s.admit.Store(new(func(r *http.Request) bool {
		if isPackRead(r) { // at most 20 MiB/s
			line.Lock()
			defer line.Unlock()
			time.Sleep(50 * time.Millisecond)
		}
		return true
	}))
	s.repair()
	s.web.Exec(fmt.Sprintf(busyGuest, size/4096))
	var done int64
	progress := func() {
		p := s.awaitPlace(func(p restorer.Status) bool {
			if len(p.Exports) == 0 {
				t.Fatal("the copy has ended before the faults")
			}
			return p.Exports[0].DoneBytes > done && !p.Exports[0].Paused && p.Exports[0].State == "reading"
		})
		done = p.Exports[0].DoneBytes
		if jobs := s.hv.Virsh("qemu-monitor-command", s.web.Name, `{"execute": "query-block-jobs"}`); strings.Count(jobs, `"stream"`) > 1 {
			t.Errorf("found %s, expected one block pull at a time", jobs)
		}
		s.web.AwaitState("running")
	}
	outage := func(what string, begin, end func()) {
		progress()
		begin()
		s.web.AwaitState("paused")
		end()
		since := time.Now()
		progress()
		t.Logf("RESULT %s: the guest and the copy go on after %.1f s, at %d MiB", what, time.Since(since).Seconds(), done>>20)
	}
	for range rounds {
		outage("node", s.Kill, s.Start)
		outage("store", s.s3.Kill, func() { s.s3.Restart(t) })
	}
	s.hv.Restart()
	s.admit.Store(nil)
	s.awaitLocal()

	reads := s.web.Exec("touch /run/end; until [ -e /run/ended ]; do sleep 0.1; done; sync; cat /run/reads; test ! -e /run/errors; ! dmesg | grep 'I/O error'")
	disk, err := os.Open(source)
	must(t, err)
	defer disk.Close()
	for read := range strings.Lines(reads) {
		var block int64
		data := make([]byte, 4096)
		_, err := fmt.Sscan(read, &block)
		must(t, err)
		_, err = disk.ReadAt(data, block*4096)
		must(t, err)
		must(t, contains(read, fmt.Sprintf("%x", md5.Sum(data))))
	}
	t.Logf("RESULT %d reads of the guest were right", strings.Count(reads, "\n")+1)
	must(t, hypervisor.Compare(source, s.web.Image("vdb")))
}

// awaitEnd waits for the first recovery point after a run, which freezes the guest.
func (s *repairSite) awaitEnd(run string) {
	s.t.Helper()
	s.await("plan status "+run+" -o json", `"state": "done"`)
}

// damage overwrites packs, and returns a function that repairs them.
func damage(t *testing.T, packs []string) (repair func()) {
	intact := map[string]string{}
	for _, file := range packs {
		data, err := os.ReadFile(file)
		must(t, err)
		intact[file] = string(data)
		must(t, os.WriteFile(file, make([]byte, len(data)), 0o644))
	}
	return func() {
		for file, data := range intact {
			must(t, os.WriteFile(file, []byte(data), 0o644))
		}
	}
}

// TestSoakDamagedBlock follows the advice of the alarm. The machine that it replaces keeps its recovery point.
func TestSoakDamagedBlock(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: 64 << 20, Data: 32 << 20}}}, "")
	first := s.web.Checksum("vdb")
	repair := damage(t, s.storeChange())
	var stored struct{ Points []backup.Point }
	must(t, s.decode("backup list web", &stored))
	earlier := stored.Points[1].ShownTime().UTC().Format(time.DateTime)

	damaged := s.repair()
	s.await("status --verbose", "disk vdb of web has a damaged block", earlier)
	s.readChange() // the guest has run until now
	s.await("status --verbose", "is paused: a block of vdb is damaged")
	s.Kill()
	s.Start()
	t.Log(s.await("status --verbose", "is paused: a block of vdb is damaged"))
	s.web.AwaitState("paused") // the node has resumed it once, because its own absence may have paused it
	for range 20 {
		time.Sleep(200 * time.Millisecond)
		if s.web.State() != "paused" {
			t.Fatal("the guest does not stay paused")
		}
	}

	second := s.repair("--at", earlier)
	t.Log(s.await("status", second.Former+"  hv-a1  "))
	s.awaitPlace(func(p restorer.Status) bool { return len(p.Exports) == 1 && p.Exports[0].Run == damaged.Run })
	if s.web.Checksum("vdb") != first {
		t.Error("the disk is not that of the earlier recovery point")
	}

	// The former machine may have writes that an operator needs.
	repair()
	s.awaitEnd(second.Run)
	s.web.Shutdown()
	s.web = s.hv.Machine(second.Former).Boot()
	s.readChange()
	s.expectChange()
	s.awaitLocal()
}

// TestSoakObstaclesAndUEFI starts a machine that has more than disks.
func TestSoakObstaclesAndUEFI(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	network := hypervisor.NewNetwork(t)
	const devices = "<disk type='file' device='cdrom'><source file='/usr/share/OVMF/OVMF_VARS_4M.fd'/><target dev='hdc'/></disk><graphics type='vnc' port='5987'/>"
	s := newRepairSite(t, hypervisor.Spec{UEFI: true, Network: network, Devices: devices}, ", memory: 60000GiB, networks: {"+network.Bridge+": br-gone}")
	// As with virt-install, libvirt chooses the firmware.
	s.hv.DefineXML(regexp.MustCompile(`(?s)<os>(.*)<loader.*<nvram[^>]*>`).ReplaceAllString(s.web.XML(), "<os firmware='efi'>$1<nvram>"))
	s.web.Boot() // the firmware writes its variables
	variables := s.web.Variables()
	s.web.Shutdown()
	const mark = "not from the template"
	file, err := os.OpenFile(variables, os.O_WRONLY, 0)
	must(t, err)
	_, err = file.WriteAt([]byte(mark), 0x40000) // the event log of the 4 MB layout, which OVMF does not use
	must(t, errors.Join(err, file.Close()))
	s.expect(0, "replication run web")
	before, mac := hypervisor.Checksum(t, variables), strings.Fields(s.hv.Virsh("domiflist", "web"))[4]
	s.hv.Virsh("pool-destroy", "default")
	t.Log(s.await("failover repair --dry-run", "no active pool default", "no bridge br-gone", "of free memory"))

	s.hv.Virsh("pool-start", "default")
	hypervisor.Run(t, "sed", "-i", "s/60000GiB/192MiB/; s/br-gone/"+network.Stretch().Bridge+"/", s.dir+"/pharos.yaml")
	s.expect(0, "reload")
	s.awaitPlace(func(p restorer.Status) bool {
		return len(p.Host.Pools) > 0 && slices.Contains(p.Host.Bridges, p.Place.Networks[network.Bridge])
	})
	task := s.repair()
	must(t, contains(s.web.XML(), mac, "web."+task.Run+".nvram"))
	if hypervisor.Checksum(t, variables) != before {
		t.Error("the variables of the former machine have changed")
	}
	restored, err := os.ReadFile(s.hv.Pool + "/web." + task.Run + ".nvram")
	if err != nil || !strings.Contains(string(restored), mark) {
		t.Errorf("the variables are not those of the source (%v)", err)
	}
	_, err = hypervisor.Get("http://" + network.Address(10).String() + "/health")
	must(t, err)
}

// newStuckCopy restores a machine to a pool that is nearly full, which keeps the copy from starting. It also returns the
// former image of vdb, and the folder of the pool.
func newStuckCopy(t *testing.T) (_ *repairSite, source, pool string) {
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: 32 << 20, Data: 32 << 20}}}, "")
	source, pool = s.web.Image("vdb"), testkit.ShortDir(t)
	hypervisor.Run(t, "mount", "-t", "tmpfs", "-o", "size=200M", "pool", pool)
	t.Cleanup(func() { hypervisor.Run(t, "umount", "--lazy", pool) })
	hypervisor.Run(t, "fallocate", "-l", "182M", pool+"/filler")
	s.hv.Virsh("pool-define-as small dir --target " + pool + "; pool-autostart small; pool-start small")
	hypervisor.Run(t, "sed", "-i", "s/pool: default/pool: small/", s.dir+"/pharos.yaml")
	s.expect(0, "reload")
	s.awaitPlace(func(p restorer.Status) bool { return p.Host.Pools["small"].Free > 0 })
	s.repair()
	s.await("status --verbose", "its pool is nearly full")
	return s, source, pool
}

var backingStores = regexp.MustCompile(`(?s)<backingStore type='network'.*?</backingStore>`)

// TestSoakCrashAtTheEndOfACopy has a crash after the copy of the first disk. After a second crash, with all disks copied and
// none flushed, the machine starts before the node.
func TestSoakCrashAtTheEndOfACopy(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s, source, pool := newStuckCopy(t)
	attached := func() bool { return len(backingStores.FindAllString(s.web.XML(), -1)) == 2 }
	s.web.Kill()
	s.hv.DefineXML(strings.Replace(s.web.XML(), backingStores.FindString(s.web.XML()), "", 1))
	testkit.Until(t, "the backing store of the first disk", attached)

	s.Kill()
	s.hv.DefineXML(backingStores.ReplaceAllString(s.web.XML(), ""))
	s.hv.Virsh("start", "web", "--paused")
	must(t, os.Remove(pool+"/filler"))
	s.Start()
	s.await("status --verbose", "blocks can read as zeros")
	s.web.Kill()
	testkit.Until(t, "both backing stores", attached)
	s.web.Boot()
	s.awaitLocal()
	must(t, hypervisor.Compare(source, s.web.Image("vdb")))
}

// TestSoakFullPoolAndCrash lets the host fail just as libvirt has removed the backing stores, and none of the copied blocks has reached the disk.
func TestSoakFullPoolAndCrash(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s, source, pool := newStuckCopy(t)
	s.web.Kill()
	s.Kill()
	s.hv.DefineXML(backingStores.ReplaceAllString(s.web.XML(), ""))
	records, err := filepath.Glob(s.DataDir + "/restores/*.export")
	must(t, err)
	hypervisor.Run(t, "sed", "-i", `s/"host_boot":"/&former-/`, records[0])
	must(t, os.Remove(pool+"/filler"))
	s.Start()
	s.web.AwaitAgent()
	s.awaitLocal()
	must(t, hypervisor.Compare(source, s.web.Image("vdb")))
}

// TestSoakMachineThatCannotStart first has a definition that libvirt rejects, which the dry run finds.
// Then QEMU can't write its log, which only the start before the fence finds.
func TestSoakMachineThatCannotStart(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	s := newTwoSites(t, "40s", "web-1")
	configure := func(edit string) {
		hypervisor.Run(t, "sed", "-i", edit, s.dir+"/pharos.yaml")
		for _, n := range s.nodes {
			n.expect(0, "reload")
		}
	}
	configure("s/node: hv-r1, pool: default/&, cpus: 4096/")
	s.remote.await("switchover shop --dry-run", "libvirt rejects its definition")
	s.remote.expect(1, "switchover shop --reason test", "libvirt rejects its definition")

	configure("s/, cpus: 4096//")
	logs := s.remote.hv.Dir + "/cache/libvirt/qemu/log"
	must(t, os.RemoveAll(logs))
	must(t, os.WriteFile(logs, nil, 0o644))
	s.remote.await("switchover shop --dry-run", "No obstacles")
	s.remote.expect(1, "switchover shop --reason test", "web-1 would not start")
	s.awaitRun("rolled back", "web-1 is running on hv-a1")
	testkit.Until(t, "an empty pool", func() bool { return s.remote.hv.Virsh("vol-list", "default") == "" })
}

func medianOf(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}

// TestBenchBoot compares boots and copies from a store with 40 ms for each request with local boots and with restores.
func TestBenchBoot(t *testing.T) {
	tier.Bench(t)
	const size, rounds = 1 << 30, 3
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: size, Data: size}}}, "")
	s.admit.Store(new(func(*http.Request) bool { time.Sleep(40 * time.Millisecond); return true }))
	folder := testkit.ShortDir(t)
	hypervisor.Own(t, folder)
	var local, ready, restore, copied []time.Duration
	var task *restorer.TaskStatus
	for range rounds {
		if task != nil {
			s.awaitEnd(task.Run)
			s.web.Shutdown()
			must(t, os.Remove(s.hv.Machine(task.Former).Image("vdb")))
		}
		began := time.Now()
		s.expect(0, "restore web --to "+folder+"/restored")
		restore = append(restore, time.Since(began))
		must(t, os.RemoveAll(folder+"/restored"))
		hypervisor.Run(t, "sync")

		began = time.Now()
		s.web.Boot()
		local = append(local, time.Since(began))
		s.web.Shutdown()

		task = s.repair()
		ready = append(ready, task.Boot.Ready.Sub(task.Boot.Started))
		t.Logf("RESULT %d GiB: local boot %v, ready %v", size>>30, local, ready)
		s.awaitLocal()
		copied = append(copied, time.Since(task.Boot.Ready))
		t.Logf("RESULT restore %v, copy %v", restore, copied)
	}
	if medianOf(ready) > 2*medianOf(local) || medianOf(copied) > 2*medianOf(restore) {
		t.Error("expected at most twice the time of a local boot, and of a restore")
	}
}

// TestBenchBootOfPeer restores a machine with virtnbdrestore from a local folder, and boots it.
func TestBenchBootOfPeer(t *testing.T) {
	tier.Bench(t)
	const size = 1 << 30
	hv := hypervisor.Start(t, "city")
	web := hv.Define(hypervisor.Spec{Name: "web", Disks: []hypervisor.Disk{{Size: size, Data: size}}}).Boot()
	folder := testkit.ShortDir(t)
	hypervisor.Own(t, folder)
	run := func(program string, args ...string) {
		hypervisor.Run(t, slices.Concat(hypervisor.AsUser(), []string{"env", "HOME=" + folder, program, "-U", hv.URI, "--user", "none", "--password", "none", "-f", folder + "/nbd", "-n"}, args)...)
	}
	run("virtnbdbackup", "-d", "web", "-o", folder+"/backup", "-S", folder, "-l", "copy")
	web.Shutdown()
	must(t, os.Remove(web.Image("vdb")))
	hypervisor.Run(t, "sync")
	began := time.Now()
	run("virtnbdrestore", "-i", folder+"/backup", "-o", folder+"/restored")
	for _, disk := range []string{"vda", "vdb"} {
		must(t, os.Rename(folder+"/restored/"+path.Base(web.Image(disk)), web.Image(disk)))
	}
	web.Boot()
	t.Logf("RESULT %d GiB: virtnbdrestore and a boot: %v", size>>30, time.Since(began))
}
