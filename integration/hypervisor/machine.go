package hypervisor

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// Spec describes a machine. Its first disk, vda, has the guest's system. The zero value of each field
// but Name suits most tests.
type Spec struct {
	Name    string
	Disks   []Disk   // vdb, vdc and so on
	Network *Network // nil: no network interface
	Host    byte     // the last byte of its address; 0: 10
	NoAgent bool     // the guest shuts down by ACPI, and Exec does not work
	UEFI    bool     // it boots several times slower
	Devices string   // more elements for <devices>
}

// Machine is a name on a hypervisor. No machine needs to have it.
type Machine struct {
	Name string

	h *Hypervisor
}

// Machine returns the machine with a name, such as one that Pharos defines.
func (h *Hypervisor) Machine(name string) *Machine { return &Machine{Name: name, h: h} }

const domain = `<domain type='qemu'><name>%s</name><memory unit='MiB'>192</memory>
<os><type arch='x86_64' machine='pc'>hvm</type>%s
<kernel>%s/kernel</kernel><initrd>%[3]s/initrd</initrd><cmdline>%s</cmdline></os>
<features><acpi/></features>
<devices><controller type='usb' model='none'/><memballoon model='none'/>%s</devices></domain>`

// HostElements lists the elements by which each machine uses files of its host, for the key allow of a place.
const HostElements = "os/kernel, os/initrd, devices/serial=file, devices/console=file"

// kernelOptions leave out work that is slow under emulation, and checks of timers that fail on a busy host.
const kernelOptions = "console=ttyS0 quiet mitigations=off no_timer_check tsc=reliable nowatchdog cryptomgr.notests init_on_alloc=0 " +
	"audit=0 lsm=capability initcall_blacklist=tracer_init_tracefs,trace_eval_init,ftrace_check_for_weak_functions,init_kprobe_trace," +
	"load_system_certificate_list,crypto_kdf108_init,blake2s_mod_init,slab_sysfs_init"

// guestFolder has the kernel and the system disk. It is a part of the Debian root of the tests.
const guestFolder = "/usr/local/share/pharos-guest"

// Define creates the disks of a machine in the pool, and defines it. It does not start it.
func (h *Hypervisor) Define(s Spec) *Machine {
	h.t.Helper()
	guest := guestFolder
	image := h.Pool + "/" + s.Name + "-vda.qcow2"
	Run(h.t, "install", "-m", "644", "-o", User, "-g", User, guest+"/system.qcow2", image)
	devices := DiskXML("vda", image, "qcow2") + s.Devices
	for i, d := range s.Disks {
		device := fmt.Sprintf("vd%c", 'b'+i)
		devices += DiskXML(device, h.NewDisk(s.Name+"-"+device, d), d.format())
	}
	devices += fmt.Sprintf("<serial type='file'><source path='%s/%s.console'/></serial>", h.Dir, s.Name)
	options, firmware := kernelOptions+" name="+s.Name, ""
	if s.NoAgent {
		options += " agent=no"
	} else {
		devices += "<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/></channel>"
	}
	if n := s.Network; n != nil {
		options += fmt.Sprintf(" address=%s/24 gateway=%s", n.Address(cmp.Or(s.Host, 10)), n.Gateway.Addr())
		devices += "<interface type='bridge'><source bridge='" + n.Bridge + "'/><model type='virtio'/><rom enabled='no'/></interface>"
	}
	if s.UEFI {
		firmware = "<loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader><nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'>" +
			h.Dir + "/" + s.Name + "_VARS.fd</nvram>"
	}
	h.DefineXML(fmt.Sprintf(domain, s.Name, firmware, guest, options, devices))
	h.Virsh("pool-refresh", "default")
	return h.Machine(s.Name)
}

// DefineXML defines a machine, or changes its definition.
func (h *Hypervisor) DefineXML(text string) {
	h.t.Helper()
	file := h.Dir + "/" + rand.Text() + ".xml"
	must(h.t, os.WriteFile(file, []byte(text), 0o600))
	h.Virsh("define", file)
	must(h.t, os.Remove(file))
}

// Start starts the machine without waiting for its guest.
func (m *Machine) Start() *Machine {
	m.h.t.Helper()
	m.h.Virsh("start", m.Name)
	return m
}

// Boot starts the machine, and waits for its guest agent.
func (m *Machine) Boot() *Machine {
	m.h.t.Helper()
	m.Start().AwaitAgent()
	return m
}

// AwaitAgent waits until the guest agent answers. The web server has then started too.
func (m *Machine) AwaitAgent() {
	m.h.t.Helper()
	testkit.Eventually(m.h.t, func() error { return m.Agent("guest-ping", nil, nil) })
}

// Shutdown shuts the guest down, and waits until the machine is shut off.
func (m *Machine) Shutdown() {
	m.h.t.Helper()
	m.h.Virsh("shutdown", m.Name)
	m.AwaitState("shut off")
}

// Kill ends QEMU with SIGKILL, and waits until libvirtd has noticed it.
func (m *Machine) Kill() {
	m.h.t.Helper()
	kill(m.h.t, m.h.state+"/"+m.Name+".pid")
	m.AwaitState("shut off")
}

// State returns "running", "paused", "shut off" or another state of virsh, or the text of its error.
func (m *Machine) State() string {
	state, err := m.h.Try("domstate", m.Name)
	if err != nil {
		return err.Error()
	}
	return state
}

// AwaitState waits for a State.
func (m *Machine) AwaitState(state string) {
	m.h.t.Helper()
	testkit.Await(m.h.t, m.State, func(found string) bool { return found == state })
}

// XML returns the present definition.
func (m *Machine) XML() string {
	m.h.t.Helper()
	return m.h.Virsh("dumpxml", m.Name)
}

// Variables returns the path of the UEFI variables.
func (m *Machine) Variables() string {
	m.h.t.Helper()
	return regexp.MustCompile(`>(.*)</nvram>`).FindStringSubmatch(m.XML())[1]
}

// Checkpoints returns the names of the machine's checkpoints.
func (m *Machine) Checkpoints() []string {
	m.h.t.Helper()
	return strings.Fields(m.h.Virsh("checkpoint-list", m.Name, "--name"))
}

// Frozen reports whether the guest's file systems are frozen.
func (m *Machine) Frozen() bool {
	m.h.t.Helper()
	var status string
	testkit.Eventually(m.h.t, func() error { return m.Agent("guest-fsfreeze-status", nil, &status) })
	return status == "frozen"
}

// Agent sends a command to the guest agent. arguments and result may be nil.
func (m *Machine) Agent(command string, arguments map[string]any, result any) error {
	request, err := json.Marshal(struct {
		Execute   string         `json:"execute"`
		Arguments map[string]any `json:"arguments,omitempty"`
	}{command, arguments})
	if err != nil {
		return err
	}
	out, err := m.h.Try("qemu-agent-command", m.Name, "--timeout", "60", string(request))
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), &struct{ Return any }{result})
}

// Try runs a shell script in the guest, and returns its output without surrounding space. It waits while
// the guest is frozen or paused. A process in the background must redirect its output.
func (m *Machine) Try(script string) (string, error) {
	var started struct{ PID int }
	err := testkit.Poll{}.Until(func() error {
		return m.Agent("guest-exec", map[string]any{"path": "/bin/sh", "arg": []string{"-ec", script}, "capture-output": true}, &started)
	})
	if err != nil {
		return "", err
	}
	var status struct {
		Exited           bool
		ExitCode, Signal int
		Out              []byte `json:"out-data"`
		Err              []byte `json:"err-data"`
	}
	err = testkit.Poll{Every: 50 * time.Millisecond}.Until(func() error {
		if err := m.Agent("guest-exec-status", map[string]any{"pid": started.PID}, &status); err != nil || status.Exited {
			return err
		}
		return errors.New("the script is still running")
	})
	if err == nil && status.ExitCode+status.Signal != 0 {
		err = fmt.Errorf("exit code %d, signal %d: %s%s", status.ExitCode, status.Signal, status.Out, status.Err)
	}
	if err != nil {
		err = fmt.Errorf("%s in %s: %w", script, m.Name, err)
	}
	return strings.TrimSpace(string(status.Out)), err
}

// Exec is Try, but an error fails the test.
func (m *Machine) Exec(script string) string {
	m.h.t.Helper()
	out, err := m.Try(script)
	must(m.h.t, err)
	return out
}

func newUUID() string {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // it never fails
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
