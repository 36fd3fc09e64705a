package machines

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/restorer"
	"github.com/scloudstack/pharos/store/storetest"
)

// repairSite is a node with the machine web, which is shut off, and the plan repair, which restores it in place.
type repairSite struct {
	*node
	dir   string // of the configuration
	web   *hypervisor.Machine
	s3    *storetest.Server
	admit atomic.Pointer[func(*http.Request) bool] // decides on the requests to the store; nil admits all
}

// repairConfig has a service only because a plan needs one. The proxy of the store stands in for it.
const repairConfig = `sites: {city: {metro: city}}
stores: {vault: VAULT}
services: {shop: {names: [www.shop.example.], check: {tcp: {port: S3PORT}}, endpoints: [{site: city, address: 127.0.0.1}]}}
plans: {repair: {from: [city], to: city, services: [shop], datasets: [web]}}
datasets:
  web: {from: {site: city, machine: web}, to: vault, incremental: 24h, full: 1000h, restore: {node: hv-a1, pool: default, allow: [GUEST] PLACE}}
`

// newRepairSite waits for the first recovery point. place has more keys of the place.
func newRepairSite(t *testing.T, spec hypervisor.Spec, place string) *repairSite {
	c, hv := newCluster(t), hypervisor.Start(t, "city")
	spec.Name = "web"
	s := &repairSite{node: c.add("hv-a1", "city", hv), dir: c.dir, web: hv.Define(spec), s3: storetest.StartServer(t)}
	proxy := s.s3.Guarded(t, func(r *http.Request) bool { admit := s.admit.Load(); return admit == nil || (*admit)(r) })
	c.start(repairConfig, "VAULT", c.bucket(s.s3, proxy), " PLACE", place, "S3PORT", proxy[strings.LastIndex(proxy, ":")+1:])
	s.await("replication status", "in sync")
	return s
}

// packs returns the files of the store with the blocks of disks.
func (s *repairSite) packs() (all []string) {
	must(s.t, filepath.WalkDir(s.s3.Dir, func(file string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && strings.HasPrefix(e.Name(), "p") && len(e.Name()) > 32 {
			all = append(all, file)
		}
		return nil // the server removes its temporary files
	}))
	return all
}

// storeChange makes a second recovery point, in which one block of vdb at 24 MiB differs. It returns the new packs.
func (s *repairSite) storeChange() []string {
	before := s.packs()
	hypervisor.Run(s.t, "qemu-io", "-c", "write -P 7 24M 4k", s.web.Image("vdb"))
	s.expect(0, "replication run web")
	return slices.DeleteFunc(s.packs(), func(file string) bool { return slices.Contains(before, file) })
}

// readChange makes the guest read the block of storeChange in the background.
func (s *repairSite) readChange() {
	s.web.Exec("(sleep 1; dd if=/dev/vdb bs=4k skip=6144 count=1 iflag=direct | tr '\\7' x >/run/part; mv /run/part /run/read) >/dev/null 2>&1 &")
}

// expectChange waits for the result of readChange. The guest must have seen no error.
func (s *repairSite) expectChange() {
	s.t.Helper()
	if found := s.web.Exec("until [ -e /run/read ]; do sleep 0.1; done; cat /run/read; ! dmesg | grep 'I/O error'"); found != strings.Repeat("x", 4096) {
		s.t.Errorf("the guest has read %q", found)
	}
}

// repair starts a run, and returns when its machine is ready.
func (s *repairSite) repair(flags ...string) *restorer.TaskStatus {
	s.t.Helper()
	last := s.awaitPlace(func(restorer.Status) bool { return true }).Task
	command := s.Command(append([]string{"restore", "--plan", "repair", "--reason", "test"}, flags...)...)
	command.Stdin = strings.NewReader("yes\n")
	process := testkit.Start(s.t, nil, command, testkit.NewLog(s.t, "restore"))
	return s.awaitPlace(func(p restorer.Status) bool {
		ready := p.Task != nil && (last == nil || p.Task.Run != last.Run) && p.Task.Boot != nil && !p.Task.Boot.Ready.IsZero()
		if !ready {
			must(s.t, testkit.WhileRunning(process, func() error { return nil })())
		}
		return ready
	}).Task
}

func (s *repairSite) awaitPlace(condition func(restorer.Status) bool) restorer.Status {
	s.t.Helper()
	var status struct{ Places []restorer.Status }
	testkit.Eventually(s.t, func() error {
		status.Places = nil
		if err := s.decode("status", &status); err != nil || len(status.Places) == 1 && condition(status.Places[0]) {
			return err
		}
		return fmt.Errorf("found the places %+v", status.Places)
	})
	return status.Places[0]
}

func (s *repairSite) awaitLocal() {
	s.t.Helper()
	s.awaitPlace(func(p restorer.Status) bool { return len(p.Exports) == 0 })
	if xml := s.web.XML() + s.hv.Virsh("dumpxml", "web", "--inactive"); strings.Contains(xml, "protocol='nbd'") {
		s.t.Fatalf("a disk still has its backing store: %s", xml)
	}
}

// TestGuestOutlastsStoreAndNode withholds one block, so that the copy can't end before the test has done its work.
func TestGuestOutlastsStoreAndNode(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: 2 << 30, Data: 32 << 20}}}, ", cpus: 2, memory: 160MiB")
	withheld, source, uuid := s.storeChange(), s.web.Image("vdb"), s.hv.Virsh("domuuid", "web")
	s.admit.Store(new(func(r *http.Request) bool {
		return !slices.ContainsFunc(withheld, func(file string) bool { return path.Base(file) == path.Base(r.URL.Path) })
	}))

	task := s.repair()
	must(t, contains(s.web.XML(), uuid, ">2</vcpu>", ">163840</memory>"))
	if former := s.hv.Machine("web.before-" + task.Run); task.Former != former.Name || former.Image("vdb") != source {
		t.Errorf("found the former machine %q, expected %s with its disks", task.Former, former.Name)
	}
	s.await("status --verbose", "DEPEND ON A STORE", "vault is unavailable", task.Former)
	s.readChange()
	t.Log(s.await("status --verbose", "is paused: vault is unavailable"))

	s.Kill()
	s.admit.Store(nil)
	s.Start()
	s.expectChange()
	s.awaitLocal()
	s.web.Kill() // the copy must be on the disk, although the guest has never flushed it
	must(t, hypervisor.Compare(source, s.web.Image("vdb")))
	if info, err := os.Stat(s.web.Image("vdb")); err != nil || info.Size() > 64<<20 {
		t.Errorf("found %v (%v), expected a thin image", info, err)
	}
}

// TestThinDiskIsCopiedWithoutItsHoles has data at both ends and in the middle of a disk, as a file system does. The guest
// writes into a hole before the copy gets there.
func TestThinDiskIsCopiedWithoutItsHoles(t *testing.T) {
	tier.System(t, tier.AlsoBench)
	if !tier.Measuring() {
		t.Parallel()
	}
	size := tier.Size[int64](128<<30, 1<<40)
	s := newRepairSite(t, hypervisor.Spec{Disks: []hypervisor.Disk{{Size: size, Data: 8 << 20}}}, "")
	source := s.web.Image("vdb")
	hypervisor.Run(t, "qemu-io", "-c", fmt.Sprintf("write -P 7 %d 8k", size/2-4096), "-c", fmt.Sprintf("write -P 8 %d 4k", size-4096), source)
	s.expect(0, "replication run web")

	began := time.Now()
	task := s.repair()
	s.web.Exec(fmt.Sprintf("dd if=/dev/zero bs=4k count=1 | tr '\\0' x | dd of=/dev/vdb bs=4k seek=%d conv=fsync", size/4096*3/4))
	s.awaitLocal()
	t.Logf("RESULT %d GiB: started %v after the order, and copied %v after the guest was ready", size>>30, task.Boot.Started.Sub(began), time.Since(task.Boot.Ready))
	s.Kill() // the backup of the step protect would start the machine paused, and so lock its images
	s.web.Kill()
	hypervisor.Run(t, "qemu-io", "-c", fmt.Sprintf("write -P 0x78 %d 4k", size*3/4), source)
	must(t, hypervisor.Compare(source, s.web.Image("vdb")))
	hypervisor.Run(t, "qemu-img", "check", s.web.Image("vdb"))
}
