package node

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/internal/web"
	"github.com/scloudstack/pharos/policy"
)

// operation is a request in docs/roles.md.
type operation struct {
	route string // method and path
	with  string // JSON, query or form; "" if there is none
	role  api.Role
}

func documentedOperations(t *testing.T) (all []operation) {
	t.Helper()
	text, err := os.ReadFile("../../docs/roles.md")
	if err != nil {
		t.Fatal(err)
	}
	quoted := regexp.MustCompile("`[^`]+`")
	for _, row := range regexp.MustCompile("(?m)^\\| (`[A-Z]+ /[^|]+)\\|([^|]+)\\| (\\w+) ").FindAllStringSubmatch(string(text), -1) {
		var role api.Role
		if err := role.UnmarshalText([]byte(row[3])); err != nil {
			t.Fatal(err)
		}
		examples := quoted.FindAllString(row[2], -1)
		if examples == nil {
			examples = []string{""}
		}
		for _, route := range quoted.FindAllString(row[1], -1) {
			for _, with := range examples {
				all = append(all, operation{strings.Trim(route, "`"), strings.Trim(with, "`"), role})
			}
		}
	}
	return all
}

// request returns the example as a request, with the fields that all orders need.
func (o operation) request(t *testing.T, address string) *http.Request {
	t.Helper()
	method, path, _ := strings.Cut(o.route, " ")
	url := "https://" + address + regexp.MustCompile(`{\w+}`).ReplaceAllString(path, "shop.example")
	content, contentType := o.with, "application/x-www-form-urlencoded"
	switch {
	case path == "/order":
		content += "&key=all&reason=test&effect=seen"
	case path == "/v1/orders":
		content, contentType = `{"key":"all","reason":"test",`+o.with[1:], "application/json"
	case method == http.MethodPost && strings.HasPrefix(path, "/v1/"):
		if contentType = "application/json"; content == "" {
			content = "{}"
		}
	}
	if method == http.MethodGet {
		url, content = url+"?"+content, ""
	}
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(content))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", contentType)
	return r
}

// refused reports whether the node asks for a sign-in or for a higher role.
func (o operation) refused(t *testing.T, response *http.Response) bool {
	t.Helper()
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	switch o.route {
	case "POST /login", "POST /logout": // they lead to the sign-in for every caller
		return response.StatusCode == http.StatusForbidden
	case "GET /live":
		return strings.Contains(string(body), `{"reload":true}`)
	}
	return response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusForbidden ||
		response.Header.Get("Location") == "/login"
}

func TestRolesOfAllOperations(t *testing.T) {
	t.Parallel()
	operations, r := documentedOperations(t), newRig(t)
	token := func(role api.Role) string { return role.String() + "-0123456789abcdef" }
	var tokens strings.Builder
	for role := api.Read; role <= api.Admin; role++ {
		fmt.Fprintln(&tokens, token(role), role, role)
	}
	r.write("tokens", tokens.String())
	client, address := r.writeCertificate()
	defer client.CloseIdleConnections()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	r.extra = fmt.Sprintf("api: {listen: %q, tls: {cert_file: tls.crt, key_file: tls.key}, tokens_file: tokens}\n", address)
	r.writeConfig()
	r.start()
	checkRoutes(t, r.node, operations)
	checkKinds(t, operations)

	refused := func(o operation, role api.Role) bool {
		request := o.request(t, address)
		if role != api.NoRole {
			request.Header.Set("Authorization", "Bearer "+token(role))
		}
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		return o.refused(t, response)
	}
	for _, o := range operations {
		for role := range o.role {
			if !refused(o, role) {
				t.Errorf("%+v is not refused for the role %s", o, role)
			}
		}
	}
	for _, o := range operations { // last, because these requests change the node
		if refused(o, o.role) {
			t.Errorf("%+v is refused for its role", o)
		}
	}
}

// checkRoutes compares the routes of the API and the dashboard with the documented routes.
func checkRoutes(t *testing.T, n *Node, operations []operation) {
	t.Helper()
	server := api.New(api.Config{}, n, n.log, prometheus.NewRegistry())
	web.New(n, n.log, nil, nil).Register(server)
	served, documented := map[string]bool{}, map[string]bool{}
	for _, route := range server.Routes() {
		served[strings.TrimSuffix(route, "{$}")] = true
	}
	for _, o := range operations {
		documented[o.route] = true
	}
	if diff := cmp.Diff(served, documented); diff != "" {
		t.Errorf("routes (- only in the code, + only in docs/roles.md):\n%s", diff)
	}
}

// checkKinds requires an example for each kind of order, and for each action and flag of datasets.
func checkKinds(t *testing.T, operations []operation) {
	t.Helper()
	expect := func(route, format string, value any) {
		text := fmt.Sprintf(format, value)
		if !slices.ContainsFunc(operations, func(o operation) bool { return o.route == route && strings.Contains(o.with, text) }) {
			t.Errorf("docs/roles.md has no %s with %s", route, text)
		}
	}
	for _, kind := range policy.Kinds(func(k policy.KindInfo) bool { return k.Order }) {
		expect("POST /v1/orders", `"kind":%q`, kind)
		if summary.Describe(policy.Order{Kind: kind}).Title != "" { // the dashboard offers it
			expect("POST /order", "kind=%s", kind)
		}
	}
	for field := range reflect.TypeFor[api.ReplicationOrder]().Fields() {
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); field.Type.Kind() == reflect.Bool {
			expect("POST /v1/replication/{dataset}", "%q:true", name)
		} else if name == "action" {
			for action := range strings.SplitSeq(field.Tag.Get("enum"), ",") {
				expect("POST /v1/replication/{dataset}", `"action":%q`, action)
			}
		}
	}
}
