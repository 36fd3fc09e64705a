package machines

import (
	"regexp"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/hypervisor"
	"github.com/scloudstack/pharos/integration/tier"
)

// addGeneration gives the definition of a machine a generation ID, and returns that.
func addGeneration(hv *hypervisor.Hypervisor, name string) string {
	hv.DefineXML(strings.Replace(hv.Virsh("dumpxml", name, "--inactive"), "<memory", "<genid/><memory", 1))
	return generationOf(hv, name)
}

// generationOf returns the element genid of a definition, or "".
func generationOf(hv *hypervisor.Hypervisor, name string) string {
	return regexp.MustCompile(`<genid>.+</genid>`).FindString(hv.Virsh("dumpxml", name, "--inactive"))
}

func TestEarlierStateGetsANewGenerationID(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newRepairSite(t, hypervisor.Spec{}, "")
	original := addGeneration(s.hv, "web")
	s.expect(0, "replication run web")
	s.expect(0, "restore web --define old")
	former := "web.before-" + s.repair().Run
	for _, name := range []string{"old", "web"} {
		if found := generationOf(s.hv, name); found == "" || found == original {
			t.Errorf("%s has the generation ID %q, expected a new one", name, found)
		}
	}
	if found := generationOf(s.hv, former); found != original {
		t.Errorf("%s has the generation ID %q, expected %s", former, found, original)
	}
}
