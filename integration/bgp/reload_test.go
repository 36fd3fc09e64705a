package bgp

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/integration/lab/cores"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

// reloaded is a node of city-a, and the core routers that show the effect of its reloads.
type reloaded struct {
	*pharosNode
	bird, frr *cores.Router
}

const (
	siteVIP = "203.0.113.40" // only city-a announces it
	peerKey = "bgp.sites.NAME.peers."

	reloadStart = `bgp:
  asn: 65010
  sites:
    city-a: {peers: [{address: 10.1.0.1, asn: 65000, password_file: bgp.key, hold: 9s, bfd: 300ms}]}
    city-b: {peers: [{address: 10.2.0.1, asn: 65000, password_file: bgp.key}]}
  vips: [203.0.113.30]
`
)

// reloads change the configuration one after the other. Each waits for its effect.
var reloads = []struct {
	key, old, new string
	effect        func(reloaded)
}{
	{"bgp.vips", "vips: [203.0.113.30]", "vips: [203.0.113.40]", func(r reloaded) {
		r.n.routed(r.bird, siteVIP, "10.1.0.5")
		r.n.routed(r.bird, vip)
	}},
	{peerKey + "hold", "hold: 9s", "hold: 6s", func(r reloaded) { r.birdShows("protocols all edge_a1", `Hold timer: +[\d.]+/6\n`) }},
	{peerKey + "bfd", "bfd: 300ms", "bfd: 700ms", func(r reloaded) { r.birdShows("bfd sessions", `10.1.0.5 .* Up .* 0.700 +2.100`) }},
	{peerKey + "bfd", "bfd: 700ms", "bfd: off", func(r reloaded) { r.birdShows("bfd sessions", `10.1.0.5 .* Down `) }},
	{peerKey + "bfd", "bfd: off", "bfd: 400ms", func(r reloaded) { r.birdShows("bfd sessions", `10.1.0.5 .* Up .* 0.400 +1.200`) }},
	{peerKey + "password_file", "bgp.key, hold", "wrong.key, hold", func(r reloaded) { r.fails("no TCP answer") }},
	{peerKey + "password_file", "wrong.key", "bgp.key", reloaded.announces},
	{peerKey + "asn", "10.1.0.1, asn: 65000", "10.1.0.1, asn: 65001", func(r reloaded) { r.fails("the router has another ASN") }},
	{peerKey + "asn", "65001", "65000", reloaded.announces},
	{"bgp.asn", "65010", "65011", func(r reloaded) { r.fails("the router expects another ASN") }},
	{"bgp.asn", "65011", "65010", reloaded.announces},
	{peerKey + "address", "10.1.0.1", "10.2.0.1", func(r reloaded) { r.fails("10.2.0.1 +65000 +down") }},
	{peerKey + "multihop", "bfd: 400ms", "multihop: true", func(r reloaded) { r.n.routed(r.frr, siteVIP, "10.1.0.5") }},
	{"bgp.sites.NAME.peers", "multihop: true}", "multihop: true}, {address: 10.1.0.1, asn: 65000, password_file: bgp.key}", reloaded.announces},
	{"bgp.nodes", "  vips:", "  nodes: {edge-a1: {peers: [{address: 10.1.0.1, asn: 65000, password_file: bgp.key}]}}\n  vips:", func(r reloaded) {
		r.n.routed(r.frr, siteVIP)
	}},
	{peerKey + "source", "{edge-a1: {peers: [{", "{edge-a1: {peers: [{source: 10.1.0.6, ", func(r reloaded) {
		r.n.routed(r.bird, siteVIP, "10.1.0.6")
		r.birdShows("bfd sessions", `10.1.0.6 .* Up `)
	}},
	{"bgp.nodes.NAME.peers", "}]}}\n", "}, {address: 10.2.0.1, asn: 65000, password_file: bgp.key, multihop: true}]}}\n", func(r reloaded) {
		r.n.routed(r.frr, siteVIP, "10.1.0.5")
	}},
	{"bgp.sites", "nodes: {edge-a1:", "nodes: {edge-b1:", reloaded.announces}, // the peers of its site apply again
}

func (r reloaded) announces() { r.n.routed(r.bird, siteVIP, "10.1.0.5") }

func (r reloaded) fails(reason string) {
	r.n.routed(r.bird, siteVIP)
	r.n.shows(reason, func() (string, error) { return r.node.Run("bgp") })
}

func (r reloaded) birdShows(subject, pattern string) {
	r.n.shows(pattern, func() (string, error) { return r.bird.Show(subject) })
}

// shows waits until a text matches a pattern.
func (n *network) shows(pattern string, text func() (string, error)) {
	n.t.Helper()
	eventually(n.t, func() error {
		out, err := text()
		if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
			err = fmt.Errorf("expected %q:\n%s", pattern, out)
		}
		return err
	})
}

// TestReload checks at the core routers that a reload puts each key of the section bgp into effect.
// Its short form only checks that every key has such a test.
func TestReload(t *testing.T) {
	tier.Soak(t, 2*time.Minute, tier.AlsoSystem)
	var tested []string
	for _, step := range reloads {
		tested = append(tested, step.key)
	}
	slices.Sort(tested)
	if diff := cmp.Diff(documentedKeys(t), slices.Compact(tested)); diff != "" {
		t.Fatalf("each key needs an item in reloads (-keys +tested):\n%s", diff)
	}
	if !tier.Long() {
		return
	}
	n := newNetwork(t)
	r := reloaded{bird: n.bird(), frr: n.frr()}
	others, _, _ := strings.Cut(nodeConfig, "bgp:\n")
	r.pharosNode, _ = startNodes(t, n, others+reloadStart)
	n.ip(r.Host, "address add 10.1.0.6/24 dev", device("a"))
	n.routed(r.bird, vip, "10.1.0.5")
	text, err := os.ReadFile(r.dir + "/pharos.yaml")
	if err != nil {
		t.Fatal(err)
	}
	others, section, _ := strings.Cut(string(text), "bgp:\n")
	for _, step := range reloads {
		t.Logf("%s: %q", step.key, step.new)
		if !strings.Contains(section, step.old) {
			t.Fatalf("expected %q in:\n%s", step.old, section)
		}
		section = strings.Replace(section, step.old, step.new, 1)
		testkit.WriteFiles(t, r.dir, map[string]string{"pharos.yaml": others + "bgp:\n" + section, "wrong.key": "wrong\n"})
		r.pharos("reload")
		step.effect(r)
	}
}

// documentedKeys returns the keys of the section bgp in docs/config.md, sorted. A test of
// internal/config ensures that these are the keys that a node accepts.
func documentedKeys(t *testing.T) (keys []string) {
	text, err := os.ReadFile("../../docs/config.md")
	if err != nil {
		t.Fatal(err)
	}
	mapping := ""
	for line := range strings.Lines(string(text)) {
		_, name, _ := strings.Cut(line, "`")
		name, _, _ = strings.Cut(name, "`")
		if strings.HasPrefix(line, "#") {
			mapping = name + "."
		} else if strings.HasPrefix(line, "| `") && strings.HasPrefix(mapping, "bgp.") {
			keys = append(keys, mapping+name)
		}
	}
	slices.Sort(keys)
	return keys
}
