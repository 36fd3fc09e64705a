package machine

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"libvirt.org/go/libvirtxml"
)

// installedMachine is from virt-install, with the devices that virt-manager adds most often.
const installedMachine = `<domain type='kvm'><name>web</name><uuid>u-1</uuid><title>Web &amp; shop</title>
<metadata><libosinfo:libosinfo xmlns:libosinfo="http://libosinfo.org/xmlns/libvirt/domain/1.0"><libosinfo:os id="http://debian.org/debian/12"/></libosinfo:libosinfo></metadata>
<memory unit='KiB'>2097152</memory><currentMemory unit='KiB'>2097152</currentMemory>
<memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking><vcpu placement='static'>2</vcpu>
<resource><partition>/machine</partition></resource>
<sysinfo type='smbios'><system><entry name='serial'>42</entry></system></sysinfo>
<os firmware='efi'><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><firmware><feature enabled='yes' name='secure-boot'/></firmware>
 <loader readonly='yes' secure='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.ms.fd</loader>
 <nvram template='/usr/share/edk2/ovmf/OVMF_VARS.fd'>/var/lib/libvirt/qemu/nvram/web_VARS.fd</nvram><boot dev='hd'/><bootmenu enable='yes'/></os>
<features><acpi/><apic/><hyperv mode='custom'><relaxed state='on'/><spinlocks state='on' retries='8191'/></hyperv><vmport state='off'/><smm state='on'/></features>
<cpu mode='host-passthrough' check='none' migratable='on'/>
<clock offset='utc'><timer name='rtc' tickpolicy='catchup'/><timer name='hpet' present='no'/></clock>
<on_poweroff>destroy</on_poweroff><on_reboot>restart</on_reboot><on_crash>destroy</on_crash>
<pm><suspend-to-mem enabled='no'/><suspend-to-disk enabled='no'/></pm>
<devices><emulator>/usr/bin/qemu-system-x86_64</emulator>
<disk type='file' device='disk'><driver name='qemu' type='qcow2' discard='unmap'/><source file='/images/web.qcow2'/><target dev='vda' bus='virtio'/>
 <address type='pci' domain='0x0000' bus='0x04' slot='0x00' function='0x0'/></disk>
<disk type='file' device='cdrom'><driver name='qemu' type='raw'/><target dev='sda' bus='sata'/><readonly/></disk>
<controller type='usb' index='0' model='qemu-xhci' ports='15'/>
<controller type='pci' index='1' model='pcie-root-port'><model name='pcie-root-port'/><target chassis='1' port='0x10'/></controller>
<interface type='network'><mac address='52:54:00:00:00:01'/><source network='default'/><model type='virtio'/><link state='up'/></interface>
<interface type='bridge'><source bridge='br0'/><vlan><tag id='8'/></vlan><virtualport type='openvswitch'/><rom enabled='no'/></interface>
<interface type='direct'><source dev='eth0' mode='bridge'/></interface>
<smartcard mode='passthrough' type='spicevmc'><address type='ccid' controller='0' slot='0'/></smartcard>
<serial type='pty'><target type='isa-serial' port='0'><model name='isa-serial'/></target></serial>
<console type='pty'><target type='serial' port='0'/></console>
<channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0'/><address type='virtio-serial' controller='0' bus='0' port='1'/></channel>
<channel type='spicevmc'><target type='virtio' name='com.redhat.spice.0'/></channel>
<channel type='spiceport'><source channel='org.spice-space.webdav.0'/><target type='virtio' name='org.spice-space.webdav.0'/></channel>
<input type='tablet' bus='usb'/><input type='mouse' bus='ps2'/><input type='keyboard' bus='ps2'/>
<tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>
<graphics type='spice' autoport='yes'><listen type='address'/><image compression='off'/><gl enable='no'/></graphics>
<graphics type='vnc' port='-1' autoport='yes' listen='0.0.0.0' keymap='de-ch' passwd='a/b'><listen type='address' address='0.0.0.0'/></graphics>
<sound model='ich9'/><audio id='1' type='spice'/>
<video><model type='virtio' heads='1' primary='yes'><acceleration accel3d='no'/></model></video>
<redirdev bus='usb' type='spicevmc'><address type='usb' bus='0' port='2'/></redirdev>
<watchdog model='itco' action='reset'/><memballoon model='virtio'/><panic model='isa'/>
<rng model='virtio'><backend model='random'>/dev/urandom</backend></rng></devices></domain>`

func TestOrdinaryDefinitionStaysAsItIs(t *testing.T) {
	want, err := parseDefinition(installedMachine)
	if err != nil {
		t.Fatal(err)
	}
	d, unlisted, err := parseAllowed(installedMachine, nil)
	if err != nil || len(unlisted) > 0 {
		t.Fatalf("found the elements %q (%v)", unlisted, err)
	}
	if diff := cmp.Diff(marshal(t, want), marshal(t, d)); diff != "" {
		t.Error(diff)
	}
}

func marshal(t *testing.T, d *libvirtxml.Domain) string {
	t.Helper()
	text, err := d.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// machineWith returns a definition with more elements. The first part of their name says where they belong.
func machineWith(name, elements string) string {
	parent, _, _ := strings.Cut(name, "/")
	if parent != "os" && parent != "devices" {
		parent = ""
	}
	in := map[string]string{parent: elements}
	return fmt.Sprintf(`<domain type='kvm' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0' xmlns:x='urn:x'><memory>1</memory>
<os><type>hvm</type>%s</os><devices>%s</devices>%s</domain>`, in["os"], in["devices"], in[""])
}

func TestOtherElementsStayOnlyIfAllowed(t *testing.T) {
	const bridge, port = "<interface type='bridge'><source bridge='br0'/>", "<target type='virtio' name='a'/>"
	// Each way to the host has "evil" in its text.
	for names, elements := range map[string]string{
		"seclabel":           "<seclabel type='static' model='dac'><label>evil</label></seclabel>",
		"qemu:commandline":   "<qemu:commandline><qemu:arg value='evil'/><qemu:env name='LD_PRELOAD' value='evil'/></qemu:commandline>",
		"qemu:override":      "<qemu:override><qemu:device alias='evil'/></qemu:override>",
		"qemu:capabilities":  "<qemu:capabilities><qemu:del capability='evil'/></qemu:capabilities>",
		"lxc:namespace":      "<namespace xmlns='http://libvirt.org/schemas/domain/lxc/1.0'><sharenet type='name' value='evil'/></namespace>",
		"bootloader":         "<bootloader>/evil</bootloader>",
		"sysinfo=fwcfg":      "<sysinfo type='fwcfg'><entry name='opt/a' file='/evil'/></sysinfo>",
		"resource/partition": "<resource><partition>/evil</partition></resource>",
		"blkiotune/device":   "<blkiotune><device><path>/evil</path></device></blkiotune>",
		"cputune/vcpusched":  "<cputune><vcpusched vcpus='evil' scheduler='fifo'/></cputune>",
		"metadata":           "<metadata><!-- evil --></metadata>",

		"os/kernel os/initrd":   "<kernel>/evil</kernel><initrd>/evil</initrd><cmdline>evil</cmdline>",
		"os/dtb":                "<dtb>/evil</dtb>",
		"os/acpi":               "<acpi><table type='slic'>/evil</table></acpi>",
		"os/loader":             "<loader>/usr/share/OVMF/../../../evil</loader>",
		"os/nvram/@template":    "<nvram template='/evil'/>",
		"os/varstore/@path":     "<varstore path='/evil'/>",
		"os/varstore/@template": "<varstore template='/usr/share/OVMF.evil/a'/>",

		"devices/emulator":   "<emulator>/tmp/evil/usr/bin/qemu-system-x86_64</emulator>",
		"devices/filesystem": "<filesystem type='mount'><binary path='/evil'/><source dir='/evil'/><target dir='a'/></filesystem>",
		"devices/shmem":      "<shmem name='evil'/>",
		"devices/lease":      "<lease><lockspace>evil</lockspace></lease>",
		"devices/vsock":      "<vsock model='evil'/>",
		"devices/pstore":     "<pstore backend='acpi-erst'><path>/evil</path></pstore>",
		"devices/parallel":   "<parallel type='dev'><source path='/evil'/></parallel>",

		"devices/interface=ethernet devices/interface=ethernet/script": "<interface type='ethernet'><script path='/evil'/></interface>",
		"devices/interface=vhostuser":                                  "<interface type='vhostuser'><source type='unix' path='/evil' mode='server'/></interface>",
		"devices/interface=client":                                     "<interface type='client'><source address='evil' port='1'/></interface>",
		"devices/interface=bridge/script":                              bridge + "<script path='/evil'/></interface>",
		"devices/interface=bridge/downscript":                          bridge + "<downscript path='/evil'/></interface>",
		"devices/interface=bridge/backend":                             bridge + "<backend tap='/evil'/></interface>",
		"devices/interface=bridge/rom/@file":                           bridge + "<rom file='/evil'/></interface>",

		"devices/serial=file":                      "<serial type='file'><source path='/evil'/></serial>",
		"devices/serial=tcp":                       "<serial type='tcp'><source mode='connect' host='evil' service='1'/></serial>",
		"devices/serial=pty/log":                   "<serial type='pty'><log file='/evil'/></serial>",
		"devices/console=dev":                      "<console type='dev'><source path='/evil'/></console>",
		"devices/channel=pipe":                     "<channel type='pipe'><source path='/evil'/>" + port + "</channel>",
		"devices/channel=unix/source/@path":        "<channel type='unix'><source mode='connect' path='/evil'/>" + port + "</channel>",
		"devices/channel=pty/target=guestfwd":      "<channel type='pty'><target type='guestfwd' address='evil' port='1'/></channel>",
		"devices/redirdev=tcp":                     "<redirdev bus='usb' type='tcp'><source mode='connect' host='evil' service='1'/></redirdev>",
		"devices/smartcard=":                       "<smartcard mode='host-certificates'><certificate>a</certificate><database>/evil</database></smartcard>",
		"devices/input=evdev":                      "<input type='evdev'><source dev='/evil'/></input>",
		"devices/audio=file":                       "<audio id='1' type='file' path='/evil'/>",
		"devices/graphics=spice/@keymap":           "<graphics type='spice' keymap='/evil'/>",
		"devices/channel=unix/target=virtio/@name": "<channel type='unix'><target type='virtio' name='../../evil'/></channel>",
		"devices/interface=direct/source/@mode":    "<interface type='direct'><source dev='eth0' mode='evil'/></interface>",
		"devices/graphics=sdl":                     "<graphics type='sdl' xauth='/evil'/>",
		"devices/graphics=vnc/@socket":             "<graphics type='vnc' socket='/evil'/>",
		"devices/graphics=vnc/@keymap":             "<graphics type='vnc' keymap='/evil'/>",
		"devices/graphics=vnc/listen/@socket":      "<graphics type='vnc'><listen type='socket' socket='/evil'/></graphics>",
		"devices/graphics=spice/gl/@rendernode":    "<graphics type='spice'><gl enable='yes' rendernode='/evil'/></graphics>",

		"devices/video/model/acceleration/@rendernode": "<video><model type='virtio'><acceleration rendernode='/evil'/></model></video>",
		"devices/rng/backend=random":                   "<rng model='virtio'><backend model='random'>/evil</backend></rng>",
		"devices/rng/backend=unix":                     "<rng model='virtio'><backend model='egd' type='unix'><source mode='connect' path='/evil'/></backend></rng>",
		"devices/tpm/backend=passthrough":              "<tpm><backend type='passthrough'><device path='/evil'/></backend></tpm>",
		"devices/tpm/backend=emulator/source":          "<tpm><backend type='emulator'><source type='dir' path='/evil'/></backend></tpm>",

		"devices/memory=nvdimm devices/memory=nvdimm/source": "<memory model='nvdimm'><source><path>/evil</path></source></memory>",
	} {
		t.Run(names, func(t *testing.T) {
			want, text := strings.Fields(names), machineWith(names, elements)
			for _, allow := range [][]string{nil, {"os/shim"}, want} {
				d, unlisted, err := parseAllowed(text, allow)
				if err != nil {
					t.Fatal(err)
				}
				if !slices.Equal(unlisted, want) {
					t.Errorf("with allow %q, found the names %q", allow, unlisted)
				}
				if found := marshal(t, d); strings.Contains(found, "evil") != slices.Equal(allow, want) {
					t.Errorf("with allow %q, found:\n%s", allow, found)
				}
			}
		})
	}
}

// A hostile source need not use libvirt to write its definition.
func TestDisguisedElementsAreRemoved(t *testing.T) {
	const origin = `<origin xmlns="urn:pharos:origin"/>`
	for _, c := range []struct{ parent, elements string }{
		{"", "<x:seclabel><label>evil</label></x:seclabel>"},
		{"", "<x:devices><shmem name='evil'/></x:devices>"},
		{"", "<devices><shmem name='evil'/></devices>"},
		{"", "<metadata><a><![CDATA[]]" + origin + "></a></metadata><bootloader>evil</bootloader><metadata><a><![CDATA[]]></a></metadata>"},
		{"os", "<loader>/usr/share/OVMF/a<b/>/../../../../evil</loader>"},
		{"os", "<nvram template='/usr/share/OVMF/a' x:template='/evil'/>"},
		{"devices", "<serial x:type='pty' type='file'><source path='/a'/><log file='/evil'/></serial>"},
		{"devices", "<channel x:type='file' type='unix'><source path='/evil'/><target type='virtio'/></channel>"},
		{"devices", "<rng><backend type='random' model='egd'><protocol type='evil'/></backend></rng>"},
		{"devices", "<smartcard type='spicevmc' mode='host-certificates'><database>/evil</database></smartcard>"},
		{"devices", "<memory type='dimm' model='evil'/>"},
		{"devices", "<serial type='pty/../evil'><log file='/evil'/></serial>"},
	} {
		d, _, err := parseAllowed(machineWith(c.parent, c.elements), nil)
		if err != nil {
			t.Errorf("%s: %v", c.elements, err)
			continue
		}
		SetOrigin(d, Origin{Dataset: "web", Run: "run-1"})
		if text := marshal(t, d); strings.Contains(text, "evil") {
			t.Errorf("%s has become:\n%s", c.elements, text)
		}
	}
}

func TestGuestKeepsDevicesThatLoseTheirHostSide(t *testing.T) {
	d, _, err := parseAllowed(connectedMachine, nil)
	if err != nil {
		t.Fatal(err)
	}
	text := marshal(t, d)
	for _, kept := range []string{`<serial type="pty">`, `<console type="pty">`, agentChannel, `<backend model="builtin">`} {
		if !strings.Contains(text, kept) {
			t.Errorf("expected %s in:\n%s", kept, text)
		}
	}
	if v := d.Devices; len(v.Channels) != 1 || len(v.TPMs) != 0 {
		t.Errorf("found a device without its target or backend:\n%s", text)
	}
	d, _, err = parseAllowed(machineWith("os", "<loader type='pflash' readonly='no'>/usr/share/OVMF/OVMF.fd</loader>"), nil)
	if err != nil || d.OS.Loader.Readonly != "yes" {
		t.Errorf("the guest can write to the firmware of the host (%v)", err)
	}
}

func TestDryRunNamesRemovedElements(t *testing.T) {
	needs, err := NeedsOf(machineWith("os", "<kernel>/k</kernel><future/></os><seclabel/><os>"), func(string) bool { return true }, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		allow             []string
		warning, obstacle string
	}{
		{nil, "loses os/kernel, os/future and seclabel,", "may not work without os/kernel and os/future"},
		{[]string{"os/kernel", "os/future"}, "loses seclabel,", ""},
		{[]string{"os/kernel", "os/future", "seclabel"}, "it needs /k on the hypervisor", ""},
	} {
		at, obstacle := Place{Allow: c.allow}, ""
		for _, o := range (Host{}).Obstacles("web", *needs, at) {
			if !o.Vital() { // a failover goes on
				obstacle += o.Cause()
			}
		}
		for _, pair := range [][2]string{{strings.Join(Host{}.Warnings(*needs, at), "\n"), c.warning}, {obstacle, c.obstacle}} {
			if found, want := pair[0], pair[1]; !strings.Contains(found, want) || want == "" && found != "" {
				t.Errorf("with allow %q, found %q, expected %q", c.allow, found, want)
			}
		}
	}
}

func TestVariablesCannotNameAFile(t *testing.T) {
	for want, offsets := range map[bool][]int{false: {23}, true: {14, 79}} {
		for _, offset := range offsets {
			image := append([]byte("QFI\xfb\x00\x00\x00\x03"), make([]byte, 100)...)
			image[offset] = 4
			if namesFile(image) != want || namesFile(image[1:]) {
				t.Errorf("with byte %d set, expected %t, and false for a raw image", offset, want)
			}
		}
	}
	// Prepare must fail before it uses the hypervisor.
	stored := &Stored{Definition: installedMachine, Variables: []byte("QFI\xfb\x00\x00\x00\x02\x01")}
	if _, err := Prepare(nil, stored, Place{}, Home{}, "web.run-1", "/export"); err == nil {
		t.Error("expected an error")
	}
}

// Elements without an entry in allowed keep all that libvirtxml has for them.
func TestAllowedElementsWereReviewedForThisLibrary(t *testing.T) {
	const reviewed = "libvirt.org/go/libvirtxml v1.12008.0"
	if text, err := os.ReadFile("../go.mod"); err != nil || !strings.Contains(string(text), reviewed) {
		t.Errorf("expected %s (%v): look for new paths, sockets and programs in its domain.go, then change this test", reviewed, err)
	}
}
