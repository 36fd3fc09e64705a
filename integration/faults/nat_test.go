package faults

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// natRules translate the addresses of b and c. The host of a is only reachable without NAT, and
// theirs only with it.
const natRules = `table ip cloud {
	chain in { type nat hook prerouting priority -100; dnat to ip daddr map { 198.51.100.2 : 10.2.0.5, 198.51.100.3 : 10.3.0.5 }; }
	chain out { type nat hook postrouting priority 100; snat to ip saddr map { 10.2.0.5 : 198.51.100.2, 10.3.0.5 : 198.51.100.3 }; }
	chain private { type filter hook prerouting priority -150; ip daddr { 10.2.0.5, 10.3.0.5 } drop; }
}`

const natSections = `
links: {ab: {between: [a, b]}, bc: {between: [b, c]}, ca: {between: [c, a]}}
api: {listen: "{address}:8443", tls: {cert_file: api.crt, key_file: api.key}}
haproxy_agent: {port: 7950}
stores: {at-a: {node: a, dir: %[1]s/at-a}, at-b: {node: b, dir: %[1]s/at-b}, at-c: {node: c, dir: %[1]s/at-c}}
datasets:
  in: {from: at-a/in/, to: at-b, incremental: 10s}
  out: {from: at-b/out/, to: [at-a, at-c], incremental: 10s}
`

// TestNodesBehindNAT runs two of three nodes on hosts that do not have their addresses.
func TestNodesBehindNAT(t *testing.T) {
	tier.System(t)
	t.Parallel()
	s := newStar(t)
	s.nft(natRules)
	(&lateHost{t: t, dir: s.dir}).writeCertificate()
	testkit.WriteFiles(t, s.dir, map[string]string{"at-a/in/file": "in", "at-b/out/file": "out", "at-c/other": ""})
	const roles = ", roles: [dns, probe, replicate]"
	s.start(map[string]string{
		"a": "address: 10.1.0.5" + roles,
		"b": "address: 198.51.100.2, listen: 10.2.0.5" + roles,
		"c": "address: 198.51.100.3, listen: 10.3.0.5" + roles,
	}, fmt.Sprintf(natSections, s.dir))

	for _, copied := range []string{"at-b/in/file", "at-a/out/file", "at-c/out/file"} {
		testkit.Eventually(t, func() error {
			_, err := os.Stat(filepath.Join(s.dir, copied))
			return err
		})
	}
	s.await(func(node string) error {
		out, err := s.nodes[node].Run("links", "-o", "json")
		var links []struct{ State string }
		if err != nil || json.Unmarshal([]byte(out), &links) != nil || fmt.Sprint(links) != "[{ok} {ok} {ok}]" {
			return fmt.Errorf("%s shows the links %s, %v", node, out, err)
		}
		return nil
	})
	s.await(func(node string) error {
		if found := s.doctor(node, "failed") + s.doctor(node, "not_tested"); found != "" {
			return fmt.Errorf("doctor on %s has found:\n%s", node, found)
		}
		return nil
	})
	passed := s.doctor("b", "ok")
	for _, port := range []string{"gossip 198.51.100.3:7946/tcp", "STAMP 198.51.100.3", "DNS 198.51.100.3", "API 198.51.100.3", "stores 198.51.100.3"} {
		if !strings.Contains(passed, port) {
			t.Errorf("doctor on b has not reached %s:\n%s", port, passed)
		}
	}

	// An order is only complete when all nodes have stored it, also a node that has restarted.
	s.nodes["b"].Kill()
	s.nodes["b"].Start()
	s.await(s.calm)
	out, err := s.nodes["b"].Run("drain", "site/c", "--reason", "test", "--wait", "all")
	if err != nil || !strings.Contains(out, "3 of 3") {
		t.Errorf("found %v, expected an order on all nodes:\n%s", err, out)
	}
}
