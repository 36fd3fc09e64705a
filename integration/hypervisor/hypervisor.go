package hypervisor

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// User runs libvirtd and QEMU. Each Debian has it, with the user and group ID 1.
const (
	User = "daemon"
	id   = 1
)

// AsUser returns the start of a command line that runs a program as User.
func AsUser() []string {
	return []string{"setpriv", "--reuid", User, "--regid", User, "--clear-groups"}
}

// Hypervisor is one libvirtd with the storage pool "default". It ends with the test, as do its machines.
type Hypervisor struct {
	Dir  string // belongs to User, and is short enough for Unix sockets
	Pool string // the folder of the storage pool
	URI  string

	state   string // the folder with the files of running machines
	t       testing.TB
	log     testkit.Log
	process *host.Process
}

// Start starts a hypervisor. The name appears in logs.
func Start(t testing.TB, name string) *Hypervisor {
	t.Helper()
	dir := testkit.ShortDir(t)
	h := &Hypervisor{Dir: dir, Pool: dir + "/pool", state: dir + "/run/libvirt/qemu/run", t: t, log: testkit.NewLog(t, "libvirtd of "+name)}
	driver, settings := "session", fmt.Sprintf("host_uuid = %q\n", newUUID()) // a migration needs different hosts
	if system {
		driver, settings, h.state = "system", settings+systemSettings, dir+"/run/libvirt/qemu"
	}
	h.URI = "qemu+unix:///" + driver + "?socket=" + dir + "/run/libvirt/libvirt-sock"
	testkit.WriteFiles(t, dir, map[string]string{
		// The first line replaces virtlogd.
		"config/libvirt/qemu.conf":     fmt.Sprintf("stdio_handler = \"file\"\nmax_core = 0\nbridge_helper = %q\n", serveTaps(t, dir)),
		"config/libvirt/libvirtd.conf": settings,
	})
	for _, folder := range []string{h.Pool, dir + "/run"} {
		must(t, os.Mkdir(folder, 0o755))
	}
	must(t, os.Chmod(dir, 0o755))
	must(t, os.Chmod(h.Pool, 0o777)) // QEMU may have a user of its own
	Own(t, dir)
	t.Cleanup(h.end)
	h.Restart()
	h.Virsh("pool-define-as default dir --target " + h.Pool + "; pool-autostart default; pool-start default")
	return h
}

// Restart kills libvirtd if it is running, and starts it again. Its machines keep running.
func (h *Hypervisor) Restart() {
	h.t.Helper()
	h.Kill()
	line := append(AsUser(), "/usr/sbin/libvirtd")
	cmd := exec.Command(line[0], line[1:]...)
	if system {
		cmd = systemDaemon(h.t)
	}
	cmd.Dir = h.Dir
	cmd.Env = []string{
		"PATH=/usr/bin:/usr/sbin", "HOME=" + h.Dir, "XDG_CONFIG_HOME=" + h.Dir + "/config", "XDG_CACHE_HOME=" + h.Dir + "/cache",
		"XDG_RUNTIME_DIR=" + h.Dir + "/run",
	}
	log, err := os.OpenFile(string(h.log), os.O_APPEND|os.O_WRONLY, 0)
	must(h.t, err)
	defer func() { _ = log.Close() }()
	cmd.Stdout, cmd.Stderr = log, log
	h.process, err = (*host.Host)(nil).Start(cmd) // it must outlive the nodes, even if it started after them
	must(h.t, err)
	testkit.Eventually(h.t, testkit.WhileRunning(h.process, func() error {
		if _, err := os.Stat(h.Dir + "/run/libvirt/libvirt-sock"); err != nil {
			return err
		}
		_, err := h.Try("list")
		return err
	}))
}

// Kill ends libvirtd with SIGKILL. Its machines keep running.
func (h *Hypervisor) Kill() {
	h.t.Helper()
	if h.process != nil {
		must(h.t, h.process.Kill())
	}
}

// PowerOff kills libvirtd and all its machines. After Restart they are shut off, unless they have autostart.
func (h *Hypervisor) PowerOff() {
	h.t.Helper()
	h.Kill()
	for _, file := range glob(h.state + "/*.pid") {
		if filepath.Base(file) != "driver.pid" {
			kill(h.t, file)
		}
	}
	// A host loses these files with its power. With them, libvirtd would start no machine.
	for _, file := range append(glob(h.state+"/*.xml"), h.state+"/autostarted") {
		_ = os.Remove(file)
	}
}

func (h *Hypervisor) end() {
	h.PowerOff()
	if h.t.Failed() {
		for _, file := range glob(h.Dir + "/*.console") {
			testkit.Log(file).Print(h.t, filepath.Base(file))
		}
	}
}

func glob(pattern string) []string {
	files, _ := filepath.Glob(pattern) // the patterns are valid
	return files
}

// kill ends the process that a file names, if there is one.
func kill(t testing.TB, file string) {
	t.Helper()
	text, _ := os.ReadFile(file)
	if pid, _ := strconv.Atoi(strings.TrimSpace(string(text))); pid > 1 && syscall.Kill(pid, syscall.SIGKILL) == nil {
		testkit.Eventually(t, testkit.Gone(pid))
	}
}

// Try runs virsh and returns its output without surrounding space. A single argument is a command line.
func (h *Hypervisor) Try(args ...string) (string, error) {
	return output(append([]string{"virsh", "--quiet", "--connect", h.URI}, args...)...)
}

// Virsh is Try, but an error fails the test.
func (h *Hypervisor) Virsh(args ...string) string {
	h.t.Helper()
	out, err := h.Try(args...)
	must(h.t, err)
	return out
}

// Machines returns the names of all machines, also of those that are shut off.
func (h *Hypervisor) Machines() []string {
	h.t.Helper()
	return strings.Fields(h.Virsh("list", "--all", "--name"))
}

// Own gives files and folders to User.
func Own(t testing.TB, paths ...string) {
	t.Helper()
	Run(t, append([]string{"chown", "-R", User + ":"}, paths...)...)
}

// Run runs a program, such as qemu-img, and returns its output. An error fails the test.
func Run(t testing.TB, line ...string) string {
	t.Helper()
	out, err := output(line...)
	must(t, err)
	return out
}

func output(line ...string) (string, error) {
	var problems bytes.Buffer
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s%s", strings.Join(line, " "), err, out, &problems)
	}
	return strings.TrimSpace(string(out)), err
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
