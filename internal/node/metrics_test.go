package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// metrics returns the result of a scrape.
func (r *rig) metrics() string {
	r.t.Helper()
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		var d net.Dialer
		return d.DialContext(ctx, "unix", api.SocketPath(r.data))
	}}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, Timeout: testTimeout}
	reply, err := client.Get("http://node/metrics")
	if err != nil {
		r.t.Fatal(err)
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode != http.StatusOK {
		r.t.Fatalf("%s: %v", reply.Status, err)
	}
	return string(text)
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.withOther()
	r.write("other.zone", "this is no zone\n")
	r.start()
	r.override("city-b")
	text := r.metrics()
	digest := r.node.state().running.settings.Digest()
	for _, want := range []string{
		`pharos_build_info{commit="",go="",version="test"} 1`,
		fmt.Sprintf("pharos_config_hash %g\n", hashValue(digest)),
		`pharos_node_info{node="a1",site="city-a"} 1`,
		`pharos_orders_in_force{kind="override"} 1`,
		`pharos_failovers_total{service="shop"} 1`,
		"pharos_status_available 1",
		`pharos_entries{kind="override"} 1`,
		"pharos_disk_failing 0",
		"pharos_ready 1",
		`pharos_zones{source="file"} 1`,
		`pharos_zones{source="none"} 1`,
		"pharos_zone_records ",
		`pharos_zone_source{source="none",zone="other.example."} 1`,
		`pharos_zone_serial{zone="shop.example."} 1`,
		`pharos_alarm{acknowledged="false",alarm="a1/zone/other.example.",code="zone-not-served",level="warning"} 1`,
		fmt.Sprintf("pharos_decision_revision %d\n", r.status().Node.Revision.Number),
		"pharos_observations_lost_total 0",
		"pharos_decision_step_seconds_count",
		"go_goroutines",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no metric %s", want)
		}
	}
	if strings.Contains(text, `source="file",zone=`) {
		t.Error("a zone that is served from its file has a series for that")
	}
	if t.Failed() {
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "pharos_") && !strings.HasPrefix(line, "pharos_dns") && !strings.HasPrefix(line, "pharos_probe") {
				t.Log(strings.TrimSpace(line))
			}
		}
	}
}

// awaitMetrics waits until a scrape has all series, given with their values and without "pharos_".
func (r *rig) awaitMetrics(series ...string) {
	r.t.Helper()
	for _, s := range series {
		testkit.Until(r.t, s, func() bool { return strings.Contains(r.metrics(), "\npharos_"+s+"\n") })
	}
}

func TestServiceMetrics(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.awaitMetrics(`service_up{service="shop"} 1`, `service_spare_endpoints{service="shop"} 1`, `service_redundant{service="shop"} 1`,
		`service_answered_endpoints{service="shop",site="city-a"} 1`, `dns_service_answers_total{service="shop",site="city-b"} 0`,
		`failovers_total{service="shop"} 0`, `site_reachable{site="city-a"} 1`, `probe_checks_total{kind="http",outcome="bad_status"} 0`)

	if _, err := r.order(policy.Order{Kind: policy.KindDrain, Key: "site/city-a"}); err != nil {
		t.Fatal(err)
	}
	r.awaitMetrics(`service_drained_endpoints{service="shop"} 1`, `site_drained{site="city-a"} 1`, `orders_in_force{kind="drain"} 1`,
		`endpoint_up{endpoint="`+addrA+`",service="shop",site="city-a"} 1`, `service_spare_endpoints{service="shop"} 0`,
		`service_redundant{service="shop"} 0`, `failovers_total{service="shop"} 1`,
		`service_answered_endpoints{service="shop",site="city-a"} 0`, `service_answered_endpoints{service="shop",site="city-b"} 1`)

	r.cityB.down.Store(true)
	r.awaitMetrics(`service_up{service="shop"} 0`, `endpoint_up{endpoint="`+addrB+`",service="shop",site="city-b"} 0`,
		`probe_checks_total{kind="http",outcome="refused"} 0`)
	if strings.Contains(r.metrics(), `outcome="bad_status"} 0`) {
		t.Error("503 does not count as bad_status")
	}
}

// moreServices returns services with an endpoint at each site, as YAML.
func moreServices(count, port int, sites ...string) string {
	var text strings.Builder
	for i := range count {
		fmt.Fprintf(&text, "  more%d:\n    names: [more%[1]d.shop.example.]\n    check: %s\n    endpoints:\n", i, rigCheck(port))
		for s, site := range sites {
			fmt.Fprintf(&text, "      - {site: %s, address: 10.%d.%d.%d, check_address: 127.61.%[2]d.1}\n", site, s+1, i/250, i%250+1)
		}
	}
	return text.String()
}

func TestMetricsOfManyServices(t *testing.T) {
	tier.System(t)
	t.Parallel()
	const services = 100
	r := newRig(t)
	r.start()
	for _, sites := range [][]string{{"city-a", "city-b"}, {"city-a"}, nil} {
		r.extra = ""
		if sites != nil {
			r.extra = moreServices(services, r.port, sites...)
		}
		r.writeConfig()
		if _, err := r.node.Reload(t.Context(), api.ReloadRequest{}, "root"); err != nil {
			t.Fatal(err)
		}
		var text string
		testkit.Until(t, "the health of all endpoints is known", func() bool {
			text = r.metrics()
			return strings.Count(text, "\npharos_endpoint_up{") == services*len(sites)+3
		})
		series := strings.Count(text, `service="more`)
		if series > 10*services*len(sites) || series != services*strings.Count(text, `service="more0"`) {
			t.Errorf("%v: found %d series, expected at most 10 per endpoint, and as many for each service", sites, series)
		}
		if len(sites) == 1 && strings.Contains(text, `service="more0",site="city-b"`) {
			t.Error("a removed endpoint still has series")
		}
		promtool := exec.CommandContext(t.Context(), "promtool", "check", "metrics")
		promtool.Stdin = strings.NewReader(text)
		if output, err := promtool.CombinedOutput(); err != nil {
			t.Errorf("promtool: %v: %s", err, output)
		}
	}
}

// gathered returns the gauges that send sends, by their name and the values of their labels.
func gathered(t *testing.T, send func(scrape)) map[string]float64 {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) { send(out) }))
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			key := strings.TrimPrefix(f.GetName(), "pharos_")
			for _, l := range m.Label {
				key += " " + l.GetValue()
			}
			values[key] = m.Gauge.GetValue()
		}
	}
	return values
}

func TestUnknownHealthHasNoMetrics(t *testing.T) {
	view := summary.New(policy.Status{
		Sites: []policy.SiteStatus{{Site: "a"}, {Site: "b"}},
		Services: []policy.ServiceStatus{{Service: "shop", Names: []policy.NameStatus{{A: []string{addrA}}}, Endpoints: []policy.EndpointStatus{
			{Sites: []policy.SiteID{"a"}, Addresses: []string{addrA}, Eligible: true},
			{Sites: []policy.SiteID{"b"}, Addresses: []string{addrB}, Eligible: true},
		}}},
	}, nil)
	want := map[string]float64{"service_answered_endpoints shop a": 1, "service_answered_endpoints shop b": 0, "service_drained_endpoints shop": 0}
	if diff := cmp.Diff(want, gathered(t, func(out scrape) { verdictMetrics(out, view) })); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestPlanMetrics(t *testing.T) {
	now := time.Unix(10000, 0)
	plans := []plan.Overview{
		{Name: "ready", Checked: now, RTO: time.Minute},
		{Name: "failing", Checked: now, Obstacles: []words.Message{{Text: "lag"}}},
		{Name: "new"},
		{Name: "old", Checked: now.Add(-time.Hour)},
		{Name: "outdated", Checked: now, Outdated: "remote is lost"},
		{Name: "busy", Checked: now},
	}
	runs := []plan.Run{
		{Plan: "ready", Kind: plan.Switchover, State: plan.Done, Blocked: now.Add(-3 * time.Second), Moved: now, Ended: now},
		{Plan: "ready", Kind: plan.Failback, State: plan.Rejected, Ended: now.Add(time.Second)},
		{Plan: "failing", Kind: plan.Failover, State: plan.Partial, Moved: now, Ended: now},
		{ID: "1", Plan: "busy", Kind: plan.Failover, State: plan.Paused},
	}
	want := map[string]float64{
		"plan_ready ready": 1, "plan_ready failing": 0, "plan_rto_goal_seconds ready": 60, "plan_last_outage_seconds ready": 3,
		"plan_last_run_timestamp_seconds ready": 10000, "plan_last_run_timestamp_seconds failing": 10000,
		"run_open  failover busy 1 paused": 1,
	}
	if diff := cmp.Diff(want, gathered(t, func(out scrape) { planMetrics(out, plans, runs, now) })); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
