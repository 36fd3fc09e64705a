package integration

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestSetupSaysThatRootIsNeeded runs the script of the Debian root as nobody. It must fail before any test does,
// and name the reason.
func TestSetupSaysThatRootIsNeeded(t *testing.T) {
	tier.System(t)
	script, err := os.ReadFile("peers/debian")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", "-s", "true")
	cmd.Dir, cmd.Stdin = "/", bytes.NewReader(script) // the user may not reach the folder of the tests
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	out, err := cmd.CombinedOutput()
	if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != 1 || !strings.Contains(string(out), "expected root") {
		t.Errorf("found %v, expected the exit code 1 and the reason:\n%s", err, out)
	}
}

// TestRootLeavesTheHostUnchanged writes to folders of the system in a Debian root. The next root must not have these files.
func TestRootLeavesTheHostUnchanged(t *testing.T) {
	tier.System(t)
	const files = "/etc/stray /var/lib/stray /usr/local/bin/stray /tmp/stray"
	for _, script := range []string{
		"touch " + files + "; ip link add stray type bridge; ! touch /usr/bin/stray",
		"for f in " + files + "; do test ! -e $f; done; ! ip link show stray",
	} {
		if out, err := exec.Command("peers/debian", "sh", "-ec", script).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", script, err, out)
		}
	}
	for _, file := range strings.Fields(files) {
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s has reached the host", file)
		}
	}
}
