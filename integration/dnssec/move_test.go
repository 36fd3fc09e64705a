package dnssec

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const formerPrimary = "10.0.9.1"

// formerZone has a static record for the name that Pharos steers.
func formerZone() string { return ZoneFile(1, "www A 203.0.113.10") }

func TestMoveFromBIND(t *testing.T) {
	tier.System(t)
	t.Parallel()
	n := NewNetwork(t)
	s := n.NewServer(BIND, formerPrimary, `
dnssec-policy two { keys { ksk lifetime unlimited algorithm 13; zsk lifetime unlimited algorithm 13; }; };
zone "shop.example" { type primary; file "shop.zone"; dnssec-policy two; inline-signing yes; allow-transfer { any; }; };`)
	s.Write("shop.zone", formerZone())
	s.Start()
	moveDomain(t, n, string(BIND), "KEYS="+s.Dir)
}

func TestMoveFromKnot(t *testing.T) {
	tier.System(t)
	t.Parallel()
	for _, algorithm := range []string{"ecdsap256sha256", "ed25519"} {
		t.Run(algorithm, func(t *testing.T) {
			n := NewNetwork(t)
			s := n.NewServer(Knot, formerPrimary, `
policy:
  - id: own
    nsec3: on
    algorithm: `+algorithm+`
acl:
  - id: all
    action: transfer
zone:
  - domain: shop.example
    file: shop.zone
    acl: all
    dnssec-signing: on
    dnssec-policy: own
`)
			s.Write("shop.zone", formerZone())
			s.Start()
			moveDomain(t, n, string(Knot), fmt.Sprintf("CONFIG=%s/server.conf KEYS=%[1]s/keys/keys", s.Dir))
		})
	}
}

// moveDomain follows the runbook for the running former primary.
func moveDomain(t *testing.T, n *Network, program, variables string) {
	runbook, err := os.ReadFile(testkit.Path(t, "docs/move-signed-domain.md"))
	n.must(err)
	block := func(step string) string {
		return string(regexp.MustCompile("(?s)<!-- step: " + step + " -->\n```[a-z]*\n(.*?)```").FindSubmatch(runbook)[1])
	}
	var ksk Key
	testkit.Until(t, "the former primary has signed the zone", func() bool {
		keys, _ := n.signedRRset(formerPrimary, Zone, dns.TypeDNSKEY)
		if i := slices.IndexFunc(keys, func(rr dns.RR) bool { return rr.(*dns.DNSKEY).Flags == 257 }); i >= 0 {
			ksk.DNSKEY = keys[i].(*dns.DNSKEY)
		}
		_, signatures := n.signedRRset(formerPrimary, "ns1."+Zone, dns.TypeA)
		return ksk.DNSKEY != nil && len(signatures) > 0
	})
	parent := n.StartParent(ksk)
	resolver := n.StartResolver(parent, NodeA)

	n.MustRun("sh", "-ec", fmt.Sprintf("ZONE=%s PRIMARY=%s %s\n%s%s", Zone, formerPrimary, variables, block("zone"), block(program)))
	config := regexp.MustCompile(`  zones: .*\n`).ReplaceAllString(withKeys(), block("configuration"))
	node := n.NewCluster(config).Nodes[0]
	node.Start()
	testkit.Eventually(t, prints(node, "DS at the parent matches", "zone", "status", Zone))

	// A resolver may have the keys of one server in its cache, and get an answer from the other.
	for from, to := range map[string]string{formerPrimary: NodeA, NodeA: formerPrimary} {
		keys, _ := n.signedRRset(from, Zone, dns.TypeDNSKEY)
		records, signatures := n.signedRRset(to, "ns1."+Zone, dns.TypeA)
		if !slices.ContainsFunc(keys, func(k dns.RR) bool { return signatures[0].Verify(k.(*dns.DNSKEY), records) == nil }) {
			t.Errorf("no key of %s verifies the answer of %s: %v %v", from, to, keys, signatures)
		}
	}
	for _, name := range strings.Fields("ns1. missing.") {
		_, err := resolver.Validate(name+Zone, dns.TypeA)
		n.must(err)
	}
}

// signedRRset returns the records and the signatures that a server answers with; none after an error.
func (n *Network) signedRRset(server, name string, qtype uint16) (records []dns.RR, signatures []*dns.RRSIG) {
	answer, err := n.Ask(server, name, qtype)
	if err != nil {
		return nil, nil
	}
	for _, rr := range answer.Answer {
		if signature, ok := rr.(*dns.RRSIG); ok {
			signatures = append(signatures, signature)
		} else {
			records = append(records, rr)
		}
	}
	return records, signatures
}
