package replication

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// folderNode is a node whose directory has the same path as that of the other node, but is in its own mount namespace.
type folderNode struct {
	*node
	files string // where the test finds the directory
	port  uint16
	line  string // in the section nodes, with a verb for the roles
}

func newFolderNode(t *testing.T, name, mount string) folderNode {
	n := folderNode{node: &node{testkit.NewNode(t, nil, testkit.ShortDir(t), name), t}, files: t.TempDir(), port: testkit.FreePort(t)}
	n.Wrapper = []string{"unshare", "--mount", "sh", "-c", fmt.Sprintf(`mount --bind %s %s && exec "$@"`, n.files, mount), "sh"}
	n.line = fmt.Sprintf("  %s: {site: %[1]s, address: 127.0.0.1, port: %d, store_port: %d, public_key: %q, roles: [%%s]}\n", name, testkit.FreePort(t), n.port, n.NewKey())
	return n
}

func (n folderNode) has(name, content string) {
	n.t.Helper()
	testkit.Within(n.t, time.Minute, testkit.True(name+" at "+n.Name, func() bool {
		found, err := os.ReadFile(filepath.Join(n.files, "up", name))
		return err == nil && string(found) == content
	}))
}

func (n folderNode) write(name, content string) {
	n.t.Helper()
	if err := os.MkdirAll(filepath.Join(n.files, "up"), 0o755); err != nil {
		n.t.Fatal(err)
	}
	testkit.WriteFiles(n.t, filepath.Join(n.files, "up"), map[string]string{name: content})
}

func (n folderNode) must(args ...string) string {
	n.t.Helper()
	out, err := n.Command(args...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

func TestFoldersAtTwoSites(t *testing.T) {
	tier.System(t)
	t.Parallel()
	mount, gossipKey := t.TempDir(), testkit.NewGossipKey()
	a, b := newFolderNode(t, "a", mount), newFolderNode(t, "b", mount)
	configure := func(n folderNode, rolesOfA, dataset string) {
		testkit.WriteFiles(t, filepath.Dir(n.Config), map[string]string{"gossip.keys": gossipKey, "pharos.yaml": fmt.Sprintf(`cluster: {keys_file: gossip.keys}
sites: {a: {metro: city}, b: {metro: city}}
stores: {files-a: {node: a, dir: %s}, files-b: {site: b, dir: %[1]s}, spare: {node: b, dir: %s}}
datasets: {up: {%s, incremental: 1s}}
nodes:
`, mount, t.TempDir(), dataset) + fmt.Sprintf(a.line+b.line, rolesOfA, "probe, replicate")})
	}
	large := strings.Repeat("0123456789", 500_000) // in parts
	a.write("small", "one")
	a.write("large", large)
	for _, n := range []folderNode{a, b} {
		configure(n, "probe, replicate", "from: files-a/up/, to: files-b")
		n.Launch()
	}
	b.has("small", "one")
	b.has("large", large)

	// A command uses the key of its node. It runs outside of the namespace, so it would find both directories empty.
	if out := a.must("restore", "up", "--config", a.Config, "--to", filepath.Join(t.TempDir(), "out")); !strings.Contains(out, "2 objects") {
		t.Errorf("restore: %s", out)
	}
	if out, err := b.Command("restore", "up", "--config", b.Config, "--from", "files-a", "--to", filepath.Join(t.TempDir(), "out")).CombinedOutput(); !strings.Contains(string(out), "2 objects") {
		t.Errorf("restore on the second node: %v, %s", err, out)
	}

	b.must("replication", "reverse", "up", "--from", "files-b")
	b.write("back", "two")
	a.has("back", "two")

	configure(b, "probe", "from: files-b/up/, to: spare")
	b.must("reload")
	testkit.Eventually(t, testkit.True("the port of b is closed", func() bool {
		conn, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", b.port))
		if err == nil {
			_ = conn.Close()
		}
		return err != nil
	}))
	a.shows("a has lost its access", func(all []status) bool { return strings.Contains(all[0].Reason, "node b") })
}
