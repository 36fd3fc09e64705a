package replication

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const applicationConfig = `cluster: {keys_file: gossip.keys}
sites: {a: {metro: city}, b: {metro: city}}
dns: {zones: [{name: example., file: example.zone}]}
services:
  wiki:
    names: [wiki.example.]
    steer: failover
    needs: {datasets: [images]}
    check: {exec: {argv: [/bin/true]}}
    endpoints: [{site: a, address: 192.0.2.1}, {site: b, address: 192.0.2.2}]
stores: {files-a: {node: a, dir: DIR/at-a}, files-b: {node: b, dir: DIR/at-b}}
datasets: {images: {from: files-a, to: files-b, incremental: 1s}}
nodes:
`

// shell runs a script as a user, with the usual umask, and returns its output.
func shell(t *testing.T, user, dir, script string) string {
	t.Helper()
	cmd := exec.Command("setpriv", "--reuid", user, "--regid", user, "--clear-groups", "sh", "-ec", "umask 022; "+script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s, as %s: %v: %s", script, user, err, out)
	}
	return strings.TrimSpace(string(out))
}

// awaitOutput repeats a command until its output has all parts.
func awaitOutput(t *testing.T, n *testkit.Node, command string, parts ...string) {
	t.Helper()
	testkit.Eventually(t, func() error {
		out, _ := n.Run(strings.Fields(command)...)
		for _, part := range parts {
			if !strings.Contains(strings.Join(strings.Fields(out), " "), part) {
				return fmt.Errorf("expected %q in:\n%s", part, out)
			}
		}
		return nil
	})
}

// TestApplicationUsesItsCopy follows the remedies of the alarms, until an application with its own user and the usual umask
// can write to the copy of its folder. The nodes run as the user daemon.
func TestApplicationUsesItsCopy(t *testing.T) {
	tier.System(t)
	t.Parallel()
	dir := testkit.ShortDir(t)
	a, b := testkit.NewNode(t, nil, dir, "a"), testkit.NewNode(t, nil, dir, "b")
	config := strings.ReplaceAll(applicationConfig, "DIR", dir)
	for _, n := range []*testkit.Node{a, b} {
		config += fmt.Sprintf("  %s: {site: %[1]s, address: 127.0.0.1, port: %d, store_port: %d, public_key: %q, roles: [probe, replicate]}\n",
			n.Name, testkit.FreePort(t), testkit.FreePort(t), n.NewKey())
	}
	testkit.WriteFiles(t, dir, map[string]string{
		"gossip.keys": testkit.NewGossipKey(), "pharos.yaml": config,
		"example.zone": "@ 300 IN SOA ns1 hostmaster 1 3600 600 604800 300\n@ 300 IN NS ns1\nns1 300 IN A 127.0.0.1\n",
	})
	shell(t, "root", dir, "chmod 755 .; mkdir at-a at-b; chown -R daemon: .; chown www-data: at-a")
	shell(t, "www-data", dir, "cd at-a; mkdir -p 3/3f empty; echo one >3/3f/first.png; ln -s 3/3f/first.png link")
	shell(t, "root", dir, "echo deny >at-a/.htaccess")
	start := func(n *testkit.Node, dropIn string) {
		n.Wrapper = serviceWrapper("daemon", dropIn)
		n.Launch()
	}
	dropIn, err := a.Run("systemd", "--config", a.Config, "--node", "a")
	if err != nil || !strings.Contains(dropIn, "ReadWritePaths=-"+dir+"/at-a\n") {
		t.Fatalf("%v: %s", err, dropIn)
	}
	start(a, dropIn)
	start(b, "")
	copied := func(name string) {
		testkit.Eventually(t, func() error { _, err := os.Stat(filepath.Join(dir, "at-b", name)); return err })
	}
	copied("3/3f/first.png")
	awaitOutput(t, a, "status --verbose", "folder of images at b is not ready", "chown -R www-data: "+dir+"/at-b on b")
	awaitOutput(t, b, "doctor stores", "failed folder of images", "belongs to daemon, so www-data could not write")

	shell(t, "root", dir, "chown www-data: at-b")
	awaitOutput(t, a, "alarm list", "b may not give the copies")
	b.Kill()
	start(b, dropIn)
	awaitOutput(t, a, "alarm list", "has copies that do not belong to www-data")
	b.Signal(syscall.SIGSTOP) // chown fails if the node removes the file with which it tests the store
	shell(t, "root", dir, "chown -R www-data: at-b")
	b.Signal(syscall.SIGCONT)
	testkit.Eventually(t, testkit.True("no alarm about the folder", func() bool {
		out, err := a.Run("alarm", "list")
		return err == nil && !strings.Contains(out, "is not ready")
	}))

	shell(t, "www-data", dir, "cd at-a; mkdir -p 4/4e; umask 027; echo two >4/4e/second.png")
	copied("4/4e/second.png")
	if found := shell(t, "www-data", dir+"/at-b", "stat -c '%U:%G %a' 4 4/4e/second.png"); found != "www-data:www-data 755\nwww-data:www-data 640" {
		t.Errorf("found %q, expected the owner and the modes of the source", found)
	}
	awaitOutput(t, a, "doctor stores", "1 file, such as .htaccess")
	shell(t, "www-data", dir+"/at-b", "test -O link; test -L link; touch empty/file")
	shell(t, "www-data", dir+"/at-b", "echo three >4/4e/third.png; mkdir 4/4f; echo more >>4/4e/second.png; touch 3/3f/first.png; rm .htaccess")
}
