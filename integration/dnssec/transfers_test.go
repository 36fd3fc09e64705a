package dnssec

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// provider is a signed zone on three nodes, and BIND, Knot and NSD with the files of deploy/secondaries.
type provider struct {
	*Network
	cluster *Cluster
	key     Key
	servers []*Server
}

func startProvider(t *testing.T, n *Network, records, services string) *provider {
	p := &provider{Network: n, key: n.NewKey("ECDSAP256SHA256")}
	n.Write(map[string]string{"shop.zone": ZoneFile(1, records)})
	p.cluster = n.StartCluster(fmt.Sprintf(`dns:
  secondaries:
    provider: {addresses: [10.0.7.1, 10.0.7.2, 10.0.7.3], allow: [%s/32], tsig_file: %s}
  zones:
    - {name: %s, file: shop.zone, dnssec: {keys: [%q]}, secondaries: [provider]}
`, ClientAddress, n.NewTSIG("provider"), Zone, p.key.Name) + services)
	// The test may transfer the zone from each secondary.
	adapt := strings.NewReplacer(
		"192.0.2.1", NodeA, "192.0.2.2", NodeB, "192.0.2.3", NodeC,
		"SECRET", regexp.MustCompile(`secret "(.*)"`).FindStringSubmatch(n.Read("provider.key"))[1],
		"{ none; }", "{ any; }",
		"\nacl:\n", "\nacl:\n  - id: test\n    key: provider\n    action: transfer\n", "[pharos]", "[pharos, test]",
		"  zonefile: ", "  provide-xfr: 0.0.0.0/0 provider\n  zonefile: ",
	)
	for i, kind := range []Kind{BIND, Knot, NSD} {
		text, err := os.ReadFile(filepath.Join("../../deploy/secondaries", []string{"named.conf", "knot.conf", "nsd.conf"}[i]))
		if err != nil {
			t.Fatal(err)
		}
		p.servers = append(p.servers, n.StartServer(kind, fmt.Sprint("10.0.7.", i+1), adapt.Replace(string(text))))
	}
	return p
}

// transfer returns the records of a transfer with dig, one per line.
func (p *provider) transfer(server, kind string) ([]string, error) {
	out, err := p.Run("dig", "-k", "provider.key", "+noall", "+answer", "@"+server, Zone, kind)
	if err == nil && (out == "" || strings.Contains(out, ";")) {
		err = fmt.Errorf("%s from %s: %s", kind, server, out)
	}
	return slices.Collect(strings.Lines(out)), err
}

// awaitSameZone waits until the nodes send identical transfers, and the secondaries the same records.
// The name failover must have the address. It returns the records.
func (p *provider) awaitSameZone(address string, nodes ...string) (zone []string) {
	p.t.Helper()
	for _, s := range p.servers {
		testkit.Eventually(p.t, p.Answers(s.Address, "failover."+Zone, address))
	}
	testkit.Eventually(p.t, func() (err error) {
		zone, err = p.transfer(nodes[0], "AXFR")
		compare := func(server string, order func([]string) []string) {
			other, failed := p.transfer(server, "AXFR")
			if diff := cmp.Diff(order(zone), order(other)); failed == nil && diff != "" {
				failed = fmt.Errorf("%s has another zone:\n%s", server, diff)
			}
			err = errors.Join(err, failed)
		}
		for _, node := range nodes[1:] {
			compare(node, slices.Clone)
		}
		for _, s := range p.servers {
			compare(s.Address, func(lines []string) []string { return slices.Sorted(slices.Values(lines)) })
		}
		return err
	})
	return zone
}

// verify checks the signatures and the NSEC chain of a transferred zone.
func (p *provider) verify(zone []string) {
	p.t.Helper()
	p.Write(map[string]string{"transferred.zone": strings.Join(zone[:len(zone)-1], "")})
	p.MustRun("dnssec-verify", "-z", "-o", Zone, "transferred.zone")
	p.MustRun("ldns-verify-zone", "transferred.zone")
}

// override makes the nodes answer the name failover with a site.
func (p *provider) override(node *testkit.Node, site string) {
	p.t.Helper()
	_, err := node.Run("override", "set", "failover."+Zone, "--site", site, "--reason", "test")
	p.must(err)
}

// TestSecondariesFollow changes an answer, the zone file and the node that the secondaries ask.
func TestSecondariesFollow(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	t.Parallel()
	n := NewNetwork(t)
	records := everyKindOfName + startChildren(n) + "glue NS ns.glue\nns.glue A 192.0.2.8\n$GENERATE 1-300 host$ A 192.0.2.7\n"
	p := startProvider(t, n, records, strings.ReplaceAll(everySteerMode, "ENDPOINTS", unevenEndpoints))
	first := p.awaitSameZone("203.0.113.10", NodeAddresses()...)
	p.verify(first)

	parent, validated := n.StartParent(p.key), p.servers[:1]
	if tier.Long() {
		validated = p.servers
	}
	for _, s := range validated {
		validateEveryKind(t, n, parent, p.key, s.Address)
	}

	p.override(p.cluster.Nodes[1], "city-b") // without IPv6
	second := p.awaitSameZone("203.0.113.20", NodeAddresses()...)
	p.verify(second)

	n.Write(map[string]string{"shop.zone": ZoneFile(2, strings.Replace(records, "static A 192.0.2.1", "static 9 A 192.0.2.11\nnew TXT new", 1))})
	n.must(p.cluster.Reload())
	for _, s := range p.servers {
		testkit.Eventually(t, n.Answers(s.Address, "static."+Zone, "192.0.2.11"))
	}
	third := p.awaitSameZone("203.0.113.20", NodeAddresses()...)
	p.verify(third)

	p.cluster.Nodes[0].Kill()
	_, _ = p.cluster.Nodes[1].Run("override", "clear", "failover."+Zone) // partially applied
	p.verify(p.awaitSameZone("203.0.113.10", NodeB, NodeC))

	// Each node has the differences since a serial of the killed node, and BIND has used them.
	for _, node := range []string{NodeB, NodeC} {
		changes, err := p.transfer(node, "IXFR="+strings.Fields(third[0])[6])
		if err != nil || len(changes) < 5 || len(changes) > 50 {
			t.Errorf("the IXFR from %s has %d records: %v", node, len(changes), err)
		}
	}
	completed := regexp.MustCompile(`from (\S+)#53: Transfer completed: \d+ messages, (\d+) records`)
	testkit.Eventually(t, func() error {
		all := completed.FindAllStringSubmatch(p.servers[0].Log.Text(), -1)
		if last := all[len(all)-1]; last[1] == NodeA || len(last[2]) > 2 {
			return fmt.Errorf("found %q, expected less than 100 records from another node", last[0])
		}
		return nil
	})
}
