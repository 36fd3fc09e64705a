package doctor

import (
	"crypto/ed25519"
	"fmt"
	"os"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/internal/node"
)

// newPair returns a folder with the configuration of the nodes a and b, which only probe.
func newPair(t *testing.T) folder {
	f := newFolder(t)
	f.write("pharos.yaml", f.pair("probe"))
	return f
}

// pair writes the keys of the nodes a and b, and returns their configuration.
func (f folder) pair(roles string) string {
	f.write("gossip.keys", testkit.NewGossipKey())
	return fmt.Sprintf(`
sites: {east: {metro: east}, west: {metro: west}}
nodes:
  a: {site: east, address: 127.0.0.1, port: $PORT, roles: [%[1]s], public_key: %[2]q}
  b: {site: west, address: 127.0.0.2, port: $PORT, roles: [%[1]s], public_key: %[3]q}
cluster: {keys_file: gossip.keys}
`, roles, f.newNodeKey("a"), f.newNodeKey("b"))
}

// newNodeKey replaces the key of a node, and returns its public key.
func (f folder) newNodeKey(name string) string {
	must(f.t, os.RemoveAll(f.path(name)))
	must(f.t, os.Mkdir(f.path(name), 0o700))
	key, err := node.MakeIdentity(f.path(name + "/node.key"))
	must(f.t, err)
	return node.PublicText(key.Public().(ed25519.PublicKey))
}

func TestConnectedPeerPasses(t *testing.T) {
	t.Parallel()
	f := newPair(t)
	f.start("b")
	in := f.start("a")
	testkit.Eventually(t, func() error {
		return compare(t.Context(), in, "configuration", userRow, validRow,
			row{"reload", OK, "the running node would accept the files", ""},
			row{"b", OK, "has the same configuration and zones", ""})
	})
	expect(t, in, "clocks", row{"b", OK, "differs by ...", ""})
}

func TestStoppedPeerIsNotTested(t *testing.T) {
	t.Parallel()
	in := newPair(t).input("a")
	expect(t, in, "configuration", userRow, validRow, row{"b", NotTested, "its files are compared only while ...", afterStart})
	expect(t, in, "clocks", row{"b", NotTested, "this host gets no time from it", afterStart})
}
