package config

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/scloudstack/pharos/zones"
)

// TestExamples loads every example with its zones, once as each of its nodes.
func TestExamples(t *testing.T) {
	paths, err := filepath.Glob("../../examples/*/pharos.yaml")
	if err != nil || len(paths) < 2 {
		t.Fatalf("examples: %v, %v", paths, err)
	}
	const wiki = "../../examples/wiki/pharos/pharos.yaml"
	const traffic = "../../examples/traffic/pharos.yaml"
	for _, path := range append(paths, wiki) {
		options := Options{Getenv: noEnv}
		if path == wiki || path == traffic { // their nodes are named like the hosts
			options.Node = "city-a"
		}
		t.Run(filepath.Base(filepath.Dir(path)), func(t *testing.T) {
			dir := t.TempDir() // the password for BGP is not in the repository
			if err := errors.Join(os.CopyFS(dir, os.DirFS(filepath.Dir(path))), os.WriteFile(filepath.Join(dir, "bgp.key"), []byte("secret"), 0o600)); err != nil {
				t.Fatal(err)
			}
			path := filepath.Join(dir, "pharos.yaml")
			writeKeysLikeTheRole(t, path)
			first := load(t, path, options)
			for _, node := range first.Nodes {
				s := load(t, path, Options{Node: string(node.Name), Getenv: noEnv})
				if s.Digest() != first.Digest() {
					t.Errorf("node %s has another digest", node.Name)
				}
				checkZones(t, s)
			}
		})
	}
}

// writeKeysLikeTheRole replaces the placeholders of deploy/ansible by public keys.
func writeKeysLikeTheRole(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	text = regexp.MustCompile(`ansible:[a-z-]+`).ReplaceAllFunc(text, func([]byte) []byte {
		key, _, _ := ed25519.GenerateKey(nil) // it has no errors
		return []byte("ed25519:" + base64.StdEncoding.EncodeToString(key))
	})
	if err := errors.Join(err, os.WriteFile(path, text, 0o600)); err != nil {
		t.Fatal(err)
	}
}

func load(t *testing.T, path string, opt Options) *Settings {
	t.Helper()
	s, warnings, err := Load(path, opt)
	if err != nil {
		t.Fatal(err)
	}
	if len(warnings) > 0 {
		t.Fatalf("warnings:\n%v", warnings)
	}
	return s
}

func checkZones(t *testing.T, s *Settings) {
	t.Helper()
	var loaded []*zones.Zone
	for _, spec := range s.Zones {
		z, problems, err := zones.ParseFile(spec.Name, spec.File, zones.Options{})
		if err != nil || len(problems) > 0 {
			t.Fatalf("%s: %v, %v", spec.File, problems, err)
		}
		loaded = append(loaded, z)
	}
	warnings, err := CheckZones(s, loaded)
	if err != nil || len(warnings) > 0 {
		t.Fatalf("zones: %v, %v", warnings, err)
	}
}
