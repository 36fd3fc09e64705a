package api

import (
	"encoding/json"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
)

// The description of every operation has its role and all its error responses.
func TestOpenAPI(t *testing.T) {
	s := serve(t, Config{}, &recorded{})
	c := NewSocketClient(s.cfg.Socket)
	defer c.Close()
	var doc struct {
		OpenAPI string `json:"openapi"`
		Info    struct{ Title, Version string }
		Paths   map[string]map[string]struct {
			OperationID string `json:"operationId"`
			Summary     string
			Description string
			Role        string `json:"x-pharos-role"`
			Responses   map[string]struct {
				Description string
				Content     map[string]struct {
					Schema struct {
						Ref string `json:"$ref"`
					}
				}
			}
		}
		Components struct{ Schemas map[string]any }
	}
	if err := json.Unmarshal([]byte(fetch(t, c, "/openapi.json")), &doc); err != nil {
		t.Fatal(err)
	}
	if doc.OpenAPI != "3.1.0" || doc.Info.Version != "1.2.3" {
		t.Errorf("head: %s %+v", doc.OpenAPI, doc.Info)
	}
	operations := 0
	for path, methods := range doc.Paths {
		for method, op := range methods {
			operations++
			if op.OperationID == "" || op.Summary == "" || op.Description == "" {
				t.Errorf("%s %s: not described: %+v", method, path, op)
			}
			if _, err := policy.ParseRole(op.Role); err != nil {
				t.Errorf("%s %s: %v", method, path, err)
			}
			if method == "post" && op.Role == "read" && op.OperationID != "audit-verify" { // it only computes
				t.Errorf("%s %s: changes something for the role read", method, path)
			}
			for _, code := range []string{"401", "403", "500", "503"} {
				r, ok := op.Responses[code]
				if ref := r.Content["application/problem+json"].Schema.Ref; !ok || !strings.HasSuffix(ref, "/Error") {
					t.Errorf("%s %s: %s is not documented: %+v", method, path, code, r)
				}
			}
		}
	}
	if operations < 16 {
		t.Errorf("%d operations", operations)
	}
	for _, want := range []string{"Error", "Status", "PolicyStatus", "OrderRequest", "ClusterStatus", "AuditPage"} {
		if doc.Components.Schemas[want] == nil {
			t.Errorf("no schema %s", want)
		}
	}
	if yaml := fetch(t, c, "/openapi.yaml"); !strings.Contains(yaml, "openapi: 3.1.0") {
		t.Errorf("yaml: %.100s", yaml)
	}
}

// TestJSONFieldsHaveUnits checks that a number that is a time has its unit in the name of the field. Other durations are texts
// such as "5m".
func TestJSONFieldsHaveUnits(t *testing.T) {
	seen := map[reflect.Type]bool{}
	var check func(typ reflect.Type)
	check = func(typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map, reflect.Array:
			check(typ.Elem())
			return
		case reflect.Struct:
		default:
			return
		}
		if seen[typ] {
			return
		}
		seen[typ] = true
		for f := range typ.Fields() {
			if !f.IsExported() {
				continue
			}
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			isTTL := f.Type.Kind() == reflect.Uint32 && strings.HasPrefix(name, "ttl")
			if f.Type == reflect.TypeFor[time.Duration]() && !strings.HasSuffix(name, "_ns") || isTTL && name != "ttl_seconds" {
				t.Errorf("%s.%s: found the JSON name %q without a unit", typ, f.Name, name)
			}
			check(f.Type)
		}
	}
	for _, answer := range []any{Status{}, policy.Explanation{}, OrderResult{}, ClusterStatus{}, AuditPage{}} {
		check(reflect.TypeOf(answer))
	}
	if len(seen) < 30 {
		t.Errorf("found only %d types", len(seen))
	}
}

func fetch(t *testing.T, c *Client, path string) string {
	t.Helper()
	resp, err := c.send(deadline(t), http.MethodGet, path, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRolesAreOrdered(t *testing.T) {
	if !slices.IsSorted([]Role{NoRole, Read, Operate, Approve, Admin}) {
		t.Error("roles include those before them")
	}
}
