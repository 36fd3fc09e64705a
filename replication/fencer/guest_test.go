package fencer

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/replication"
)

// emptyMachine has no system, so it starts at once and ignores each request to shut down.
const emptyMachine = `<domain type='qemu'><name>web</name><memory unit='MiB'>16</memory><metadata>%s</metadata>
<os><type arch='x86_64' machine='pc'>hvm</type></os><features><acpi/></features>
<devices><controller type='usb' model='none'/><memballoon model='none'/></devices></domain>`

var (
	shutdown = Order{Run: "run-1", Do: Shutdown, Awaited: true}
	pause    = Order{Run: "run-1", Do: Pause, Awaited: true}
	rollback = Order{Run: "run-1", Do: Restart, Awaited: true}
	promoted = Order{Home: Home{"run-1", "remote"}, Restores: []string{"run-1"}}
)

// rig is a node with a real libvirt.
type rig struct {
	t     *testing.T
	hv    *hypervisor.Hypervisor
	cfg   replication.Config
	write func(path string, text []byte) error
}

func newRig(t *testing.T, node string) *rig {
	hv := hypervisor.Start(t, node)
	return &rig{t: t, hv: hv, cfg: configOf(node, t.TempDir(), machine.URI(hv.URI)), write: writeFile}
}

// runningRig has the machine web, which runs and has autostart.
func runningRig(t *testing.T) *rig {
	r := newRig(t, "city-1")
	r.hv.DefineXML(fmt.Sprintf(emptyMachine, ""))
	r.hv.Virsh("start web; autostart web")
	return r
}

// restarted returns the guest of a node that has just started, and has only its journal.
func (r *rig) restarted() *guest {
	g := &guest{file: r.cfg.Folder + "/fences/web.json", write: r.write, log: quiet, cfg: r.cfg, dataset: r.cfg.Datasets[0]}
	g.load()
	return g
}

// execute restarts the node, and reconciles once. It compares the machine with want, and the report with stopped.
func (r *rig) execute(o Order, want string, stopped bool) Status {
	r.t.Helper()
	g := r.restarted()
	g.order = o
	s := g.reconcile(r.t.Context())
	if got := r.machine(); got != want || s.Stopped != stopped || s.Error != "" {
		r.t.Fatalf("found a machine that is %s, and %+v; expected %s, and stopped: %t", got, s, want, stopped)
	}
	return s
}

// machine returns the state according to virsh, such as "running with autostart".
func (r *rig) machine() string {
	state := r.hv.Machine("web").State()
	if strings.Contains(r.hv.Virsh("list --all --autostart --name"), "web") {
		state += " with autostart"
	}
	return state
}

func TestFenceAndRollback(t *testing.T) {
	tier.System(t)
	r := runningRig(t)
	r.execute(Order{}, "running with autostart", false)
	r.execute(rollback, "running with autostart", false)

	t.Log("a planned run never forces the guest, and repeats its request")
	r.execute(shutdown, "running", false)
	g := r.restarted()
	asked := g.journal.Fence.Asked.Add(-askInterval)
	g.journal.Fence.Asked = asked
	g.save()
	r.execute(shutdown, "running", false)
	if !r.restarted().journal.Fence.Asked.After(asked) {
		t.Error("the request to shut down was not repeated")
	}

	t.Log("a rollback starts the guest that has shut down, once")
	r.hv.Virsh("destroy web")
	r.execute(shutdown, "shut off", true)
	if s := r.execute(rollback, "running with autostart", false); s.Unready == "" {
		t.Error("a machine without a guest agent is ready")
	}
	r.hv.Virsh("destroy web")
	r.execute(rollback, "shut off with autostart", false)

	t.Log("a rollback does not start a machine that was shut off before the fence")
	r.execute(shutdown, "shut off", true)
	r.execute(rollback, "shut off with autostart", false)

	t.Log("a failover pauses the guest, and its rollback resumes the same process")
	r.hv.Virsh("start web; autostart web --disable")
	process := r.hv.Virsh("domid web")
	r.execute(pause, "paused", true)
	r.execute(rollback, "running", false)
	if r.hv.Virsh("domid web") != process {
		t.Error("the machine was started again")
	}
}

func TestOtherProgramsDuringAFence(t *testing.T) {
	tier.System(t)
	r := runningRig(t)
	t.Log("the pause of another program is no fence of a planned run, and a rollback does not end it")
	r.hv.Virsh("suspend web")
	r.execute(shutdown, "paused", false)
	r.execute(rollback, "paused with autostart", false)

	t.Log("a guest that starts again after its shutdown is paused")
	r.hv.Virsh("resume web")
	r.execute(shutdown, "running", false)
	r.hv.Virsh("destroy web")
	r.execute(shutdown, "shut off", true)
	r.hv.Virsh("start web; autostart web")
	r.execute(shutdown, "paused", true)
	r.hv.Virsh("resume web")
	r.execute(shutdown, "paused", true)

	t.Log("a run that replaces the first run undoes its fence")
	r.execute(Order{Run: "run-2", Do: Restart, Awaited: true}, "running with autostart", false)
}

func TestShutdownAfterTheRollback(t *testing.T) {
	tier.System(t)
	r := runningRig(t)
	r.execute(shutdown, "running", false)
	r.execute(rollback, "running with autostart", false)
	r.hv.Virsh("destroy web")
	r.execute(rollback, "running with autostart", false)

	t.Log("much later, a shutdown is that of an operator")
	r.execute(shutdown, "running", false)
	g := r.restarted()
	g.journal.Fence.Asked = time.Now().Add(-lateShutdown)
	g.save()
	r.execute(rollback, "running with autostart", false)
	r.hv.Virsh("destroy web")
	r.execute(rollback, "shut off with autostart", false)
}

func TestReplacedMachineStaysStopped(t *testing.T) {
	tier.System(t)
	r := runningRig(t)
	r.execute(pause, "paused", true)
	r.hv.Virsh("resume web; autostart web")
	first := r.execute(promoted, "paused", true)
	if first.Replaced != promoted.Home || first.Intruded.IsZero() || first.Current() {
		t.Fatalf("found %+v, expected a replaced machine that has run", first)
	}
	r.hv.Virsh("resume web")
	if s := r.execute(promoted, "paused", true); !s.Intruded.Equal(first.Intruded) {
		t.Errorf("the alarm began at %v, and after a restart at %v", first.Intruded, s.Intruded)
	}

	t.Log("the rollback of a later run does not start it")
	later := promoted
	later.Run, later.Do, later.Awaited = "run-2", Restart, true
	r.execute(later, "paused", true)
	r.hv.Virsh("destroy web")
	if s := r.execute(later, "shut off", true); !s.Intruded.IsZero() {
		t.Errorf("found %+v, expected no alarm", s)
	}

	t.Log("its host returns, and has started it")
	r.hv.Virsh("autostart web")
	r.hv.PowerOff()
	r.hv.Restart()
	r.hv.Machine("web").AwaitState("running")
	r.execute(promoted, "paused", true)
}

func TestOtherMachinesAreLeftAlone(t *testing.T) {
	tier.System(t)
	r := newRig(t, "remote-2")
	r.hv.DefineXML(fmt.Sprintf(emptyMachine, ""))
	r.hv.Virsh("start web; autostart web")
	for _, o := range []Order{pause, promoted} {
		if s := r.execute(o, "running with autostart", true); s.State != Absent || !s.Namesake {
			t.Errorf("found %+v, expected only a namesake", s)
		}
	}

	t.Log("the restored machine migrates to this hypervisor")
	r.hv.Virsh("destroy web; undefine web")
	r.hv.DefineXML(fmt.Sprintf(emptyMachine, `<origin xmlns="urn:pharos:origin" dataset="web" run="run-1"/>`))
	r.hv.Virsh("start web")
	if s := r.execute(promoted, "running", false); !s.Current() {
		t.Errorf("found %+v, expected the current machine", s)
	}
}

func TestJournalNeverStopsAFence(t *testing.T) {
	tier.System(t)
	r := runningRig(t)
	testkit.WriteFiles(t, r.cfg.Folder, map[string]string{"fences/web.json": `{"fence":`})
	r.write = func(string, []byte) error { return syscall.ENOSPC }
	r.execute(pause, "paused", true)

	t.Log("the journal is stored before the change, so a crash between them loses nothing")
	r.hv.Virsh("resume web; autostart web")
	var before []string
	r.write = func(path string, text []byte) error {
		before = append(before, r.machine())
		return os.WriteFile(path, text, 0o600)
	}
	r.execute(pause, "paused", true)
	if len(before) != 1 || before[0] != "running with autostart" {
		t.Errorf("the journal was written while the machine was %q", before)
	}
}

// TestGuestShutsDownAndReturns uses a Fencer and a real guest. The node and libvirt restart during the fence.
func TestGuestShutsDownAndReturns(t *testing.T) {
	tier.Soak(t, 40*time.Second)
	r := newRig(t, "city-1")
	r.hv.Define(hypervisor.Spec{Name: "web"}).Boot()
	r.hv.Virsh("autostart web")
	r.cfg.Datasets = r.cfg.Datasets[:1]
	await := func(o Order, want string, done func(Status) bool) {
		t.Helper()
		f := New(r.cfg, r.write, func() {}, quiet)
		defer start(t, f)()
		f.Set(map[string]Order{"web": o})
		testkit.Await(t, f.Status, func(all []Status) bool { return len(all) == 1 && all[0].Error == "" && done(all[0]) })
		if got := r.machine(); got != want {
			t.Fatalf("found a machine that is %s, expected %s", got, want)
		}
	}
	await(shutdown, "shut off", func(s Status) bool { return s.Stopped })
	r.hv.Restart()
	await(rollback, "running with autostart", func(s Status) bool { return s.State == machine.Running && s.Unready == "" })
	if err := r.hv.Machine("web").Agent("guest-ping", nil, nil); err != nil {
		t.Errorf("the machine was reported as ready: %v", err)
	}
}
