// Package systemd boots a Debian with systemd in QEMU, for tests of the units, their control groups, and the Ansible role.
// A test needs the mark tier.Needs with Peer or HostsPeer. Without KVM, a boot takes about a minute.
package systemd

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
)

// Peer is the script in integration/peers that builds the disk of the guest.
const Peer = "systemd-guest"

// Address is that of the guest in its own network, which leads nowhere.
const Address = "10.0.2.15"

const (
	kernelFolder = "/usr/local/share/pharos-guest"
	// The options leave out work that is slow under emulation, and checks of timers that fail on a busy host.
	emulationOptions = "console=ttyS0 quiet mitigations=off no_timer_check tsc=reliable nowatchdog cryptomgr.notests init_on_alloc=0 " +
		"initcall_blacklist=tracer_init_tracefs,trace_eval_init,ftrace_check_for_weak_functions,init_kprobe_trace"
	kernelOptions = emulationOptions + " audit=0 lsm=capability"
)

// Guest is a running machine with 1 GiB of memory and no swap. It ends with the test, and its disk keeps no change.
type Guest struct {
	DNS netip.AddrPort // forwarded to UDP port 53 of Address

	t     testkit.TB
	shell netip.AddrPort
}

// Boot starts a guest, and waits until systemd has started all units. Files of the test are copied to its folder /mnt.
func Boot(t testkit.TB, files ...string) *Guest {
	t.Helper()
	g := &Guest{t: t, DNS: testkit.FreeAddress(t), shell: testkit.FreeAddress(t)}
	archive := testkit.ShortDir(t) + "/files.tar"
	disk, err := exec.Command(testkit.Path(t, "integration/peers/"+Peer), "--which").Output()
	if err == nil {
		err = exec.Command("tar", append([]string{"-chf", archive, "-T", "/dev/null", "--transform=s,.*/,,"}, files...)...).Run()
	}
	if err != nil {
		t.Fatalf("prepare the disks of the guest: %v", err)
	}
	qemu := testkit.Start(t, nil, exec.Command("qemu-system-x86_64", "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot",
		"-m", "1024", "-kernel", kernelFolder+"/kernel", "-initrd", kernelFolder+"/initrd", "-append", kernelOptions,
		"-drive", "if=virtio,format=raw,snapshot=on,file="+strings.TrimSpace(string(disk)), "-drive", "if=virtio,format=raw,file="+archive,
		"-nic", fmt.Sprintf("user,model=virtio,hostfwd=tcp:%s-:23,hostfwd=udp:%s-:53", g.shell, g.DNS),
	), testkit.NewLog(t, "the console"))
	testkit.Within(t, 2*testkit.Timeout, testkit.WhileRunning(qemu, func() error {
		_, err := g.try("systemctl is-active multi-user.target", time.Minute)
		return err
	}))
	t.Cleanup(func() {
		if t.Failed() {
			journal, _ := g.Try("journalctl --no-hostname -n 150 _TRANSPORT=stdout + _PID=1")
			t.Logf("the journal of the guest:\n%s", journal)
		}
	})
	g.Run("tar -xf /dev/vdb -C /mnt")
	return g
}

// Run runs a script of bash as root, and returns its output. The test ends if a command fails.
func (g *Guest) Run(script string) string {
	g.t.Helper()
	out, err := g.Try(script)
	if err != nil {
		g.t.Fatalf("%v", err)
	}
	return out
}

// Try is Run with an error.
func (g *Guest) Try(script string) (string, error) { return g.try(script, testkit.Timeout) }

func (g *Guest) try(script string, limit time.Duration) (string, error) {
	const success = "exit status 0"
	conn, err := net.Dial("tcp", g.shell.String())
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(limit))
	_, _ = fmt.Fprintf(conn, "(set -e\n%s\n) </dev/null 2>&1; printf 'exit status %%d' $?; exit\n", script) // the read fails too
	text, err := io.ReadAll(conn)
	out, ok := strings.CutSuffix(string(text), success)
	if !ok {
		return out, fmt.Errorf("in the guest: %s\nfound %q (%v), expected %s", script, out, err, success)
	}
	return strings.TrimSpace(out), nil
}
