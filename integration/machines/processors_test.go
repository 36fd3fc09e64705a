package machines

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/replication/restorer"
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
		warned := strings.Contains(out, "can't start a test machine with its processor")
		if warned != (tt.cause != "") || !strings.Contains(out, tt.cause) {
			t.Errorf("%s: found a warning: %t, expected the cause %q", tt.cpu, warned, tt.cause)
		}
	}
}

// TestLeftoverTestMachine starts a machine under the name that the last test of a processor had.
func TestLeftoverTestMachine(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newRepairSite(t, hypervisor.Spec{}, "")
	s.hv.Virsh("start", "web", "--paused")
	dryRun := func(model string) string {
		s.setProcessor("<cpu check='none'><model>" + model + "</model></cpu>")
		s.expect(0, "replication run web")
		return strings.Join(strings.Fields(s.expect(0, "restore --plan repair --dry-run")), " ")
	}
	dryRun("Nehalem")
	logs, err := filepath.Glob(s.hv.Dir + "/*/*/*/*/web.drill-*.log")
	if err != nil || len(logs) != 1 {
		t.Fatalf("found the logs %q and %v, expected that of the test machine", logs, err)
	}
	name, file := strings.TrimSuffix(filepath.Base(logs[0]), ".log"), s.dir+"/leftover.xml"
	leftover := "<domain type='qemu'><name>" + name + "</name><memory unit='MiB'>32</memory><os><type>hvm</type></os></domain>"
	must(t, os.WriteFile(file, []byte(leftover), 0o644))
	s.hv.Virsh("create", file, "--paused")
	if out := dryRun("Westmere"); strings.Contains(out, "can't") {
		t.Errorf("found %s, expected no warning", out)
	}
	if found := s.hv.Machines(); len(found) != 1 {
		t.Errorf("found the machines %q, expected only web", found)
	}
}

func TestRestoreWaitsForAnotherProcessor(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newRepairSite(t, hypervisor.Spec{}, "")
	s.hv.Virsh("start", "web", "--paused")
	s.setProcessor("<cpu check='none'><model fallback='forbid'>NextYear</model></cpu>")
	s.expect(0, "replication run web")
	command := s.Command("restore", "--plan", "repair", "--reason", "test")
	command.Stdin = strings.NewReader("yes\n")
	testkit.Start(t, nil, command, testkit.NewLog(t, "restore"))
	s.awaitPlace(func(p restorer.Status) bool {
		installed := p.Task != nil && p.Task.Phase == restorer.Installed
		return installed && strings.Contains(p.Task.Error, "NextYear")
	})
	s.setProcessor("")
	s.awaitPlace(func(p restorer.Status) bool { return p.Task.Boot != nil && !p.Task.Boot.Ready.IsZero() })
}

// setProcessor replaces the element cpu in the definition, like virsh edit.
func (s *repairSite) setProcessor(cpu string) {
	s.hv.DefineXML(regexp.MustCompile(`(?s)<cpu .*</cpu>`).ReplaceAllString(s.hv.Virsh("dumpxml", "web", "--inactive"), cpu))
}
