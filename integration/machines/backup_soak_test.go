package machines

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/scloudstack/pharos/backup"
	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/machine"
)

// TestSoakBackupConsistency has a guest that writes a counter to two file systems in turn, and never syncs them.
func TestSoakBackupConsistency(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	hv, c := hypervisor.Start(t, "a"), newCluster(t)
	m := hv.Define(hypervisor.Spec{Name: "db"})
	for _, device := range []string{"vdb", "vdc"} {
		image := hv.Pool + "/" + device
		hypervisor.Run(t, "mke2fs", "-q", "-t", "ext4", image+".raw", "64M")
		hypervisor.Run(t, "qemu-img", "convert", "-O", "qcow2", image+".raw", image)
		hypervisor.Own(t, image)
		hv.Virsh("attach-disk", "db", image, device, "--config", "--subdriver", "qcow2")
	}
	m.Boot().Exec(`mkdir /b /c; mount /dev/vdb /b; mount /dev/vdc /c
		(i=0; while :; do i=$((i+1)); for d in b c; do echo $i >>/$d/counter; echo $i >/$d/file$((i%500)); done; done) >/dev/null 2>&1 &`)
	b := backups{node: c.add("a", "city", hv), m: m}
	c.startBackups(b, "vault", "")
	last := 0
	for range 20 {
		b.mustRun()
		dir := b.restore("vault")
		var counters [2]int
		for i, device := range []string{"vdb", "vdc"} {
			counters[i] = len(strings.Fields(hypervisor.Run(t, "debugfs", "-R", "cat /counter", dir+"/"+device+".raw")))
		}
		for _, device := range []string{"vda", "vdb", "vdc"} {
			hypervisor.Run(t, "e2fsck", "-fn", dir+"/"+device+".raw")
		}
		note := b.latest("vault").Machine
		t.Logf("counters %v, %s for %v", counters, note.Consistency, note.Frozen)
		if ahead := counters[0] - counters[1]; ahead < 0 || ahead > 1 || counters[0] <= last || note.Consistency != backup.Frozen {
			t.Fatalf("expected a frozen guest, and counters above %d that differ by at most 1", last)
		}
		last = counters[0]
		must(t, os.RemoveAll(dir))
	}
}

// startGuest returns a running machine with a first recovery point.
func startGuest(t *testing.T, more string) backups {
	hv, c := hypervisor.Start(t, "a"), newCluster(t)
	disk := hypervisor.Disk{Size: 64 << 20, Data: smallDisk}
	b := c.addWithTripwire("a", hv, hv.Define(hypervisor.Spec{Name: "db", Disks: []hypervisor.Disk{disk, disk}}).Boot())
	c.startBackups(b, "vault", more)
	return b
}

// awaitThaw waits until the guest is not frozen, and logs the time since a fault.
func (b backups) awaitThaw(since time.Time) {
	b.t.Helper()
	testkit.Until(b.t, "a thawed guest", func() bool { return !b.m.Frozen() })
	b.t.Logf("not frozen %v after the start of the run", time.Since(since).Round(100*time.Millisecond))
}

// whileReading calls act while the job of a run has too much data to end soon.
func (b backups) whileReading(act func()) string {
	b.m.Exec("dd if=/dev/urandom of=/dev/vdc bs=1M count=32 iflag=fullblock oflag=direct conv=fsync")
	var out strings.Builder
	run := b.Command("replication", "run", b.m.Name)
	run.Stdout, run.Stderr = &out, &out
	must(b.t, run.Start())
	testkit.Eventually(b.t, func() error { _, err := b.hv.Try("backup-dumpxml", b.m.Name); return err })
	testkit.Until(b.t, "a thawed guest", func() bool { return !b.m.Frozen() })
	act()
	_ = run.Wait() // the caller checks the output
	return out.String()
}

const slowStore = ", bandwidth: 40Mbit/s"

func TestSoakBackupKills(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	b := startGuest(t, slowStore)
	const reading = 0
	for _, victim := range []struct {
		name          string
		kill, restart func()
		reasons       string
	}{
		{"the node", b.Kill, b.Start, ""},
		{"libvirtd", b.hv.Kill, b.hv.Restart, "*"},
		{"QEMU", b.m.Kill, func() { b.m.Boot() }, "*"},
	} {
		for _, phase := range []uint32{procFreeze, procBackupBegin, procThaw, reading, procBackupXML, procAbortJob, procCheckpointDelete} {
			t.Logf("%s is killed before the call %d", victim.name, phase)
			b.m.Change("vdb", 3, 64<<20)
			began := time.Now()
			if phase == reading {
				b.whileReading(victim.kill)
			} else {
				b.during(phase, victim.kill)
			}
			if victim.name == "the node" {
				b.awaitThaw(began)
			}
			victim.restart()
			b.awaitThaw(began)
			testkit.Eventually(t, b.idle)
			b.m.Change("vdb", 3, 64<<20)
			t.Logf("%+v", b.run(victim.reasons).Disks)
		}
	}
}

func TestSoakBackupFreeze(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	b := startGuest(t, "")

	t.Log("the node hangs")
	b.during(procBackupBegin, func() {
		began := time.Now()
		b.Signal(syscall.SIGSTOP)
		if !b.m.Frozen() {
			t.Error("expected a frozen guest")
		}
		b.awaitThaw(began)
		b.Signal(syscall.SIGCONT)
	})
	b.run("")

	t.Log("the node and its helper are killed")
	b.during(procBackupBegin, func() {
		helpers, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", b.Process().PID))
		for _, file := range helpers {
			text, _ := os.ReadFile(file)
			if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
				must(t, syscall.Kill(pid, syscall.SIGSTOP))
				defer func() { must(t, syscall.Kill(pid, syscall.SIGKILL)) }()
			}
		}
		b.Kill()
	})
	if !b.m.Frozen() {
		t.Error("expected a frozen guest")
	}
	b.Start()
	b.awaitThaw(time.Now())
	b.run("")

	t.Log("another program has frozen the guest")
	b.hv.Virsh("domfsfreeze", "db")
	if note := b.run(""); note.Consistency != backup.CrashConsistent || !b.m.Frozen() {
		t.Errorf("found %+v, expected that the guest stays frozen", note)
	}
	b.hv.Virsh("domfsthaw", "db")

	t.Log("the guest is paused while it is frozen")
	b.during(procThaw, func() { b.hv.Virsh("suspend", "db") })
	b.expect(0, "backup list db", "crash-consistent: the freeze may have ended too early")
	b.await("status --verbose", "file systems of the machine db may be frozen")
	b.hv.Virsh("resume", "db")
	b.awaitThaw(time.Now())

	t.Log("the guest agent hangs for 25 s")
	b.m.Exec("(sleep 1; killall -STOP qemu-ga; sleep 25; killall -CONT qemu-ga) >/dev/null 2>&1 &")
	testkit.Until(t, "a silent agent", func() bool {
		_, err := b.hv.Try("qemu-agent-command", "db", "--timeout", "3", `{"execute":"guest-ping"}`)
		return err != nil
	})
	b.expect(0, "replication run db", "crash-consistent: the guest agent did not answer")
	testkit.Eventually(t, b.idle)
	if note := b.run(""); note.Consistency != backup.Frozen {
		t.Errorf("found %+v after the return of the agent", note)
	}
}

// TestSoakBackupDuringBoot asks for recovery points before the guest agent has started. libvirt would not notice that start
// during the job, nor afterwards.
func TestSoakBackupDuringBoot(t *testing.T) {
	tier.Soak(t, 4*time.Minute)
	b := startGuest(t, ", bandwidth: 16Mbit/s")
	runDuringBoot := func(agentDelay string) {
		b.m.Exec("dd if=/dev/urandom of=/dev/vdc bs=1M count=32 iflag=fullblock oflag=direct conv=fsync") // for a job of 16 s
		b.m.Exec("echo sleep " + agentDelay + " >/start")
		b.m.Shutdown()
		b.m.Start()
		run := b.Command("replication", "run", "db")
		must(t, run.Start())
		b.await("replication status", "waits for the guest agent")
		must(t, run.Wait())
	}
	t.Log("the agent starts late")
	runDuringBoot("8")
	b.m.AwaitAgent()
	if note := b.latest("vault").Machine; note.Consistency != backup.Frozen {
		t.Errorf("found %+v, expected a frozen guest", note)
	}

	t.Log("it never starts, which delays only one recovery point")
	runDuringBoot("1d")
	b.expect(0, "backup list db", "crash-consistent: no guest agent")
	began := time.Now()
	b.mustRun()
	testkit.InTime(t, "the next recovery point", began, time.Since(began), machine.AgentStartTime/2)
}

func TestSoakBackupChanges(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	b := startGuest(t, "")
	hv, m := b.hv, b.m
	step := func(name, reasons string, change func()) {
		t.Log(name)
		change()
		if m.State() == "running" {
			m.Change("vdb", 3, 64<<20)
		}
		b.run(reasons)
	}
	step("a disk is attached only to the running machine", "vdd:new_disk", func() {
		hv.Virsh("attach-disk", "db", hv.NewDisk("added", hypervisor.Disk{Size: smallDisk, Data: 1 << 20}), "vdd", "--subdriver", "qcow2")
	})
	must(t, contains(hypervisor.Run(t, "cat", b.restore("vault")+"/machine.xml"), "added.qcow2"))
	step("it grows", "", func() { hv.Virsh("blockresize", "db", "vdb", "100M"); m.Change("vdb", 8, 100<<20) })
	step("it is trimmed", "", func() { m.Exec("blkdiscard -o 1048576 -l 4194304 /dev/vdb; sync /dev/vdb") })
	step("an external snapshot", "", func() {
		m.Change("vdb", 3, 64<<20)
		hv.Virsh("snapshot-create-as", "db", "s", "--disk-only", "--no-metadata")
	})
	step("it is committed", "vdb:other_image", func() { hv.Virsh("blockcommit", "db", "vdb", "--active", "--pivot") })
	step("the guest is paused", "", func() { m.Change("vdb", 3, 64<<20); hv.Virsh("suspend", "db") })
	step("its memory is saved", "*", func() { hv.Virsh("managedsave", "db", "--running") })
	m.Boot().Exec("test -e /dev/vdd") // only the saved state has it
	step("it is shut down", "*", m.Shutdown)
	if note := b.run(""); note.Consistency != backup.ShutOff {
		t.Errorf("found %+v after the second backup of a machine that was shut down", note)
	}
	step("two disks are exchanged", "vdb:other_image vdc:other_image", func() {
		hv.DefineXML(strings.NewReplacer("'vdb'", "'vdc'", "'vdc'", "'vdb'").Replace(m.XML()))
	})
	step("the node is killed while it has started the machine", "", func() {
		b.during(procBackupXML, b.Kill)
		m.AwaitState("shut off")
		b.Start()
	})
	step("so is libvirtd", "", func() { b.during(procBackupXML, hv.Restart); m.AwaitState("shut off") })
	step("an operator resumes it", "", func() {
		b.during(procBackupXML, func() { hv.Virsh("resume", "db") })
		m.AwaitAgent()
	})
}

func TestSoakBackupScratchSpace(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	b := startGuest(t, ", bandwidth: 8Mbit/s")
	scratch := b.DataDir + "/scratch"
	hypervisor.Run(t, "mount", "-t", "tmpfs", "-o", "size=16M,uid=1,gid=1", "scratch", scratch)
	t.Cleanup(func() { _ = exec.Command("umount", "--lazy", scratch).Run() })
	out := b.whileReading(func() {
		b.m.Exec("for i in $(seq 0 79); do dd if=/dev/zero of=/dev/vdc bs=256k seek=$i count=1 oflag=direct; sleep 0.1; done")
	})
	must(t, contains(out, "are free for the scratch files"))
	must(t, b.idle())
}

// bareMachine runs only its BIOS.
const bareMachine = `<domain type='qemu'><name>%s</name><memory unit='MiB'>32</memory><os><type arch='x86_64' machine='pc'>hvm</type></os>
<devices><controller type='usb' model='none'/>%s</devices></domain>`

func TestSoakBackupHosts(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	c := newCluster(t)
	one, two := hypervisor.Start(t, "one"), hypervisor.Start(t, "two")
	a, b := backups{node: c.add("a", "city", one), m: one.Machine("db")}, backups{node: c.add("b", "city", two), m: two.Machine("db")}
	two.Define(hypervisor.Spec{Name: "db-1"})
	must(t, os.Mkdir(c.dir+"/second", 0o755))
	c.start(backupConfig, "NAME", "db", "TARGETS", "vault", "MORE", "")
	a.await("replication status db", "blocked", "there is no machine db on a or b: did you mean db-1?")

	t.Log("the machine appears")
	one.Define(hypervisor.Spec{Name: "db", Disks: []hypervisor.Disk{{Size: 64 << 20, Data: smallDisk}}}).Boot()
	b.await("replication status db", "in sync", "copied by a")
	a.run("*")

	t.Log("it migrates, and its definition stays behind")
	a.m.Change("vdb", 3, 64<<20)
	text := strings.ReplaceAll(one.Virsh("dumpxml", "db", "--migratable"), one.Dir+"/config", two.Dir+"/config") // the socket of the guest agent
	testkit.WriteFiles(t, c.dir, map[string]string{"moved.xml": text})
	one.Virsh("migrate", "db", two.URI, "--live", "--persistent", "--unsafe", "--migrateuri", "tcp://127.0.0.1", "--xml", c.dir+"/moved.xml")
	b.m.Change("vdb", 3, 64<<20)
	a.await("replication status db", "copied by b")
	t.Logf("%+v", b.run("*").Disks)
	b.m.Change("vdb", 3, 64<<20)
	b.run("")

	t.Log("the node of its host fails: the old definition is not read")
	one.Restart() // libvirt forgets the migration
	b.Kill()
	a.expect(1, "replication run db", "may be on b, which is unreachable")
	b.Start()
	a.await("replication status db", "in sync", "copied by b")

	t.Log("a machine of that name runs on both")
	one.Virsh("undefine", "db", "--checkpoints-metadata")
	one.DefineXML(fmt.Sprintf(bareMachine, "db", ""))
	a.m.Start()
	a.await("status --verbose", "the machine db runs on a and b")
	one.Virsh("destroy", "db")
	a.await("replication status db", "in sync", "copied by b")
}
