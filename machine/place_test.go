package machine

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/policy/words"
)

const largeMachine = `<domain type='kvm'><name>web</name><uuid>u-1</uuid>
<memory unit='KiB'>8388608</memory><currentMemory unit='KiB'>8388608</currentMemory><vcpu cpuset='8-15'>8</vcpu>
<cputune><vcpupin vcpu='7' cpuset='15'/></cputune><numatune><memory nodeset='1'/></numatune>
<sysinfo type='smbios'><system><entry name='uuid'>u-1</entry><entry name='serial'>42</entry></system></sysinfo>
<os><type arch='x86_64' machine='pc-q35-7.2'>hvm</type></os>
<cpu><topology sockets='2' cores='2' threads='2'/><numa><cell id='0' cpus='0-7' memory='8388608'/></numa></cpu>
<devices><emulator>/usr/libexec/no-such-qemu</emulator>
<disk type='network' device='disk'><driver type='raw' cache='none'/><auth username='ceph'/><source protocol='rbd' name='vms/web'/><target dev='vda'/><serial>root</serial></disk>
<disk type='block' device='disk'><source dev='/dev/vg/swap'/><target dev='vdb'/></disk>
<disk type='file' device='cdrom'><source file='/iso/install.iso'/><target dev='sda'/></disk>
<interface type='bridge'><mac address='52:54:00:00:00:01'/><source bridge='br-city'/></interface>
<interface type='network'><source network='backend'/></interface>
<interface type='hostdev'><source><address type='pci' domain='0' bus='3' slot='0' function='1'/></source></interface>
<hostdev mode='subsystem' type='usb'><source><address bus='1' device='2'/></source></hostdev>
<graphics type='vnc' port='5901' listen='192.0.2.77'><listen type='address' address='192.0.2.77'/></graphics>
<tpm><backend type='emulator'/></tpm></devices></domain>`

func TestDefinitionForAPlace(t *testing.T) {
	at := Place{Networks: map[string]string{"br-city": "br-remote"}, CPUs: 2, Memory: 1 << 30}
	d, _, err := portable(largeMachine, at, func(disk string) bool { return disk == "vda" })
	if err != nil {
		t.Fatal(err)
	}
	attach(&d.Devices.Disks[0], "/pool/web.run.vda.qcow2", "/exports/1")
	Rename(d, "copy", "")
	text, _ := d.Marshal()
	for _, wanted := range []string{
		`"/pool/web.run.vda.qcow2"`, `socket="/exports/1"`, `type="qcow2" cache="none" error_policy="stop" rerror_policy="stop"`, "<serial>root<",
		`dev="sda"`, "52:54:00:00:00:01", "br-remote", "backend", ">1048576</memory>", "<vcpu>2<", `cores="2" threads="1"`, "127.0.0.1", ">42<",
	} {
		if !strings.Contains(text, wanted) {
			t.Errorf("expected %s in %s", wanted, text)
		}
	}
	for _, gone := range []string{"u-1", "8388608", "cpuset", "numa", "no-such-qemu", "ceph", "rbd", "vdb", ".iso", "br-city", "hostdev", "5901", "192.0.2.77"} {
		if strings.Contains(text, gone) {
			t.Errorf("found %s in %s", gone, text)
		}
	}
}

func TestObstaclesOfAHost(t *testing.T) {
	needs, err := NeedsOf(largeMachine, func(disk string) bool { return disk == "vda" }, 0)
	if err != nil {
		t.Fatal(err)
	}
	if found := strings.Join(Host{}.Warnings(*needs, Place{}), "\n"); !strings.Contains(found, "without vdb,") || !strings.Contains(found, "TPM") {
		t.Errorf("found the warnings %q", found)
	}
	for want, change := range map[string]func(*Host){
		"":                                       func(*Host) {},
		"the hypervisor has no active pool fast": func(h *Host) { h.Pools = nil },
		"pool fast has the type logical, expected dir, fs or netfs": func(h *Host) { h.Pools["fast"] = Pool{Type: "logical"} },
		"the hypervisor has no bridge br-remote":                    func(h *Host) { h.Bridges = []string{"br-city"} },
		"the hypervisor has no active network backend":              func(h *Host) { h.Networks = nil },
		"the hypervisor can't run x86_64 machines with kvm":         func(h *Host) { h.Archs["x86_64"].Types[0] = "qemu" },
		"the hypervisor has no machine type pc-q35-7.2":             func(h *Host) { h.Archs["x86_64"].Models[0] = "pc-q35-7.1" },
		"another machine with the name web runs there":              func(h *Host) { h.Machines[0].UUID = "u-2" },
		"the machine old there has the same UUID":                   func(h *Host) { h.Machines[0].Name = "old" },
	} {
		host := Host{
			Pools: map[string]Pool{"fast": {Type: "dir"}}, Networks: []string{"backend"}, Bridges: []string{"br-remote"},
			Archs: map[string]Arch{"x86_64": {[]string{"kvm"}, []string{"pc-q35-7.2"}}}, Machines: []Identity{{"web", "u-1", true, true}},
		}
		change(&host)
		found := map[bool]string{}
		for _, o := range host.Obstacles("web", *needs, Place{Pool: "fast", Networks: map[string]string{"br-city": "br-remote"}}) {
			found[o.Vital()] += o.Cause()
		}
		devices := "the machine has " + words.Count(2, "passed-through device") + ", which it would lose"
		if diff := cmp.Diff([]string{want, devices}, []string{found[true], found[false]}); diff != "" {
			t.Error(diff)
		}
	}
}

func TestVolumesOfOtherRunsAreNotTaken(t *testing.T) {
	for path, want := range map[string]bool{
		"/pool/web.run-1.vda.qcow2": true, "web.run-1.nvram": true,
		"web.run-10.vda.qcow2": false, "web.run-1.vda.copy.qcow2": false, "web.run-1.vda.qcow2.bak": false, "web.run-1.qcow2": false,
	} {
		if isVolume(path, "web.run-1") != want {
			t.Errorf("%s: expected %t", path, want)
		}
	}
}

func TestChangesOfDisksAreNamed(t *testing.T) {
	const shared = "the machine shares sdb with other machines, but would get a copy of its own"
	for _, tt := range []struct{ name, device, elements, obstacle, warning string }{
		{name: "ordinary", device: "disk"},
		{name: "shareable", device: "disk", elements: "<shareable/>", obstacle: shared},
		{name: "read-only", device: "disk", elements: "<readonly/><shareable/>"},
		{name: "skipped", device: "disk", elements: "<shareable/>", warning: "starts without sdb"},
		{name: "transient", device: "disk", elements: "<transient/>", warning: "writes to sdb are no longer discarded"},
		{name: "LUN", device: "lun", warning: "SCSI commands for sdb no longer reach"},
		{name: "reservations", device: "lun", elements: "<source dev='/dev/sdx'><reservations managed='yes'/></source>", obstacle: shared, warning: "SCSI"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			definition := "<domain><memory>1</memory><os><type>hvm</type></os><devices><disk type='block' device='" + tt.device + "'>" +
				tt.elements + "<target dev='sdb'/></disk></devices></domain>"
			needs, err := NeedsOf(definition, func(string) bool { return tt.name != "skipped" }, 0)
			if err != nil {
				t.Fatal(err)
			}
			host := Host{Pools: map[string]Pool{"": {Type: "dir"}}, Archs: map[string]Arch{"": {[]string{""}, []string{""}}}}
			if found := strings.Join(words.Each(host.Obstacles("db", *needs, Place{}), words.Obstacle.Cause), "\n"); found != tt.obstacle {
				t.Errorf("found the obstacles %q, expected %q", found, tt.obstacle)
			}
			found := strings.Join(host.Warnings(*needs, Place{}), "\n")
			if !strings.Contains(found, tt.warning) || tt.warning == "" && found != "" {
				t.Errorf("found the warnings %q, expected %q", found, tt.warning)
			}
		})
	}
}

func TestLostMediaAreNamed(t *testing.T) {
	emptyDrive := strings.Replace(largeMachine, "<source file='/iso/install.iso'/>", "", 1)
	floppy := strings.Replace(largeMachine, "cdrom", "floppy", 1)
	for definition, named := range map[string]bool{largeMachine: true, floppy: true, emptyDrive: false} {
		needs, err := NeedsOf(definition, func(disk string) bool { return disk == "vda" }, 0)
		if err != nil {
			t.Fatal(err)
		}
		if found := strings.Join(Host{}.Warnings(*needs, Place{}), "\n"); strings.Contains(found, "no medium in sda") != named {
			t.Errorf("found the warnings %q, expected the drive among them: %t", found, named)
		}
	}
}

func TestRenumberedDisksAreNamed(t *testing.T) {
	disk := func(target, slot string) string {
		address := ""
		if slot != "" {
			address = "<address type='pci' domain='0' bus='0' slot='" + slot + "' function='0'/>"
		}
		return "<disk device='disk'><target dev='" + target + "'/>" + address + "</disk>"
	}
	const drive = "<disk device='cdrom'><target dev='sda'/></disk>"
	for _, tt := range []struct{ name, disks, skipped, renumbered string }{
		{"last", disk("vda", "4") + disk("vdb", "5"), "vdb", ""},
		{"middle", disk("vda", "4") + disk("vdb", "5") + disk("vdc", "6") + disk("vdd", "7"), "vdb", "vdc and vdd"},
		{"last name in an earlier slot", disk("vda", "4") + disk("vdb", "6") + disk("vdc", "5"), "vdc", "vdb"},
		{"earlier name in the last slot", disk("vda", "4") + disk("vdb", "6") + disk("vdc", "5"), "vdb", ""},
		{"SCSI", disk("sda", "") + disk("sdb", "") + disk("sdc", ""), "sdb", "sdc"},
		{"another driver", disk("sda", "") + disk("vda", "4"), "sda", ""},
		{"after a drive", drive + disk("sdb", ""), "sda", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			definition := "<domain><memory>1</memory><os><type>hvm</type></os><devices>" + tt.disks + "</devices></domain>"
			needs, err := NeedsOf(definition, func(disk string) bool { return disk != tt.skipped }, 0)
			if err != nil {
				t.Fatal(err)
			}
			_, rest, _ := strings.Cut(strings.Join(Host{}.Warnings(*needs, Place{}), "\n"), "the guest can find ")
			if found, _, _ := strings.Cut(rest, " under "); found != tt.renumbered {
				t.Errorf("the warnings name %q, expected %q", found, tt.renumbered)
			}
		})
	}
}
