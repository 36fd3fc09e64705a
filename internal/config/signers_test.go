package config

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestLoadSigners(t *testing.T) {
	const key = "public_key: 'ed25519:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA='"
	for text, want := range map[string]string{
		"cluster: {name: shop, keys_file: missing}\nof_a_later_release: 1\ninclude: more.yaml": "shop a:32[plan]false b:0[]true",
		"node: {roles: [plan]}\nnodes: {a: {" + key + "}}":                                     "pharos a:32[plan]false",
		"node: {name: a, roles: [plan]}\nnodes: {a: {" + key + "}, b: {" + key + "}}":          "pharos a:32[plan]false b:32[]false",

		"services: {}":                 "found no nodes.NAME.public_key",
		"nodes: {a: {public_key: AA}}": "pharos.yaml:1:25: nodes.a.public_key",
		"include: missing.yaml":        "no such file",
	} {
		dir := t.TempDir()
		testkit.WriteFiles(t, dir, map[string]string{"pharos.yaml": text, "more.yaml": "nodes: {a: {roles: [plan], " + key + "}, b: {exposed: true}}"})
		got, nodes, err := LoadSigners(filepath.Join(dir, "pharos.yaml"))
		for _, n := range nodes {
			got += fmt.Sprintf(" %s:%d%v%t", n.Name, len(n.PublicKey), n.Roles.Names(), n.Exposed)
		}
		if got != want && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: found %q, %v, expected %q", text, got, err, want)
		}
	}
}
