package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const (
	rulesFile     = "deploy/prometheus/alerts.yml"
	dashboardFile = "deploy/grafana/pharos.json"
)

// TestPrometheus sets Prometheus up as docs/monitoring.md says, outside all sites. Pages fire after 20 s. Warnings keep
// their delays, so the test compares the pending alerts too.
func TestPrometheus(t *testing.T) {
	tier.Soak(t, 6*time.Minute)
	n := newNight(t, engines[0], 1, variant{size: usualSize, app: &ownShop, volatile: true})
	p := startPrometheus(t, n)
	defer p.checkMetrics()
	defer p.checkDashboard()
	p.expect("ALERTS")

	p.play("restart remote\nrestart city-b\nrestart city-a\nreload-all")
	p.expect("ALERTS")
	p.play("run city-a pharos drain site/city-b --reason CHG-1")
	p.expect("ALERTS")
	p.play("run city-a pharos undrain site/city-b --reason CHG-1")
	p.expect("ALERTS")

	p.play("run remote echo broken >>/etc/pharos/shop.example.zone; pharos zone reload || true")
	p.expect("ALERTS", "pending PharosZoneNotServedFromFile shop.example.")
	p.play("run remote sed -i /^broken/d /etc/pharos/shop.example.zone; pharos zone reload")

	p.play("off city-a")
	p.expect("ALERTS", "firing PharosSiteMissing city-a")
	p.play("on city-a")
	p.expect("ALERTS")

	p.play("cut lease-1\ncut lease-2") // remote finds the shop down, and Prometheus still scrapes it
	p.expect(`ALERTS{severity="page"}`, "firing PharosSiteMissing remote")
	p.play("reconnect lease-1\nreconnect lease-2")
	p.expect(`ALERTS{severity="page"}`)

	testkit.Within(t, 2*time.Minute, func() error { // pharos_plan_ready can be older than the cut
		return errors.Join(p.exists(`max(pharos_database_lag_seconds{site="remote"}) < 1`), n.do("run remote pharos switchover to-remote --dry-run"))
	})
	p.play("run remote pharos switchover to-remote --reason CHG-2")
	testkit.Within(t, 2*time.Minute, func() error { return p.exists("pharos_plan_last_outage_seconds") })
	p.expect(`ALERTS{severity="page"}`)

	p.expect(`count_over_time(ALERTS{alertstate="firing"}[1h])`, "firing PharosSiteMissing city-a", "firing PharosSiteMissing remote")
	if log := testkit.Log(n.internet.Path("/var/log/prometheus.log")).Text(); strings.Contains(log, "Evaluating rule failed") {
		t.Errorf("a rule has failed:\n%s", log)
	}
}

type prometheus struct {
	t      *testing.T
	night  *night
	client *http.Client
}

func startPrometheus(t *testing.T, n *night) prometheus {
	page, dir := document(t, "docs/monitoring.md"), n.lab.Dir()+"/prometheus"
	n.must(os.Mkdir(dir, 0o755))
	pageDelay := regexp.MustCompile(`for: \w+(\s+labels: {severity: page})`)
	testkit.WriteFiles(t, dir, map[string]string{
		"api.yaml":       codeBlock(page, "step: api"),
		"alerts.yml":     strings.ReplaceAll(pageDelay.ReplaceAllString(document(t, rulesFile), "for: 20s$1"), "[2m]", "[5s]"),
		"prometheus.yml": "global: {evaluation_interval: 1s}\n" + strings.Replace(codeBlock(page, "step: prometheus"), "15s", "2s", 1),
	})
	_, err := run(n.internet, "cd "+dir+`
		openssl rand -hex 32 >pharos.token; echo "$(cat pharos.token) read prometheus" >tokens
		openssl req -x509 -newkey ed25519 -nodes -subj /CN=pharos -addext subjectAltName=IP:10.1.0.5,IP:10.2.0.5,IP:10.9.0.5 -keyout node.key -out node.crt
		cp node.crt pharos-ca.crt
		setsid -f prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=127.0.0.1:9090 </dev/null &>/var/log/prometheus.log`)
	n.must(err)
	n.must(n.forSites(n.sites, func(s *site) error {
		_, err := run(s.edge, "cd "+dir+"; install -m 640 -g pharos -t /etc/pharos tokens node.key node.crt; cat api.yaml >>/etc/pharos/pharos.yaml")
		return err
	}))
	n.play("reload-all")
	p := prometheus{t, n, &http.Client{Timeout: testkit.Timeout, Transport: &http.Transport{DialContext: n.internet.Dial}}}
	t.Cleanup(p.client.CloseIdleConnections)
	testkit.Eventually(t, func() error { return p.exists("sum(instance:pharos_view:trusted) == 3") })
	return p
}

func (p prometheus) play(script string) {
	p.t.Helper()
	p.t.Log(time.Now().Format(time.TimeOnly), script)
	p.night.play(script)
}

// query returns the labels of each series in the result of an expression.
func (p prometheus) query(expr string) (list []map[string]string, err error) {
	response, err := p.client.PostForm("http://127.0.0.1:9090/api/v1/query", url.Values{"query": {expr}})
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var body struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil || body.Error != "" {
		return nil, fmt.Errorf("%s: %w", expr, errors.Join(err, errors.New(body.Error)))
	}
	for _, r := range body.Data.Result {
		list = append(list, r.Metric)
	}
	return list, nil
}

func (p prometheus) exists(expr string) error {
	list, err := p.query(expr)
	if err == nil && len(list) == 0 {
		return fmt.Errorf("found no data for %s", expr)
	}
	return err
}

// expect waits until an expression has returned exactly some alerts for 12 s, which is longer than most alarms are delayed.
func (p prometheus) expect(expr string, want ...string) {
	p.t.Helper()
	since := time.Now()
	err := testkit.Poll{For: 2 * time.Minute, Every: time.Second}.Until(func() error {
		list, err := p.query(expr)
		var found []string
		for _, a := range list {
			found = append(found, fmt.Sprint(a["alertstate"], " ", a["alertname"], " ", a["site"], a["zone"]))
		}
		slices.Sort(found)
		if err != nil || !slices.Equal(found, want) {
			since = time.Now()
			return errors.Join(err, fmt.Errorf("found %v, expected %q", list, want))
		}
		if time.Since(since) < 12*time.Second {
			return errors.New("the alerts have changed within the last 12 s")
		}
		return nil
	})
	if err != nil {
		alarms, _ := p.query("alarm:pharos_alarm:trusted")
		p.t.Errorf("%v\nalarms: %v", err, alarms)
	}
}

// checkMetrics checks that each metric in the rules and the dashboard has existed at some time.
func (p prometheus) checkMetrics() {
	text := regexp.MustCompile(`#.*`).ReplaceAllString(document(p.t, rulesFile), "") + document(p.t, dashboardFile)
	names := regexp.MustCompile(`[\w:]*(pharos|process)_[\w:]+`).FindAllString(text, -1)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if err := p.exists("count_over_time(" + name + "[1h])"); err != nil && name != "site:pharos_site_lost:trusted" {
			p.t.Error(err)
		}
	}
}

// checkDashboard checks that each query has had data at some time.
func (p prometheus) checkDashboard() {
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	p.night.must(json.Unmarshal([]byte(document(p.t, dashboardFile)), &dashboard))
	variables := strings.NewReplacer("$cluster", "shop", "$service", ".*", "$__rate_interval", "20s")
	for _, panel := range dashboard.Panels {
		for _, q := range panel.Targets {
			if err := p.exists("(" + variables.Replace(q.Expr) + ")[20m:5s]"); err != nil {
				p.t.Error(err)
			}
		}
	}
}
