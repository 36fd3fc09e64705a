package packages

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// shell runs a script in a folder, and returns its output. The first command that fails ends the test.
func shell(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	cmd.Dir, cmd.WaitDelay = dir, time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// root is a fresh Debian in a folder, with a network of its own. No service manager runs in it.
type root struct {
	t   *testing.T
	dir string
	net *host.Host
}

// newRoot unpacks a Debian, and copies dist to /dist in it. The first call downloads it to the cache of the peers.
func newRoot(t *testing.T) *root {
	t.Helper()
	cache := cmp.Or(os.Getenv("PHAROS_CACHE"), "/var/cache/pharos")
	release := cmp.Or(os.Getenv("DEBIAN"), "bookworm")
	const packages = "bind9-dnsutils,man-db,rpm,sudo,systemd"
	r := &root{t: t, dir: t.TempDir()}
	shell(t, r.dir, `mkdir -p "$(dirname "$1")"
		flock "$1.lock" sh -ec '[ -e "$0" ] || { mmdebstrap --variant=apt --format=tar --include=$1 $2 "$0.new"; mv "$0.new" "$0"; }' "$1" "$2" "$4"
		tar --numeric-owner -xf "$1"
		chmod 755 .
		cp -r "$3" dist`,
		filepath.Join(cache, release+"-"+packages+".tar"), packages, testkit.Path(t, "dist"), release)
	var err error
	r.net, err = host.New("debian")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.net.Close() })
	return r
}

// command returns the arguments that run a script in the root. Its mount of /proc ends with it.
func (r *root) command(script string) []string {
	return []string{
		"--mount", "sh", "-c", `mount -t proc proc "$0/proc" && exec chroot "$0" "$@"`, r.dir,
		"env", "-i", "PATH=/usr/sbin:/usr/bin", "HOME=/root", "DEBIAN_FRONTEND=noninteractive", "bash", "-euo", "pipefail", "-c", "exec 2>&1\n" + script,
	}
}

// try runs a script in the root, and returns its output.
func (r *root) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Minute)
	defer cancel()
	out, err := r.net.Run(ctx, "unshare", r.command(script)...)
	return strings.TrimSpace(out), err
}

// run is like try, but the first command that fails ends the test.
func (r *root) run(script string) string {
	r.t.Helper()
	out, err := r.try(script)
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// expect compares the whole output of a script.
func (r *root) expect(script, expected string) {
	r.t.Helper()
	if out := r.run(script); out != expected {
		r.t.Errorf("%s: found\n%s\nexpected\n%s", script, out, expected)
	}
}

// expectLine looks for a line in the output of a script.
func (r *root) expectLine(script, line string) {
	r.t.Helper()
	if out := r.run(script); !strings.Contains("\n"+strings.ReplaceAll(out, "\r", "")+"\n", "\n"+line+"\n") {
		r.t.Errorf("%s: found\n%s\nexpected the line %q", script, out, line)
	}
}
