package node

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
	runreport "github.com/scloudstack/pharos/internal/report"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
)

// TestSecondOperator has three nodes, and uses the API and the dashboard with tokens.
func TestSecondOperator(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	c, port := newTestCluster(t), testkit.FreePort(t)
	r, everybody := c["a1"], []string{"a1", "b1", "r1"}
	const secret = "-0123456789abcdef0123"
	r.write("tokens", fmt.Sprintf("ann%s approve ann\nAnn%[1]s approve Ann\nbob%[1]s approve bob\neve%[1]s admin eve\n", secret))
	client, _ := r.writeCertificate()
	defer client.CloseIdleConnections()
	client.Transport.(*http.Transport).TLSClientConfig.ServerName = "example.com"
	r.edit(", public_key", ", roles: [dns, probe, plan], public_key", "services:\n", fmt.Sprintf(`
api: {listen: "{address}:%d", tls: {cert_file: tls.crt, key_file: tls.key}, tokens_file: tokens}
plans: {p: {from: [city-a, city-b], to: remote, services: [shop], approvals: 2}}
services:
`, port))
	c.start(t, everybody...)
	c.all(t, addrA, everybody...)
	post := func(user string, node int, path, body, want string) error {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, fmt.Sprintf("https://127.62.%d.1:%d%s", node, port, path), strings.NewReader(body))
		request.Header.Set("Authorization", "Bearer "+user+secret)
		request.Header.Set("Content-Type", map[bool]string{true: "application/json", false: "application/x-www-form-urlencoded"}[body[0] == '{'])
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if text, _ := io.ReadAll(response.Body); !strings.Contains(string(text), want) {
			return fmt.Errorf("%s by %s: found %s, expected %q", body, user, text, want)
		}
		return nil
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	runAt := func(node string, ready func(plan.Run) bool) plan.Run {
		t.Helper()
		return testkit.Await(t, func() plan.Run {
			all, _ := c[node].node.Plans(t.Context())
			return append(all.Runs, plan.Run{})[0]
		}, ready)
	}
	alarm := func(code policy.AlarmCode, text string) {
		t.Helper()
		testkit.Until(t, "the alarm "+string(code), func() bool {
			return slices.ContainsFunc(c["b1"].status().Summary.Problems, func(p summary.Problem) bool {
				return p.Code == code && strings.Contains(p.Headline()+p.Command, text)
			})
		})
	}

	const failover, glass = `{"kind":"active-metro","key":"all","reason":"test",`, `"break_glass":["approvals"],`
	must(post("ann", 1, "/v1/orders", failover+`"metro":"far"}`, `"rule":"approvals"`))
	must(post("eve", 1, "/v1/orders", `{"kind":"override","key":"all","reason":"test","override":{"site":"remote"}}`, `"rule":"approvals"`))
	must(post("ann", 1, "/v1/orders", failover+glass+`"metro":"far"}`, "needs the role admin"))
	must(post("ann", 1, "/v1/plans/p/runs", `{"kind":"failover","reason":"test","skip_approvals":true}`, "needs the role admin"))

	testkit.Eventually(t, func() error {
		return post("ann", 1, "/v1/plans/p/runs", `{"kind":"switchover","reason":"test"}`, `"requested"`)
	})
	confirm := func(user string, node int, want string) plan.Run {
		t.Helper()
		run := runAt(everybody[node-1], func(r plan.Run) bool { return r.Question != nil })
		question, _ := json.Marshal(plan.GroupOf(run).Questions())
		must(post(user, node, "/run", url.Values{"run": {run.ID}, "effect": {string(question)}, "confirm": {"yes"}}.Encode(), want))
		return run
	}
	confirm("ann", 1, "1 more operator must confirm")
	runAt("b1", func(r plan.Run) bool { return len(r.Approvals) == 1 })
	run := confirm("Ann", 2, "1 more operator must confirm")
	alarm(policy.AlarmRunNeedsApproval, "pharos plan resume "+run.ID)
	c.all(t, addrA, everybody...)
	confirm("bob", 2, "The run is in progress")
	c.all(t, addrR, everybody...)
	runAt("a1", func(r plan.Run) bool { return r.State.Final() })
	evidence, err := r.node.RunEvidence(t.Context(), run.ID)
	must(err)
	page, err := runreport.Render(evidence.Evidence)
	must(err)
	for _, user := range []string{"Ann", "bob"} {
		if !strings.Contains(string(page), "token:"+user+`</td><td class="text">token:ann has requested: pharos switchover p`) {
			t.Errorf("the report lacks the approval of %s:\n%s", user, page)
		}
	}

	must(post("eve", 1, "/v1/orders", failover+glass+`"metro":"city"}`, `"skips_approvals":true`))
	c.all(t, addrA, everybody...)
	alarm(policy.AlarmApprovalsBypassed, "failover shop to city, by token:eve")
}
