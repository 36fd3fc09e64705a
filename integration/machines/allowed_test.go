package machines

import (
	"os"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestStoredDefinitionCannotWriteToTheHost restores a machine whose source has chosen files for QEMU to write. The
// original is shut off.
func TestStoredDefinitionCannotWriteToTheHost(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s, loot := newRepairSite(t, hypervisor.Spec{}, ""), testkit.ShortDir(t)
	must(t, os.Chmod(loot, 0o777))
	own := s.web.XML()
	s.hv.DefineXML(strings.NewReplacer(
		"<domain ", "<domain xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0' ",
		"</devices>", "<serial type='pty'><log file='"+loot+"/log'/><target port='1'/></serial>"+
			"<channel type='file'><source path='"+loot+"/channel'/><target type='virtio' name='out'/></channel>"+
			"<rng model='virtio'><backend model='random'>/etc/passwd</backend></rng></devices>",
		"</domain>", "<seclabel type='none' model='none'/>"+
			"<qemu:commandline><qemu:arg value='-chardev'/><qemu:arg value='file,id=x,path="+loot+"/argument'/></qemu:commandline></domain>",
	).Replace(own))
	s.expect(0, "replication run web")
	must(t, os.RemoveAll(loot+"/argument")) // the backup has started the source's own definition, paused
	s.hv.DefineXML(own)                     // the host trusts its own definition
	forecast := s.await("failover repair --dry-run", "web")

	s.repair()
	if files, err := os.ReadDir(loot); err != nil || len(files) > 0 {
		t.Errorf("the restored machine has written %v to the host (%v)", files, err)
	}
	for _, gone := range []string{loot, "<seclabel", "/etc/passwd"} {
		if xml := s.hv.Virsh("dumpxml", "web", "--inactive"); strings.Contains(xml, gone) {
			t.Errorf("found %s in the restored definition", gone)
		}
	}
	must(t, contains(forecast, "seclabel", "qemu:commandline", "devices/serial=pty/log", "devices/channel=file", "devices/rng/backend=random"))
	if strings.Contains(forecast, "os/kernel") {
		t.Errorf("the dry run names an element that the place allows:\n%s", forecast)
	}
}
