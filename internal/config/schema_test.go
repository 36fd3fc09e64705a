package config

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/google/go-cmp/cmp"
	"github.com/santhosh-tekuri/jsonschema/v6"
)

var reference = sync.OnceValue(func() string { return string(must(os.ReadFile("../../docs/config.md"))) })

var validator = sync.OnceValue(func() *jsonschema.Schema { return compile(Schema(reference())) })

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// compile also validates a schema against the schema of its draft.
func compile(s json.Marshaler) *jsonschema.Schema {
	c := jsonschema.NewCompiler()
	must(0, c.AddResource("schema.json", must(jsonschema.UnmarshalJSON(bytes.NewReader(must(s.MarshalJSON()))))))
	return c.MustCompile("schema.json")
}

func validate(s *jsonschema.Schema, text string) error {
	return s.Validate(must(jsonschema.UnmarshalJSON(bytes.NewReader(must(yaml.YAMLToJSON([]byte(text)))))))
}

func wantValid(t *testing.T, text string) {
	t.Helper()
	if err := validate(validator(), text); err != nil {
		t.Errorf("the schema rejects %.200q: %v", text, err)
	}
}

func TestSchemaAcceptsFiles(t *testing.T) {
	for _, pattern := range []string{"testdata/every-key.yaml", "../../examples/*/pharos.yaml", "../../examples/*/*.d/*.yaml", "../../deploy/package/pharos.yaml"} {
		paths := must(filepath.Glob(pattern))
		if len(paths) == 0 {
			t.Errorf("no file matches %s", pattern)
		}
		for _, path := range paths {
			wantValid(t, string(must(os.ReadFile(path))))
		}
	}
}

func TestSchemaForms(t *testing.T) {
	service := func(keys string) string { return "services: {s: {names: [s.example.], " + keys + "}}" }
	for _, text := range []string{
		"# an empty file",
		"bgp: {vips: [192.0.2.1]}", // another file has asn
		"dns: {rate_limit: off, zones: [], version: 1.0}",
		"bgp: {nodes: {a: {peers: [{address: 192.0.2.1, asn: 1, bfd: off}]}}}",
		"alarms: {exec: [/bin/page, 5, true, '']}",
		"links: {l: {between: [1, 2], rtt: 0.2ms, jitter: 1m0.5s}}",
		`sites: {a: {metro: m, requires: {r: {tcp: "192.0.2.1:1"}}}}`,
		"plans: {p: {from: a, to: b, services: all}}",
		"defaults: {check: {http: {host: x}}}",
		service("check: {http: {host: x}}"), // the defaults have the rest
		service("endpoints: [{check_address: {a: 192.0.2.1, b: [192.0.2.2]}}, {check_address: [192.0.2.1]}]"),
	} {
		wantValid(t, text)
	}
	for _, text := range []string{
		"servics: {}", "[]", "dns:", "mode: observer", "include: {a: b}",
		"cluster: {port: '1'}", "cluster: {port: 65536}", "cluster: {drills: 1}", "cluster: {name: [a]}",
		"dns: {rate_limit: on}", "dns: {zones: [{name: a}]}", "sites: {a: {}}", "sites: {a: {metro: m, rol: standby}}",
		"alarms: {receivers: {a: {slack: 'https://chat.example/'}}}", "alarms: {receivers: [a]}", "alarms: {webhook: {file: a}}",
		"bgp: {nodes: {a: {peer: []}}}", "nodes: {a: {site: a, roles: [dnss]}}",
		"defaults: {names: [a]}", "defaults: {tll: 5s}", "services: {s: {}}",
		service("ttl: 5"), service("ttl: 5 s"), service("follows: {}"), service("check: {address: 192.0.2.1}"),
		service("endpoints: [{adress: 192.0.2.1}]"), service("endpoints: {address: 192.0.2.1}"),
		service("endpoints: [{check_address: {a: {}}}]"), service("check: {http: {headers: {A: [b]}}}"),
	} {
		if validate(validator(), text) == nil {
			t.Errorf("the schema accepts %s", text)
		}
	}
}

// TestSchemaHasReference compares the schema with the keys, examples and defaults in docs/config.md.
func TestSchemaHasReference(t *testing.T) {
	rows, found := parseReference(reference()), map[string]*shape{}
	Schema(reference()).(*shape).walk(func(s *shape) {
		if len(s.forms) == 0 {
			t.Errorf("a value of %q has no type: its reader must call accepts", s.row)
		}
		if s.row != "" && found[s.row] == nil {
			found[s.row] = s
		}
	})
	if diff := cmp.Diff(documentedKeys(t), slices.Sorted(maps.Keys(found))); diff != "" {
		t.Errorf("keys differ (-documented +schema):\n%s", diff)
	}
	for name, s := range found {
		if s.Description == "" {
			t.Errorf("%s has no description", name)
		}
		var values []string
		example := regexp.MustCompile("^`" + name[strings.LastIndex(name, ".")+1:] + ": ([^`]+)`$")
		if m := example.FindStringSubmatch(rows[name].example); m != nil && !strings.Contains(m[1], "...") {
			values = append(values, m[1])
		}
		if s.Default != nil {
			values = append(values, string(must(json.Marshal(s.Default))))
		}
		for _, value := range values {
			if err := validate(compile(s), value); err != nil {
				t.Errorf("%s: %s: %v", name, value, err)
			}
		}
	}
	if got := found["check.fall"].Default; got != defaultFall {
		t.Errorf("check.fall has the default %v", got)
	}
}
