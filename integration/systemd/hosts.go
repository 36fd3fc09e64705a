package systemd

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// HostsPeer is the script in integration/peers that builds the disk of a Host, and the package of Pharos.
const HostsPeer = "debian-hosts"

// Patience is the time that anything may take on three emulated hosts that share two cores.
const Patience = time.Hour

// clockRate is the speed of the clocks of the hosts. At the full rate, the emulation of their timers and heartbeats alone
// needs more than two cores, and the nodes give each other up.
const clockRate = 0.1

// Network connects hosts with each other, and lets a workstation log in to them. It ends with the test.
type Network struct {
	// Dir is the home of the workstation, with the configuration of SSH in the file ssh_config.
	Dir string
	// Hosts has the hosts by name.
	Hosts map[string]*Host

	t       testkit.TB
	image   string
	sources string // the output of hashSources, from before an edit during the test
	hub     *net.UDPConn
	began   time.Time // when the hosts began to run
	clock   time.Time // the time of the hosts at that moment
}

// Host is a Debian with systemd, AppArmor and polkit, 2 GiB of memory and a disk of its own.
type Host struct {
	Name, Address string

	network             *Network
	ssh, cable, monitor netip.AddrPort
	qemu                *host.Process
}

// NewNetwork returns a network with hosts, which are off. addresses has those in 10.0.0.0/8 by name.
func NewNetwork(t testkit.TB, addresses map[string]string) *Network {
	t.Helper()
	now := time.Now()
	n := &Network{t: t, Dir: testkit.ShortDir(t), Hosts: map[string]*Host{}, began: now, clock: now}
	n.image = n.run(testkit.Path(t, "integration/peers/"+HostsPeer))
	n.sources = n.run("bash", "-c", hashSources, testkit.Path(t, "."))
	n.run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", n.Dir+"/login")
	var err error
	n.hub, err = net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	n.must(err)
	t.Cleanup(func() { _ = n.hub.Close() })
	_ = n.hub.SetReadBuffer(4 << 20) // a smaller one only loses more frames
	config := ""
	for name, address := range addresses {
		h := &Host{Name: name, Address: address, network: n}
		h.ssh, h.cable, h.monitor = testkit.FreeAddress(t), testkit.FreeAddress(t), testkit.FreeAddress(t)
		h.Erase()
		n.Hosts[name] = h
		config += fmt.Sprintf("Host %s\nHostName %s\nPort %d\n", address, h.ssh.Addr(), h.ssh.Port())
	}
	config += "Host *\nUser root\nIdentityFile " + n.Dir + "/login\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nConnectTimeout 600\n"
	testkit.WriteFiles(t, n.Dir, map[string]string{"ssh_config": config})
	go n.repeatFrames()
	return n
}

// now returns the time of the hosts.
func (n *Network) now() time.Time {
	return n.clock.Add(time.Duration(clockRate * float64(time.Since(n.began))))
}

// repeatFrames is a switch. The last byte of a hardware address is the second of the IP address.
func (n *Network) repeatFrames() {
	frame := make([]byte, 1<<16)
	for {
		size, from, err := n.hub.ReadFromUDPAddrPort(frame)
		if err != nil {
			return
		}
		for _, h := range n.Hosts {
			if forAll := frame[0]&1 != 0; h.cable.Port() != from.Port() && (forAll || frame[5] == h.number()) {
				_, _ = n.hub.WriteToUDPAddrPort(frame[:size], h.cable) // the host may be off
			}
		}
	}
}

func (n *Network) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatalf("%v", err)
	}
}

func (n *Network) run(argv ...string) string {
	n.t.Helper()
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%q: %v: %s", argv, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (h *Host) number() byte { return netip.MustParseAddr(h.Address).As4()[1] }
func (h *Host) disk() string { return h.network.Dir + "/" + h.Name + ".qcow2" }

// Erase gives a host that is off the disk of a new installation.
func (h *Host) Erase() {
	h.network.run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", h.network.image+"/disk", h.disk())
}

// start starts QEMU with further arguments.
func (h *Host) start(more ...string) {
	n := h.network
	key, err := os.ReadFile(n.Dir + "/login.pub")
	n.must(err)
	// With norandmaps, QEMU translates the code of a program once, and not for each process.
	options := fmt.Sprintf("%s norandmaps root=/dev/vda rw net.ifnames=0 systemd.mask=user@0.service "+
		"systemd.hostname=%s systemd.setenv=ADDRESS=%s systemd.setenv=LOGIN=%s",
		emulationOptions, h.Name, h.Address, strings.Fields(string(key))[1])
	qemu := exec.Command("qemu-system-x86_64", "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot",
		"-m", "2048", "-kernel", n.image+"/kernel", "-initrd", n.image+"/initrd", "-append", options, "-device", "virtio-rng-pci",
		"-drive", "if=virtio,cache=unsafe,file="+h.disk(),
		"-nic", fmt.Sprintf("user,model=virtio,restrict=on,hostfwd=tcp:%s-:22", h.ssh),
		"-nic", fmt.Sprintf("socket,model=virtio,mac=52:54:00:00:00:%02x,udp=%s,localaddr=%s", h.number(), n.hub.LocalAddr(), h.cable),
		"-qmp", fmt.Sprintf("tcp:%s,server=on,wait=off", h.monitor),
	)
	qemu.Args = append(qemu.Args, more...)
	behind := time.Since(n.now()).Seconds()
	qemu.Env = append(os.Environ(), "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", fmt.Sprintf("FAKETIME=-%.3f x%g", behind, clockRate))
	h.qemu = testkit.Start(n.t, nil, qemu, testkit.NewLog(n.t, "the console of "+h.Name))
}

// PowerOn starts some hosts, and waits until they accept logins.
func PowerOn(hosts ...*Host) {
	for _, h := range hosts {
		h.start()
	}
	for _, h := range hosts {
		testkit.Within(h.network.t, Patience, testkit.WhileRunning(h.qemu, func() error {
			_, err := h.Try("systemctl is-system-running --wait || systemctl is-active multi-user.target")
			return err
		}))
	}
}

// PowerOff ends a host without a shutdown.
func (h *Host) PowerOff() { h.qemu.Kill() }

// Try runs a script of bash as root, and returns its output. The first failure ends it.
func (h *Host) Try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, "ssh", "-F", h.network.Dir+"/ssh_config", h.Address, "set -e; export LANG=C.UTF-8\n"+script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("on %s: %s: %w: %s", h.Name, script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}
