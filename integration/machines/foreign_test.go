package machines

import (
	"context"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/machine"
	"github.com/scloudstack/pharos/machine/nbd"
)

const secretUUID = "6a1b2c3d-0000-4000-8000-00000000c0de"

// defineSecret gives a hypervisor the passphrase "secret".
func defineSecret(t *testing.T, hv *hypervisor.Hypervisor) {
	testkit.WriteFiles(t, hv.Dir, map[string]string{"secret.xml": "<secret private='yes'><uuid>" + secretUUID + "</uuid></secret>", "passphrase": "secret"})
	hv.Virsh(fmt.Sprintf("secret-define %s/secret.xml; secret-set-value %s --file %[1]s/passphrase --plain", hv.Dir, secretUUID))
}

// emptyDisk is a stored disk of 16 MiB.
type emptyDisk struct{}

func (emptyDisk) Size() int64 { return 16 << 20 }

func (emptyDisk) Read(_ context.Context, p []byte, _ int64) error {
	clear(p)
	return nil
}

// foreignAllow keeps the ports of the other platforms, so that their folders are missed.
var foreignAllow = []string{
	"devices/serial=pty/log", "devices/console=pty/log", "devices/serial=file", "devices/serial=unix", "devices/channel=unix/source/@path",
}

// TestForeignDefinitions gives libvirt the definitions of other platforms, on a host that has none of their files. The dry
// run, the drill and the real start must agree.
func TestForeignDefinitions(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	t.Parallel()
	large, err := os.ReadFile("/usr/share/OVMF/OVMF_VARS_4M.fd")
	must(t, err)
	small := large[:128<<10] // the size of the variables in a build of 2 MB, which Debian 13 lacks
	hv, network := hypervisor.Start(t, "remote"), hypervisor.NewNetwork(t)
	defineSecret(t, hv)
	for i, tc := range []struct {
		name      string
		variables []byte
		starts    bool
		dryRun    []string // parts of its obstacles and warnings
	}{
		{"fedora-small-uefi", small, false, []string{"neither the firmware /usr/share/edk2/ovmf/OVMF_CODE.fd nor an equal build"}},
		{"ovirt", large, true, []string{"devices/lease", "its firmware is", "no nwfilter vdsm-no-mac-spoofing"}},
		{"firmware-in-opt", large, true, []string{"/opt/firmware/CODE.fd is outside of the usual folders, so its firmware is"}},
		{"virt-manager-bios", nil, true, nil},
		{"virt-manager-windows", large, true, []string{"its firmware is /usr/share/OVMF/OVMF_CODE_4M.", "state of its TPM", "no swtpm"}},
		{"virt-install-cloud-init", large, true, nil},
		{"virt-install-luks", nil, true, nil},
		{"openstack-local", nil, true, []string{"no nwfilter nova-instance-0000002a"}},
		{"openstack-ceph", nil, true, []string{"written in clear text", "no hugepages", "no openvswitch"}},
		{"opennebula", nil, true, []string{"qemu:commandline"}},
		{"opennebula-suse", large, true, []string{"its firmware is"}},
	}[:tier.Size(3, 11)] {
		t.Run(tc.name, func(t *testing.T) {
			text, err := os.ReadFile("testdata/definitions/" + tc.name + ".xml")
			must(t, err)
			uuid := fmt.Sprintf("00000000-0000-4000-8000-%012d", i+1)
			s := &machine.Stored{
				Definition: strings.NewReplacer("UUID", uuid, "BRIDGE", network.Bridge, "SECRET", secretUUID).Replace(string(text)),
				Disks:      map[string]nbd.Export{"vda": emptyDisk{}}, Close: func() {},
				Variables: tc.variables,
			}
			f := newForeign(t, hv, tc.name, s)
			forecast, vital := f.dryRun()
			must(t, contains(forecast, tc.dryRun...))
			if drill, run := f.drill(), f.run(); vital == tc.starts || (drill == nil) != tc.starts || (run == nil) != tc.starts {
				t.Errorf("expected a start: %t\ndry run: %s\ndrill: %v\nrun: %v", tc.starts, forecast, drill, run)
			}
		})
	}
}

// foreign is a stored machine at a place.
type foreign struct {
	t            *testing.T
	h            *machine.Hypervisor
	name, socket string
	stored       *machine.Stored
	place        machine.Place
}

func newForeign(t *testing.T, hv *hypervisor.Hypervisor, name string, s *machine.Stored) foreign {
	h, err := machine.Connect(t.Context(), machine.URI(hv.URI))
	must(t, err)
	f := foreign{t, h, name, hv.Dir + "/" + name, s, machine.Place{Pool: "default", Allow: foreignAllow}}
	export := machine.NewExport(f.socket, func(context.Context) (*machine.Stored, error) { return s, nil })
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		export.Serve(t.Context())
	}()
	t.Cleanup(func() { <-ended })
	<-export.Ready()
	hypervisor.Own(t, f.socket)
	return f
}

// dryRun returns all obstacles and warnings, and whether they stop a failover.
func (f foreign) dryRun() (text string, vital bool) {
	needs, err := machine.NeedsOf(f.stored.Definition, func(disk string) bool { return disk == "vda" }, len(f.stored.Variables))
	must(f.t, err)
	host, err := machine.Inspect(f.h)
	must(f.t, err)
	lines := host.Warnings(*needs, f.place)
	for _, o := range host.Obstacles(f.name, *needs, f.place) {
		lines, vital = append(lines, o.String()), vital || o.Vital()
	}
	if err := machine.Validate(f.h, f.stored, f.place, f.name+".check", f.socket); err != nil {
		lines, vital = append(lines, err.Error()), true
	}
	return strings.Join(lines, "\n"), vital
}

func (f foreign) drill() error {
	name, cable := f.name+".drill", machine.Cable{Sandbox: testkit.FreeAddress(f.t), Machine: testkit.FreeAddress(f.t)}
	defer func() { must(f.t, machine.RemoveTransient(f.h, name, f.place.Pool)) }()
	copied, err := machine.PrepareTransient(f.h, f.stored, f.place, name, f.socket, []machine.Cable{cable})
	if err != nil {
		return err
	}
	return copied.Start(f.h)
}

func (f foreign) run() error {
	p, err := machine.Prepare(f.h, f.stored, f.place, machine.Home{}, f.name+".run", f.socket)
	if err == nil {
		err = f.h.Define(p.Definition)
	}
	if err != nil {
		return err
	}
	m, err := f.h.Machine(f.name)
	must(f.t, err)
	if err := m.Start(); err != nil {
		return err
	}
	return m.Destroy()
}

// TestMachineKeepsWhatItHasAtHome restores a machine with an encrypted disk, a skipped disk and a CD-ROM on its own host.
func TestMachineKeepsWhatItHasAtHome(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	c, hv := newCluster(t), hypervisor.Start(t, "city")
	defineSecret(t, hv)
	encrypted, medium := hv.Pool+"/encrypted.qcow2", hv.NewDisk("medium", hypervisor.Disk{Size: 1 << 20, Format: "raw"})
	hypervisor.Run(t, "qemu-img", "convert", "--object", "secret,id=s,data=secret", "-O", "qcow2",
		"-o", "encrypt.format=luks,encrypt.key-secret=s,encrypt.iter-time=100", hv.NewDisk("clear", hypervisor.Disk{Size: smallDisk, Data: 1 << 20}), encrypted)
	hypervisor.Own(t, encrypted)
	s := &repairSite{node: c.add("hv-a1", "city", hv), web: hv.Define(hypervisor.Spec{
		Name: "web", Disks: []hypervisor.Disk{{Size: smallDisk}},
		Devices: "<disk type='file' device='cdrom'><source file='" + medium + "'/><target dev='hda'/></disk>" +
			"<disk type='file'><driver type='qcow2'/><source file='" + encrypted + "'/><target dev='vdc' bus='virtio'/>" +
			"<encryption format='luks'><secret type='passphrase' uuid='" + secretUUID + "'/></encryption></disk>",
	})}
	s.web.Boot()
	swap, sum := s.web.Image("vdb"), s.web.Exec("md5sum /dev/vdc")
	c.start(repairConfig, "VAULT", "{dir: vault}", " PLACE", "", "S3PORT", fmt.Sprint(acceptingPort(t)), "to: vault,", "to: vault, skip_disks: [vdb],")
	s.await("replication status", "in sync")

	s.repair()
	s.awaitLocal()
	if s.web.Image("vdb") != swap || s.web.Image("hda") != medium || s.web.Exec("md5sum /dev/vdc") != sum {
		t.Errorf("expected %s, %s and the content of vdc: %s", swap, medium, s.web.XML())
	}
	if image := s.web.Image("vdc"); image == encrypted || !strings.Contains(hypervisor.Run(t, "qemu-img", "info", "--force-share", image), "encrypted: yes") {
		t.Errorf("found %s, expected a new image that is encrypted", image)
	}
}

func TestCopyBesideTheOriginal(t *testing.T) {
	tier.System(t)
	t.Parallel()
	network := hypervisor.NewNetwork(t)
	s := newRepairSite(t, hypervisor.Spec{Network: network, Disks: []hypervisor.Disk{{Size: 2 << 30, Data: 1 << 20}}}, "")
	s.expect(1, "restore web --define web", "has a machine web already")
	s.expect(0, "restore web --define old", "Defined old", "virsh start old")
	old := s.hv.Machine("old")
	must(t, hypervisor.Compare(s.web.Image("vdb"), old.Image("vdb")))
	if text := old.XML(); strings.Contains(text, s.hv.Virsh("domuuid", "web")) || strings.Contains(text, "nbd") || strings.Contains(text, "web.console") {
		t.Errorf("the copy still has parts of its original: %s", text)
	}
	if carrier := old.Boot().Exec("cat /sys/class/net/eth0/carrier"); carrier != "0" {
		t.Errorf("found the carrier %s, expected that the link is down", carrier)
	}
}

// acceptingPort returns a port for a health check that passes.
func acceptingPort(t *testing.T) int {
	server := httptest.NewServer(nil)
	t.Cleanup(server.Close)
	return server.Listener.Addr().(*net.TCPAddr).Port
}

// TestEverydayCommands runs commands of virsh and qemu-img between backups. Each recovery point must equal the disk.
func TestEverydayCommands(t *testing.T) {
	tier.Soak(t, 3*time.Minute)
	hv, c := hypervisor.Start(t, "a"), newCluster(t)
	m := hv.Define(hypervisor.Spec{Name: "db", Disks: []hypervisor.Disk{{Size: smallDisk, Data: smallDisk / 2}}})
	hv.Virsh("snapshot-create-as", "db", "early")
	b := c.addWithTripwire("a", hv, m)
	c.startBackups(b, "vault", "")
	b.expect(0, "doctor machines", "virsh snapshot-revert fails", "checkpoints: false")
	for i, script := range []string{
		`qemu-img resize $image +4M`,
		`qemu-img resize --shrink $image -4M; qemu-img resize $image +4M`,
		`qemu-img check -r all $image`,
		`qemu-img snapshot -c own $image; qemu-io -c "write -P 9 1M 64k" $image; qemu-img snapshot -d own $image`,
		`qemu-img create -f qcow2 -F qcow2 -b $image top; qemu-io -c "write -P 8 2M 64k" top; qemu-img commit top`,
		`qemu-img create -f qcow2 base 12M; qemu-io -c "write -P 7 10M 64k" base; chmod 644 base; qemu-img rebase -u -F qcow2 -b $PWD/base $image`,
		`qemu-img rebase -b "" $image`,
		`qemu-img convert -O qcow2 --bitmaps $image new; qemu-io -c "write -P 6 3M 64k" new; cat new >$image`,
		`cp $image new; qemu-img convert -c -O qcow2 new $image; qemu-io -c "write -P 5 4M 64k" $image`,
		`$virsh start db --paused; $virsh blockcopy db vdb $PWD/moved --transient-job --pivot; $virsh destroy db`,
	} {
		t.Log(script)
		b.write("vdb", fmt.Sprintf("write -P %d %dk 4k", i+1, 256*i))
		hypervisor.Run(t, append(hypervisor.AsUser(), "sh", "-ec", fmt.Sprintf("cd %s; image=%s virsh='virsh -c %s'; %s", hv.Pool, m.Image("vdb"), hv.URI, script))...)
		b.run("*")
	}

	t.Log("without checkpoints, a snapshot can be reverted")
	c.configure(backupConfig, "NAME", "db", "TARGETS", "vault", "MORE", ", checkpoints: false")
	b.expect(0, "reload")
	const all = "vda:no_bitmaps vdb:no_bitmaps"
	b.run(all)
	hv.Virsh("snapshot-create-as", "db", "late")
	b.write("vdb", "write -P 99 0 1M")
	b.run(all)
	hv.Virsh("snapshot-revert", "db", "late")
	b.run(all)
}
