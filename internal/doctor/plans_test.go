package doctor

import (
	"os"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestPlans(t *testing.T) {
	t.Parallel()
	f, text := withService(t, testkit.FreePort(t))
	f.write("fence", "#!/bin/sh\n") // not executable
	in := f.load(text + `
plans:
  move:
    {from: [east], to: west, services: [shop], hooks: {start: {exec: [/bin/sh, -c, "touch $DIR/called"]}, fence: {exec: [$DIR/fence]}}}`)
	expect(t, in, "plans",
		row{"move", NotTested, "the dry run needs the running node", afterStart},
		row{"move", OK, "/bin/sh is installed", ""},
		row{"move", Failed, "...permission denied", "install " + f.path("fence") + ", executable for the user of the node"},
		row{"move", NotTested, "its hooks are not called", "rehearse the plan"})
	if _, err := os.Stat(f.path("called")); err == nil {
		t.Error("the start hook was called")
	}
}
