package dnssec

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// validates returns a check that a resolver has a secure answer with exactly these records of a type.
func validates(r Resolver, name string, qtype uint16, want ...string) func() error {
	return func() error {
		answer, err := r.Validate(name, qtype)
		if err != nil {
			return testkit.Final(err) // no answer may ever be bogus
		}
		var found []string
		for _, rr := range answer.Answer {
			if rr.Header().Rrtype == qtype {
				found = append(found, dns.Field(rr, 1))
			}
		}
		slices.Sort(found)
		if !slices.Equal(found, want) {
			return fmt.Errorf("found %v for %s %s, expected %v", found, name, dns.Type(qtype), want)
		}
		return nil
	}
}

func TestOverrideOfAPlainName(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const vpn, alias, inFile, spare = "vpn." + Zone, "remote." + Zone, "192.0.2.1", "192.0.2.9"
	n := NewNetwork(t)
	key := n.NewKey("ECDSAP256SHA256")
	c, _ := startWithKnot(n, key)
	load := func(serial uint32, records string) (printed string) {
		n.Write(map[string]string{"shop.zone": ZoneFile(serial, "remote CNAME vpn\n"+records)})
		for _, node := range c.Nodes {
			var err error
			printed, err = node.Run("reload")
			n.must(err)
		}
		return printed
	}
	load(2, "vpn A "+inFile+"\nvpn AAAA 2001:db8::1")
	parent := n.StartParent(key)
	resolvers := []Resolver{n.StartResolver(parent), n.StartResolver(parent, knot)}
	answeredWith := func(address string, v6 ...string) {
		t.Helper()
		for _, server := range append(NodeAddresses(), knot) {
			testkit.Eventually(t, n.Answers(server, alias, address))
		}
		for _, r := range resolvers {
			testkit.Eventually(t, validates(r, vpn, dns.TypeA, address))
			testkit.Eventually(t, validates(r, vpn, dns.TypeAAAA, v6...))
		}
	}
	answeredWith(inFile, "2001:db8::1")

	set := []string{"override", "set", vpn, spare, "--ttl", "2s", "--reason", "spare gateway"}
	n.must(prints(c.Nodes[2], inFile+" 2001:db8::1 (zone file, TTL 2s)", append(set, "--dry-run")...)())
	if _, err := c.Nodes[2].Run("override", "set", alias, spare, "--reason", "test"); err == nil || !strings.Contains(err.Error(), "is a CNAME of "+vpn) {
		t.Errorf("the override of a CNAME: %v", err)
	}
	begun := time.Now()
	out, err := c.Nodes[2].Run(set...)
	n.must(err)
	for _, server := range NodeAddresses() {
		n.must(n.Answers(server, vpn, spare)()) // without a wait: the nodes have acknowledged the order
	}
	t.Logf("all nodes have answered after %v\n%s", time.Since(begun), out)
	answeredWith(spare)
	n.must(prints(c.Nodes[0], "(spare gateway) sets the addresses", "explain", vpn)())
	testkit.Eventually(t, prints(c.Nodes[1], "override set "+vpn+" "+spare, "audit", "list"))

	// It stays, whatever the file has.
	for i, records := range []string{"vpn A 192.0.2.2", "other A 192.0.2.2", "vpn CNAME www", "vpn A " + inFile} {
		if out := load(uint32(3+i), records); !strings.Contains(out, vpn+" stays overridden with "+spare) {
			t.Errorf("the reload with %q does not warn:\n%s", records, out)
		}
		serial := testkit.Await(t, func() uint32 { s, _ := n.Serial(knot); return s }, func(s uint32) bool {
			own, _ := n.Serial(NodeA)
			return s == own && showsStatus(c.Nodes[0], "in sync")() == nil
		})
		t.Logf("serial %d has %q", serial, records)
		answeredWith(spare)
	}

	for _, node := range c.Nodes {
		node.Kill()
	}
	c.Start()
	for _, server := range NodeAddresses() {
		n.must(n.Answers(server, vpn, spare)())
	}

	_, err = c.Nodes[1].Run(append(set, "--for", "3s")...)
	n.must(err)
	answeredWith(inFile)
	n.must(prints(c.Nodes[0], "No overrides", "override", "list")())
}

// The last node has no quorum, and its zone has no steered name whose change would give it away.
func TestOverrideOfAPlainNameOnTheLastNode(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const vpn = "vpn." + Zone
	n := NewNetwork(t)
	n.Write(map[string]string{"shop.zone": ZoneFile(1, "vpn A 192.0.2.1")})
	c := n.StartCluster("dns:\n  secondaries: {provider: {addresses: [" + knot + "]}}\n  zones: [{name: shop.example., file: shop.zone, secondaries: [provider]}]\n")
	n.StartSecondary(Knot, knot, "")
	testkit.Eventually(t, n.Answers(knot, vpn, "192.0.2.1"))
	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	last := c.Nodes[2]
	testkit.Eventually(t, prints(last, "quorum-lost", "alarm", "list", "-o", "json"))
	for _, step := range []struct {
		command []string
		address string
	}{{[]string{"set", vpn, "192.0.2.9"}, "192.0.2.9"}, {[]string{"clear", vpn}, "192.0.2.1"}} {
		out, _ := last.Run(slices.Concat([]string{"override"}, step.command, []string{"--reason", "test"})...) // partially applied
		t.Log(out)
		n.must(n.Answers(NodeC, vpn, step.address)())
		testkit.Eventually(t, n.Answers(knot, vpn, step.address))
	}
}
