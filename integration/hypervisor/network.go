package hypervisor

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Network is a bridge with the addresses 10.N.8.0/24. The test and its nodes have the first address.
// All hypervisors can use all networks.
type Network struct {
	Bridge  string
	Gateway netip.Prefix // 10.N.8.1/24

	t testing.TB
}

var bridges atomic.Uint32 // parallel tests share the network namespace

// NewNetwork creates a network whose bridge and addresses no other test has.
func NewNetwork(t testing.TB) *Network {
	t.Helper()
	name, number := newBridge(t)
	n := &Network{Bridge: name, Gateway: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, number, 8, 1}), 24), t: t}
	Run(t, "ip", "address", "add", n.Gateway.String(), "dev", name)
	return n
}

func newBridge(t testing.TB) (name string, number byte) {
	t.Helper()
	number = byte(bridges.Add(1))
	name = fmt.Sprint("br", number)
	// Without an address of its own, a bridge changes it when ports come and go.
	Run(t, "ip", "link", "add", name, "address", fmt.Sprintf("02:00:00:00:00:%02x", number), "up", "type", "bridge")
	t.Cleanup(func() { Run(t, "ip", "link", "delete", name) })
	return name, number
}

// Stretch returns the same network with another bridge, as a second site would have it.
func (n *Network) Stretch() *Network {
	n.t.Helper()
	name, _ := newBridge(n.t)
	Run(n.t, "ip", "link", "add", name+"a", "master", name, "up", "type", "veth", "peer", "name", name+"b")
	Run(n.t, "ip", "link", "set", name+"b", "master", n.Bridge, "up")
	n.t.Cleanup(func() { Run(n.t, "ip", "link", "delete", name+"a") })
	return &Network{Bridge: name, Gateway: n.Gateway, t: n.t}
}

// Address returns the address of the network that ends with a number.
func (n *Network) Address(last byte) netip.Addr {
	a := n.Gateway.Addr().As4()
	a[3] = last
	return netip.AddrFrom4(a)
}

// Get returns the page at a URL without surrounding space. A status other than 200 is an error.
func Get(url string) (string, error) {
	client := http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	page, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", url, resp.Status)
	}
	return strings.TrimSpace(string(page)), err
}

// bridgeHelper replaces qemu-bridge-helper, which would need privileges. It asks the test for a TAP device.
const bridgeHelper = `#!/usr/bin/python3 -IS
import socket, sys
args = dict(a.split("=") for a in sys.argv if "=" in a)
test = socket.socket(socket.AF_UNIX)
test.connect(sys.argv[0] + ".sock")
test.send(args["--br"].encode())
problem, taps, _, _ = socket.recv_fds(test, 1000, 1)
if not taps:
    sys.exit(problem.decode())
socket.send_fds(socket.socket(fileno=int(args["--fd"])), [b"0"], taps)
`

// serveTaps returns the path of a program with which libvirtd connects machines to bridges.
func serveTaps(t testing.TB, dir string) string {
	t.Helper()
	path := dir + "/bridge-helper"
	must(t, os.WriteFile(path, []byte(bridgeHelper), 0o755))
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path + ".sock"})
	must(t, err)
	var server sync.WaitGroup
	server.Go(func() {
		for {
			c, err := l.AcceptUnix()
			if err != nil {
				return
			}
			if err := sendTap(c); err != nil {
				_, _ = io.WriteString(c, err.Error())
			}
			_ = c.Close()
		}
	})
	t.Cleanup(func() { _ = l.Close(); server.Wait() })
	return path
}

func sendTap(c *net.UnixConn) error {
	name := make([]byte, 100)
	n, err := c.Read(name)
	if err != nil {
		return err
	}
	bridge, err := netlink.LinkByName(string(name[:n]))
	if err != nil {
		return fmt.Errorf("bridge %s: %w", name[:n], err)
	}
	tap := &netlink.Tuntap{
		Name: "tap%d", Mode: netlink.TUNTAP_MODE_TAP, NonPersist: true, Queues: 1,
		Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR,
	}
	if err := netlink.LinkAdd(tap); err != nil {
		return err
	}
	if err = errors.Join(netlink.LinkSetMaster(tap, bridge), netlink.LinkSetUp(tap)); err == nil {
		_, _, err = c.WriteMsgUnix([]byte{0}, unix.UnixRights(int(tap.Fds[0].Fd())), nil)
	}
	return errors.Join(err, tap.Fds[0].Close())
}
