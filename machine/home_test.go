package machine

import (
	"strings"
	"testing"
)

const machineAtHome = `<domain type='kvm'><name>web</name><uuid>u-1</uuid><memory unit='KiB'>1024</memory><vcpu cpuset='3'>1</vcpu>
<os><type arch='x86_64' machine='pc'>hvm</type></os><seclabel type='none'/><devices>
<disk type='file' device='disk'><source file='/old.qcow2'><encryption format='luks'><secret type='passphrase' uuid='s-1'/></encryption></source><target dev='vda'/></disk>
<disk type='file' device='disk'><source file='/dev/null'/><target dev='vdb'/><address type='pci' domain='0x0000' bus='0x00' slot='0x07' function='0x0'/></disk>
<disk type='file' device='disk'><source file='/no/such/swap'/><target dev='vdc'/></disk>
<disk type='file' device='disk'><source file='/dev/full'/><target dev='vdd'/></disk>
<disk type='file' device='cdrom'><source file='/dev/zero'/><target dev='sda'/></disk>
<interface type='bridge'><mac address='52:54:00:00:00:01'/><source bridge='br0'/><filterref filter='clean-traffic'/></interface>
<serial type='pty'><log file='/var/log/web.log'/></serial></devices></domain>`

// machineAway has lost all that belongs to its host. It has a new disk, and elements that no place allows.
const machineAway = `<domain type='kvm'><name>web</name><uuid>u-1</uuid><memory unit='KiB'>1024</memory><vcpu>1</vcpu>
<os><type arch='x86_64' machine='pc'>hvm</type><kernel>/etc/shadow</kernel></os><devices>
<disk type='file' device='disk'><source file='/remote.qcow2'/><target dev='vda'/></disk>
<disk type='file' device='disk'><source file='/added.qcow2'/><target dev='vde'/><address type='pci' domain='0x0000' bus='0x00' slot='0x07' function='0x0'/></disk>
<disk type='file' device='cdrom'><source file='/etc/passwd'/><target dev='sda'/></disk>
<interface type='bridge'><mac address='52:54:00:00:00:01'/><source bridge='br0'/></interface>
<serial type='pty'><log file='/etc/cron.d/web'/></serial></devices></domain>`

func TestMachineReturnsHome(t *testing.T) {
	former, err := parseDefinition(machineAtHome)
	if err != nil {
		t.Fatal(err)
	}
	d, _, err := portable(machineAway, Place{}, func(disk string) bool { return disk == "vda" || disk == "vde" })
	if err != nil {
		t.Fatal(err)
	}
	Home{definition: former, skipped: []string{"vdb", "vdc"}}.complete(d, Place{})
	text, _ := d.Marshal()
	for part, want := range map[string]int{
		"/dev/null": 1, "/dev/zero": 1, `uuid="s-1"`: 1, "clean-traffic": 1, "/var/log/web.log": 1, "<seclabel": 1, `cpuset="3"`: 1, `"vde"`: 1,
		`slot="0x07"`:   1,
		"/no/such/swap": 0, // it is gone
		"/dev/full":     0, // an operator has detached it
		"/old.qcow2":    0, "/etc/": 0,
	} {
		if got := strings.Count(text, part); got != want {
			t.Errorf("found %s %d times, expected %d, in %s", part, got, want, text)
		}
	}
}
