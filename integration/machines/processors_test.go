package machines

import (
	"regexp"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestProcessorThatTheHostLacks changes only the definition of a started machine, because all hypervisors here are equal.
func TestProcessorThatTheHostLacks(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newRepairSite(t, hypervisor.Spec{}, "")
	s.hv.Virsh("start", "web", "--paused")
	// The trial must not fail because of the parts that it leaves out.
	const layout = "<topology sockets='1' cores='2' threads='1'/><numa><cell cpus='0-1' memory='192' unit='MiB'/></numa>"
	definition := strings.NewReplacer(">1</vcpu>", ">2</vcpu>", "<acpi/>", "<acpi/><hyperv><relaxed state='on'/></hyperv>").
		Replace(s.hv.Virsh("dumpxml", "web", "--inactive"))
	for _, tt := range []struct{ cpu, cause string }{
		{"<cpu check='full'><model fallback='forbid'>Skylake-Server</model></cpu>", "missing features"},
		{"<cpu check='partial'><model fallback='forbid'>Nehalem</model>" + layout + "</cpu>", ""},
		{"<cpu check='partial'><model fallback='forbid'>Haswell</model></cpu>", "does not provide required features"},
		{"<cpu check='none'><model fallback='forbid'>Haswell</model></cpu>", ""}, // QEMU leaves the missing features out
		{"<cpu check='none'><model fallback='forbid'>NextYear</model></cpu>", "NextYear"},
		{"<cpu mode='host-model' check='partial'><feature policy='require' name='avx512f'/></cpu>", "avx512f"},
	} {
		s.hv.DefineXML(regexp.MustCompile(`(?s)<cpu .*</cpu>`).ReplaceAllString(definition, tt.cpu))
		s.expect(0, "replication run web")
		// A rescue must go on: only then can an operator change the definition.
		out := strings.Join(strings.Fields(s.expect(0, "restore --plan repair --dry-run")), " ")
		warned := strings.Contains(out, "can't start a machine with its processor")
		if warned != (tt.cause != "") || !strings.Contains(out, tt.cause) {
			t.Errorf("%s: found a warning: %t, expected the cause %q", tt.cpu, warned, tt.cause)
		}
	}
}
