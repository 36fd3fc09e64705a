package dnssec

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// showsStatus returns a check that 'pharos zone status' matches a pattern.
func showsStatus(node *testkit.Node, pattern string) func() error {
	return func() error {
		out, err := node.Run("zone", "status", Zone)
		if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
			err = fmt.Errorf("found\n%sexpected %s", out, pattern)
		}
		return err
	}
}

func TestStatusNamesAWrongSecret(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	key := n.NewTSIG("provider")
	n.Write(map[string]string{
		"shop.zone": ZoneFile(1, ""),
		"wrong.key": regexp.MustCompile(`secret ".*"`).ReplaceAllString(n.Read(key), `secret "d3Jvbmcgd3Jvbmcgd3Jvbmcgd3Jvbmcgd3Jvbmcgd3I="`),
	})
	c := n.StartCluster(`dns:
  secondaries:
    provider: {addresses: [10.0.7.1, 10.0.7.2], tsig_file: provider.key}
  zones: [{name: shop.example., file: shop.zone, secondaries: [provider]}]
`)
	n.StartSecondary(Knot, "10.0.7.1", key)
	n.StartSecondary(Knot, "10.0.7.2", "wrong.key")
	testkit.Eventually(t, showsStatus(c.Nodes[0], `(?s)\(file: 1\) on 3 of 3 nodes.*10.0.7.1 +\d+ +in sync.*10.0.7.2.*wrong TSIG signature.*Next: compare the secret in provider.key`))
}

// TestSecondaryThatRejectsNotify has one secondary that accepts NOTIFY from no node, and one that
// accepts it only from a node that writes no versions.
func TestSecondaryThatRejectsNotify(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	n.Write(map[string]string{"shop.zone": ZoneFile(1, "")})
	notifyOnlyFrom := func(address, node string) {
		config := fmt.Sprintf("zone:\n  name: %s\n  request-xfr: %s NOKEY\n  allow-notify: %s NOKEY\n", Zone, NodeC, node)
		n.StartServer(NSD, address, config)
	}
	c := n.StartCluster(`dns:
  secondaries:
    provider: {addresses: [10.0.7.1, 10.0.7.2]}
  zones: [{name: shop.example., file: shop.zone, secondaries: [provider]}]
`)
	notifyOnlyFrom("10.0.7.1", "10.0.9.9")
	notifyOnlyFrom("10.0.7.2", NodeC)
	testkit.Eventually(t, showsStatus(c.Nodes[0], `(?s)10.0.7.1 +\d+ +in sync, but it rejects NOTIFY.*10.0.7.2 +\d+ +in sync *\n.*Next: let 10.0.7.1 accept NOTIFY`))
	testkit.Eventually(t, func() error {
		out, err := c.Nodes[1].Run("alarm", "list")
		if err == nil && (!strings.Contains(out, "10.0.7.1 rejects NOTIFY") || strings.Contains(out, "10.0.7.2")) {
			err = fmt.Errorf("found\n%sexpected an alarm only about 10.0.7.1", out)
		}
		return err
	})
}

// TestSingleNodeLosesItsDisk starts a node without a cluster again, with an empty data folder and a
// lower serial in its file.
func TestSingleNodeLosesItsDisk(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	n.Write(map[string]string{"shop.zone": ZoneFile(5000, "www A 192.0.2.1"), "pharos.yaml": `dns:
  secondaries:
    provider: {addresses: [10.0.7.1]}
  zones: [{name: shop.example., file: shop.zone, secondaries: [provider]}]
`})
	node := testkit.NewNode(t, n.Host(NodeA), n.Dir, "")
	node.Start()
	s := n.StartSecondary(BIND, "10.0.7.1", "", NodeA)
	testkit.Eventually(t, n.Answers(s.Address, "www."+Zone, "192.0.2.1"))
	testkit.Eventually(t, showsStatus(node, `(?s)serial 5001 \(file: 5000\) on 1 of 1 node,.*in sync\n$`))

	node.Kill()
	n.must(os.RemoveAll(node.DataDir))
	n.Write(map[string]string{"shop.zone": ZoneFile(1, "www A 192.0.2.2")})
	node.Start()
	testkit.Eventually(t, n.Answers(s.Address, "www."+Zone, "192.0.2.2"))
	testkit.Eventually(t, showsStatus(node, `serial 5002 \(file: 1\)`))
}
