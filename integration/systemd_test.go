package integration

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/tier"
)

const (
	unitFile   = "../deploy/pharos.service"
	secondNode = "../deploy/drop-ins/pharos-replicate/10-second-node.conf"
)

// analyze returns the output of systemd-analyze, which needs no running systemd. A warning fails the test: systemd ignores
// a misspelled setting.
func analyze(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.Command("systemd-analyze", args...)
	var warnings bytes.Buffer
	cmd.Stderr = &warnings
	out, err := cmd.Output()
	if err != nil || strings.Contains(warnings.String(), "pharos") {
		t.Fatalf("%s: %v\n%s%s", cmd, err, &warnings, out)
	}
	return string(out)
}

func TestUnitIsSandboxed(t *testing.T) {
	tier.System(t)
	t.Parallel()
	dropIns, err := filepath.Glob("../deploy/drop-ins/*/*.conf")
	if err != nil || len(dropIns) == 0 {
		t.Fatalf("found no drop-ins: %v", err)
	}
	sets := [][]string{nil}
	for _, dropIn := range dropIns {
		sets = append(sets, []string{dropIn})
		if filepath.Base(filepath.Dir(dropIn)) == "pharos" {
			sets = append(sets, []string{secondNode, dropIn})
		}
	}
	for _, set := range sets {
		unit := filepath.Join(t.TempDir(), "pharos-test.service") // the host may have drop-ins for pharos.service
		files := map[string]string{unitFile: unit}
		for _, dropIn := range set {
			files[dropIn] = unit + ".d/" + filepath.Base(dropIn)
		}
		for from, to := range files {
			if out, err := exec.Command("install", "-D", "-m", "644", from, to).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		out := analyze(t, "security", "--offline=true", "--threshold=30", unit) // it fails above 3.0
		t.Logf("with %s: %s", set, regexp.MustCompile(`Overall exposure.*`).FindString(out))
	}
}

// The lists have the rarer system calls and all address families of a node with all roles. strace -f shows them.
func TestUnitAllowsTheCallsOfANode(t *testing.T) {
	tier.System(t)
	t.Parallel()
	unit, err := os.ReadFile(unitFile)
	if err != nil {
		t.Fatal(err)
	}
	for setting, needed := range map[string]string{
		"RestrictAddressFamilies": "AF_UNIX AF_INET AF_INET6 AF_NETLINK",
		"SystemCallFilter": "capget capset prctl prlimit64 tgkill recvmmsg sendmmsg eventfd2 setxattr fsetxattr syncfs flock " +
			"execve setpgid waitid pidfd_open pidfd_send_signal fchownat",
	} {
		lines := regexp.MustCompile(`(?m)^`+setting+`=(.*)`).FindAllSubmatch(unit, -1)
		if len(lines) != 1 {
			t.Fatalf("found %d lines with %s, expected one list of allowed values", len(lines), setting)
		}
		allowed := strings.Fields(string(lines[0][1]))
		for i := 0; i < len(allowed); i++ { // groups contain groups
			if group := allowed[i]; strings.HasPrefix(group, "@") {
				for _, name := range regexp.MustCompile(`(?m)^ +[@\w-]+$`).FindAllString(analyze(t, "syscall-filter", group), -1) {
					allowed = append(allowed, strings.TrimSpace(name))
				}
			}
		}
		for name := range strings.FieldsSeq(needed) {
			if !slices.Contains(allowed, name) {
				t.Errorf("%s does not allow %s", setting, name)
			}
		}
	}
}
