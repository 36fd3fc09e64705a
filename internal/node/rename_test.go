package node

import (
	"crypto/ed25519"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/policy"
)

// The steps of docs/reference/cluster.md keep the orders of the node, and bring it back into the cluster.
func TestRenameAndRenumber(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c := newTestCluster(t)
	c.start(t, "a1", "b1", "r1")
	r := c["r1"]
	r.override("city-b")
	c.all(t, addrB, "a1", "b1", "r1")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	startWith := func(changes ...string) {
		t.Helper()
		text, err := os.ReadFile(r.configPath())
		must(err)
		r.write("pharos.yaml", strings.NewReplacer(changes...).Replace(string(text)))
		must(c["a1"].reload(0))
		must(c["b1"].reload(0))
		c.start(t, "r1")
		for name, node := range c {
			testkit.Until(t, name+" reaches all sites", func() bool { return node.status().Decision.Quorum == "" })
		}
	}

	must(r.stop())
	path := filepath.Join(r.data, "node.key")
	former, err := LoadIdentity(path)
	must(err)
	must(os.RemoveAll(r.data))
	key, err := MakeIdentity(path)
	must(err)
	r.opt.Load.Node = "witness"
	startWith("  r1:", "  witness:", PublicText(former.Public().(ed25519.PublicKey)), PublicText(key.Public().(ed25519.PublicKey)))
	c.all(t, addrB, "a1", "b1", "r1")

	must(r.stop())
	startWith("127.62.3.1", "127.62.4.1")
	c.all(t, addrB, "a1", "b1", "r1")
	_, err = c["a1"].order(policy.Order{Kind: policy.KindOverride, Key: "service/shop", Clear: true})
	must(err)
	c.all(t, addrA, "a1", "b1", "r1")
}
