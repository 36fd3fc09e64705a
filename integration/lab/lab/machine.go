package lab

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// Machine is a host with its own processes and its own /etc, /var/lib and similar folders, like a
// container. Programs run there with their usual paths and users. All its files are in memory.
type Machine struct {
	*host.Host
	Address netip.Addr
	lab     *Lab
	init    *part // process 1
}

// privateFolders are empty when a machine starts, except for /etc, which is a copy.
var privateFolders = []string{"/etc", "/run", "/root", "/srv", "/var/lib", "/var/log", "/usr/local/bin", "/dev/shm"}

// wordKillAll makes process 1 of a machine kill all others.
const wordKillAll = "kill-all"

// runMachine is process 1 of a machine. The kernel kills all others when it ends.
func runMachine(name, dir string) error {
	if os.Getpid() != 1 {
		return fmt.Errorf("found process %d, expected process 1 of new namespaces", os.Getpid())
	}
	if err := mountMachine(dir); err != nil {
		return err
	}
	signal.Ignore(syscall.SIGCHLD) // orphans leave no zombies
	if err := unix.Sethostname([]byte(name)); err != nil {
		return os.NewSyscallError("sethostname", err)
	}
	fmt.Println(readyWord)
	for words := bufio.NewScanner(os.Stdin); words.Scan(); {
		if words.Text() != wordKillAll {
			return fmt.Errorf("found %q, expected %s", words.Text(), wordKillAll)
		}
		_ = unix.Kill(-1, unix.SIGKILL) // it fails if there is no other process
		fmt.Println(wordKillAll)
	}
	return nil
}

// mountMachine replaces the private folders by those of a new file system in dir.
func mountMachine(dir string) error {
	mount := func(source, target, kind string, flags uintptr) error {
		if err := unix.Mount(source, target, kind, flags, ""); err != nil {
			return fmt.Errorf("mount %s: %w", target, err)
		}
		return nil
	}
	if err := mount("none", "/", "", unix.MS_REC|unix.MS_PRIVATE); err != nil {
		return err
	}
	err := errors.Join(mount("proc", "/proc", "proc", 0), mount("tmpfs", dir, "tmpfs", 0))
	if err != nil {
		return err
	}
	if out, err := exec.Command("cp", "-a", "/etc", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("copy /etc: %w: %s", err, out)
	}
	for _, folder := range privateFolders {
		if err := os.MkdirAll(dir+folder, 0o755); err != nil {
			return err
		}
		if err := mount(dir+folder, folder, "", unix.MS_BIND); err != nil {
			return err
		}
	}
	return os.Chmod("/dev/shm", 0o777|os.ModeSticky)
}

func (l *Lab) newMachine(name string, h *host.Host, address netip.Addr) *Machine {
	l.t.Helper()
	dir := l.path(name)
	l.must(os.Mkdir(dir, 0o755))
	init, err := l.startPart(h, partMachine, name, dir)
	l.must(err)
	m := &Machine{Host: h, Address: address, lab: l, init: init}
	l.machines = append(l.machines, m)
	return m
}

// AddMachine connects a new machine with the address 10.N.0.last to the site's edge router, and to the
// network of the core routers if the site has one.
func (s *Site) AddMachine(name string, last int) *Machine {
	s.lab.t.Helper()
	h, address := s.lab.newHost(name), at(s.spec.Number, 0, last)
	router := neighbour{host.End{Host: s.router, Device: fmt.Sprintf("%s%d", deviceNode, last)}, s.spec.router()}
	s.lab.cable(router, neighbour{host.End{Host: h, Device: "eth0"}, address})
	s.lab.must(h.AddAddress("eth0", address))
	s.lab.must(h.Route(everywhere, "eth0", router.address, address))
	s.lab.must(s.router.Route(host32(address), router.Device, address, router.address))
	if s.core != nil {
		s.plug(h, deviceCore)
		for _, spec := range s.lab.topology.coreSites() {
			s.lab.must(h.Route(host32(spec.core()), deviceCore, netip.Addr{}, address))
		}
		s.lab.confirmReplyPath(h)
	}
	return s.lab.newMachine(name, h, address)
}

// AddCoreMachine turns the host of the site's core router into a machine, in a lab with Bare and Cores.
func (s *Site) AddCoreMachine(name string) *Machine {
	s.lab.t.Helper()
	return s.lab.newMachine(name, s.core, s.spec.core())
}

// Publish routes an address from the Internet to a machine of the site. A core router passes it on
// by its own routes.
func (s *Site) Publish(address netip.Addr, to *Machine) {
	s.lab.t.Helper()
	device := deviceCore
	if to.Host != s.core {
		device = fmt.Sprintf("%s%d", deviceNode, to.Address.As4()[3])
		s.lab.must(to.AddAddress("lo", address))
	}
	s.lab.must(s.router.Route(host32(address), device, to.Address, s.spec.router()))
	s.lab.must(s.lab.internet.Route(host32(address), s.spec.uplinkDevice(), s.spec.router(), s.spec.outside()))
}

// AddInternetMachine turns the Internet into a machine with an address that all sites reach.
func (l *Lab) AddInternetMachine(name string, address netip.Addr) *Machine {
	l.t.Helper()
	l.must(l.internet.AddAddress("lo", address))
	for _, s := range l.sites {
		l.must(s.router.Route(host32(address), deviceUplink, s.spec.outside(), s.spec.router()))
	}
	return l.newMachine(name, l.internet, address)
}

// Path returns the path with which this process reaches a file of the machine.
func (m *Machine) Path(file string) string { return fmt.Sprintf("/proc/%d/root%s", m.init.PID, file) }

// Command returns a command that runs a script with bash, as root. The first failure ends the script.
func (m *Machine) Command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(m.init.PID), "--mount", "--pid", "--net", "--ipc", "--uts",
		"bash", "-euo", "pipefail", "-c", script)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LANG=C.UTF-8", "TZ=UTC", "COLUMNS=" + testkit.Columns, labVariable + "=" + m.lab.name}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // for its own share of the processors, as in host.Start
	cmd.WaitDelay = goneWithin                           // a killed nsenter leaves the script running
	return cmd
}

// Signal sends a signal to all processes of the machine that have a name. After SIGKILL, it waits until
// they have exited.
func (m *Machine) Signal(name string, s syscall.Signal) error {
	own, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", m.init.PID))
	if err != nil {
		return err
	}
	var killed []int
	all, err := filepath.Glob("/proc/[0-9]*")
	for _, dir := range all {
		namespace, _ := os.Readlink(dir + "/ns/pid") // the process may have ended
		comm, _ := os.ReadFile(dir + "/comm")
		if pid, _ := strconv.Atoi(filepath.Base(dir)); namespace == own && strings.TrimSpace(string(comm)) == name {
			_ = syscall.Kill(pid, s)
			if s == syscall.SIGKILL {
				killed = append(killed, pid)
			}
		}
	}
	for _, pid := range killed {
		err = errors.Join(err, testkit.Poll{}.Until(testkit.Gone(pid)))
	}
	return err
}

// KillAll kills all programs of the machine. Its files stay.
func (m *Machine) KillAll() error { return m.init.tell(wordKillAll) }
