package machine

import (
	"net/netip"
	"strings"
	"testing"
)

// Each thing of the host has "prod" in its name, or the number 5999.
const connectedMachine = `<domain type="kvm" xmlns:qemu="http://libvirt.org/schemas/domain/qemu/1.0"><name>web</name><memory>1</memory>
<memoryBacking><hugepages><page size="5999"/></hugepages></memoryBacking>
<sysinfo type="fwcfg"><entry name="opt/a" file="/prod"/><entry name="opt/kept">text</entry></sysinfo>
<os><type>hvm</type><loader type="pflash" readonly="no">/usr/share/OVMF.fd</loader><acpi><table type="slic">/prod</table></acpi></os>
<devices><emulator>/prod</emulator>
<interface type="bridge"><mac address="52:54:00:00:00:01"/><source bridge="prod"/><target dev="prod"/><model type="virtio"/>
 <driver queues="5999"/><mtu size="5999"/><filterref filter="prod"/><address type="pci" slot="0x07"/></interface>
<interface type="user"><model type="e1000"/></interface>
<filesystem type="mount"><source dir="/prod"/><target dir="prod"/></filesystem>
<hostdev mode="subsystem" type="usb"><source><vendor id="5999"/><product id="5999"/></source></hostdev>
<serial type="tcp"><source mode="connect" host="prod" service="5999"/><log file="/prod"/></serial>
<console type="file"><source path="/prod"/></console>
<parallel type="dev"><source path="/prod"/></parallel>
<channel type="unix"><source mode="bind" path="/prod"/><target type="virtio" name="org.qemu.guest_agent.0"/></channel>
<channel type="unix"><source mode="connect" path="/prod"/><target type="guestfwd" address="10.0.2.1" port="5999"/></channel>
<graphics type="spice" port="5999" listen="prod"/>
<input type="evdev"><source dev="/prod"/></input><input type="tablet" bus="usb"/>
<tpm><backend type="passthrough"><device path="/prod"/></backend></tpm>
<rng model="virtio"><backend model="random">/prod</backend></rng>
<memory model="nvdimm"><source><path>/prod</path></source></memory>
<shmem name="prod"/><vsock><cid address="5999"/></vsock><lease><lockspace>prod</lockspace></lease>
<redirdev bus="usb" type="tcp"><source mode="connect" host="prod" service="5999"/></redirdev>
</devices><seclabel type="static"><label>prod</label></seclabel>
<qemu:commandline><qemu:arg value="prod"/></qemu:commandline></domain>`

func TestIsolate(t *testing.T) {
	d, err := parseDefinition(connectedMachine)
	if err != nil {
		t.Fatal(err)
	}
	before, at := usesHost(d), netip.MustParseAddrPort
	isolate(d, []Cable{{at("127.0.0.1:7001"), at("127.0.0.2:7001")}, {at("127.0.0.1:7002"), at("127.0.0.2:7002")}})
	text, err := d.Marshal()
	if err != nil || !before || usesHost(d) || strings.Contains(text, "prod") || strings.Contains(text, "5999") || strings.Count(text, `<interface type="udp">`) != 2 {
		t.Fatalf("found a way to the host (%v):\n%s", err, text)
	}
	for _, kept := range []string{"52:54:00:00:00:01", `slot="0x07"`, "e1000", agentChannel, "tablet", "opt/kept", `readonly="yes"`, `<listen type="none">`, `<serial type="pty">`, "builtin"} {
		if !strings.Contains(text, kept) {
			t.Errorf("expected %s in:\n%s", kept, text)
		}
	}
}
