package databases

import (
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/integration/lab/host"
)

func TestMain(m *testing.M) {
	if !runEmulator() {
		goleak.VerifyTestMain(m)
	}
}

// network connects the hosts by two switches: one for replication, and one for everything else. So a test can cut the
// replication between two servers that stay reachable.
type network struct {
	t        *testing.T
	switches *host.Host
	hosts    map[string]*host.Host
	cables   int
	far      map[string]bool // hosts behind the lines of distance
}

// networks are the prefixes of the addresses by the name of the switch.
var networks = map[string]string{"replicas": "10.1.0.", "clients": "10.2.0."}

func newNetwork(t *testing.T) *network {
	t.Helper()
	t.Parallel()
	n := &network{t: t, hosts: map[string]*host.Host{}}
	n.switches = n.newHost("switches")
	for bridge := range networks {
		n.ip(n.switches, "link add", bridge, "type bridge")
		n.ip(n.switches, "link set", bridge, "up")
	}
	for name, last := range addresses {
		h := n.newHost(name)
		for bridge, prefix := range networks {
			n.cables++
			port := host.End{Host: n.switches, Device: port(name, bridge)}
			if err := host.Cable(n.cables, host.End{Host: h, Device: bridge}, port); err != nil {
				t.Fatal(err)
			}
			n.ip(n.switches, "link set", port.Device, "master", bridge)
			n.ip(h, "address add", prefix+last+"/24 dev", bridge)
		}
	}
	return n
}

func (n *network) newHost(name string) *host.Host {
	n.t.Helper()
	h, err := host.New(name)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = h.Close() })
	n.hosts[name] = h
	return h
}

func port(name, bridge string) string { return name + "-" + bridge[:1] }

// ip runs the ip command on a host. Its arguments are separated by spaces too.
func (n *network) ip(h *host.Host, args ...string) {
	n.t.Helper()
	if _, err := h.Run(n.t.Context(), "ip", strings.Fields(strings.Join(args, " "))...); err != nil {
		n.t.Fatal(err)
	}
}

// unplug drops all packets between a host and a switch. No connection is reset.
func (n *network) unplug(name, bridge string) {
	n.t.Helper()
	n.ip(n.switches, "link set", port(name, bridge), "nomaster")
}

func (n *network) plug(name, bridge string) {
	n.t.Helper()
	device := port(name, bridge)
	if n.far[name] {
		bridge += "-far"
	}
	n.ip(n.switches, "link set", device, "master", bridge)
}
