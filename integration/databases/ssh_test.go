package databases

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// TestForcedCommand logs in at a real sshd with the lines for authorized_keys that docs/plans.md shows. Programs that
// print their arguments stand for the scripts, which integration/shop runs through the same command.
func TestForcedCommand(t *testing.T) {
	tier.Soak(t, 15*time.Second)
	n, dir := newNetwork(t), t.TempDir()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	read := func(file string) string {
		text, err := os.ReadFile(file)
		must(nil, err)
		return string(text)
	}
	const echo = "#!/bin/sh\necho ran ${0##*/} \"$@\" $(cat)\n"
	for name, text := range map[string]string{"rebuild-only": read("../../deploy/databases/rebuild-only"), "rebuild-mariadb": echo, "rebuild-postgresql": echo} {
		must(nil, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755))
	}
	lines := regexp.MustCompile(`(?m)^(restrict,command=".*") ssh-ed25519`).FindAllStringSubmatch(read("../../docs/plans.md"), -1)
	if len(lines) != 2 {
		t.Fatalf("found %q in docs/plans.md, expected the lines of a node and of a host", lines)
	}
	keys := ""
	for i, key := range []string{"node", "host"} {
		must(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, key)).Output())
		keys += lines[i][1] + " " + read(filepath.Join(dir, key+".pub"))
	}
	must(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, "postgres")).Output())
	keys += strings.Replace(lines[0][1], "mariadb", "postgresql", 1) + " " + read(filepath.Join(dir, "postgres.pub"))
	testkit.WriteFiles(t, dir, map[string]string{"keys": keys})
	must(nil, os.MkdirAll("/run/sshd", 0o755))
	testkit.Start(t, n.hosts["city-a"], exec.Command("/usr/sbin/sshd", "-D", "-e", "-f", "/dev/null", "-h", dir+"/host", "-o", "AuthorizedKeysFile="+dir+"/keys",
		"-o", "StrictModes=no", "-o", "UsePAM=yes", "-o", "SetEnv=PATH="+dir+":/usr/bin", "-o", "Subsystem=sftp internal-sftp"), testkit.NewLog(t, "sshd"))
	ssh := func(key string, args ...string) (out string, err error) {
		cmd := exec.Command("ssh", append([]string{
			"-F", "/dev/null", "-i", filepath.Join(dir, key), "-o", "BatchMode=yes", "-o", "LogLevel=ERROR",
			"-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "root@10.2.0.1",
		}, args...)...)
		cmd.Stdin = strings.NewReader("touch " + dir + "/attacked\n")
		err = n.hosts["edge"].Do(func() error {
			text, err := cmd.CombinedOutput()
			out = strings.TrimSpace(string(text))
			return err
		})
		return out, err
	}

	const rebuild, backup = "rebuild-mariadb 10.2.0.20:3306", "rebuild-mariadb --stream"
	testkit.Eventually(t, func() error { _, err := ssh("node", rebuild); return err })
	for _, tc := range []struct{ key, request, want string }{
		{"node", rebuild, "ran " + rebuild},
		{"node", dir + "/" + rebuild, "ran " + rebuild},
		{"node", "rebuild-mariadb --check 10.9.0.20:3306", "ran rebuild-mariadb --check 10.9.0.20:3306"},
		{"postgres", "rebuild-postgresql --full 10.9.0.20:3306", "ran rebuild-postgresql --full 10.9.0.20:3306"},
		{"host", backup, "ran " + backup},
		{"host", "rebuild-mariadb --check-stream", "ran rebuild-mariadb --check-stream"},
		{"host", "rebuild-mariadb --size", "ran rebuild-mariadb --size"},
	} {
		if out, err := ssh(tc.key, tc.request); err != nil || out != tc.want {
			t.Errorf("%s: found %q, %v, expected %q", tc.request, out, err, tc.want)
		}
	}
	attack := "touch " + dir + "/attacked"
	for key, requests := range map[string][]string{
		"node": {
			"", attack, backup, "rebuild-mariadb", "rebuild-mariadb --size", "rebuild-mariadb --full 10.2.0.20:3306", "rebuild-postgresql 10.2.0.20:3306", "/tmp/" + rebuild,
			"rebuild-mariadb 10.6.6.6:3306", "rebuild-mariadb 10.2.0.20:33060", "rebuild-mariadb *", "rebuild-mariadb -oProxyCommand=id:3306",
			rebuild + " 10.1.0.20:3306", rebuild + "; " + attack, rebuild + "\n" + attack, rebuild + " $(" + attack + ")", "rebuild-mariadb `" + attack + "`",
			"REBUILD_SETTINGS=/dev/stdin " + rebuild, "x[$(" + attack + ")]", "scp -t /tmp",
		},
		"host": {"", rebuild, backup + " --defaults-file=/dev/stdin", backup + "; " + attack, "mariadb-backup --backup --stream=mbstream"},
	} {
		for _, request := range requests {
			if out, err := ssh(key, "--", request); err == nil || !strings.HasPrefix(out, "rebuild-only: found") {
				t.Errorf("%s: %q: found %q, %v, expected that it is rejected", key, request, out, err)
			}
		}
	}
	for _, args := range [][]string{{"-s", "sftp"}, {"-W", "127.0.0.1:22"}, {"-o", "ExitOnForwardFailure=yes", "-R", "2222:127.0.0.1:22", rebuild}} {
		if out, err := ssh("node", args...); err == nil {
			t.Errorf("ssh %s: found %q, expected that it is rejected", args, out)
		}
	}
	if _, err := os.Stat(dir + "/attacked"); err == nil {
		t.Error("a request was executed")
	}
}
