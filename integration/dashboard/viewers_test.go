package dashboard

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/api"
)

// addServices gives all nodes more services with the endpoints of the shop, and with a number of different health checks.
func (d *demo) addServices(n, checks int) {
	d.t.Helper()
	d.reload(testkit.WithServices(d.read("pharos.yaml"), n, checks))
}

// reload gives all nodes another configuration.
func (d *demo) reload(config string) {
	d.t.Helper()
	d.write("pharos.yaml", config)
	for _, node := range []string{"edge-a", "edge-b", "edge-r"} {
		d.pharos("reload", "--node", node)
	}
}

// TestOneCause shows the failure of a site with all services as one problem with one command, and as one event, although their
// checks fail at different times. In soak, it has 1,000 services with 20 different health checks.
func TestOneCause(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem, tier.Alone)
	services, checks := tier.Size(200, 1000), tier.Size(1, 20)
	d := startDemo(t)
	d.addServices(services-1, checks)
	b := d.open(d.dashboard("edge-b"))
	b.shows("#verdict", fmt.Sprintf("All %d services are up", services))
	t.Logf("first contentful paint with %d services after %.0f ms", services, d.firstPaint(b))
	d.pharos("demo", "fail", "city-a")
	b.shows("#history", "services failed over from city-a to city-b")
	b.shows("#problems", "503 from 127.0.1.1")
	d.until("one command is left", func() bool {
		return eval[int](b, "document.querySelectorAll('#verdict code, #problems code').length") == 1
	})
	if tier.Long() { // on a busy machine, the checks take longer than failovers with one cause
		b.shows("#history", fmt.Sprintf("%d services failed over from city-a to city-b", services))
		time.Sleep(5 * time.Second) // an alarm would follow after 3 s
		if n := eval[int](b, "[...document.querySelectorAll('#history ol li')].filter(e => e.textContent.includes('city-a')).length"); n != 1 {
			t.Errorf("%d events for one failed site: %s", n, b.text("#history"))
		}
	}
	d.pharos("demo", "repair", "city-a")
	b.shows("#verdict", fmt.Sprintf("All %d services are up", services))
	d.until("all services have returned", func() bool { return d.status("edge-b").Summary.Sites[0].Answers == services })
	// A hidden tab has no stream. Headless tabs are never hidden by themselves.
	eval[bool](b, "Object.defineProperty(document, 'hidden', {value: true}) && document.dispatchEvent(new Event('visibilitychange'))")
	if title := eval[string](b, "document.title"); title != "Pharos" {
		t.Errorf("a hidden tab is not live, but has the title %q", title)
	}
}

// TestTenTabs shows a failover to more visible tabs than a browser has HTTP/1.1 connections to one host.
func TestTenTabs(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	tabs := []*tab{d.open(d.dashboard("edge-b"))}
	for range 9 {
		next := newTab(tabs[0].ctx, t, tabs[0].base)
		next.do(chromedp.Navigate(next.base + "/"))
		if eval[bool](next, "document.hidden") {
			t.Fatal("the tab is hidden, so it is not live")
		}
		tabs = append(tabs, next)
	}
	d.pharos("demo", "fail", "city-a")
	for _, b := range tabs {
		b.shows("#s-shop .pill", "127.0.2.1")
	}
}

func (d *demo) socket(node string) string { return filepath.Join(d.dir, node, "pharos.sock") }

// An explanation has buttons for its service, so it must never appear below another one.
func TestExplanationStaysWithItsRow(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	d.addServices(40, 1)
	b := d.open(d.dashboard("edge-b"))
	b.shows("#verdict", "All 41 services are up")
	eval[bool](b, "document.querySelector('#s-shop a').click(), true")
	b.shows("#why-shop", "127.0.1.1")
	const visible = "[...document.querySelectorAll('#s-shop, #why-shop')].filter((e) => e.checkVisibility()).length"
	if n := eval[int](b, visible); n != 2 {
		t.Errorf("%d of 2 rows of a folded service are visible", n)
	}
	b.do(chromedp.SendKeys(chromedp.CSS("#filter"), "s12"))
	d.until("the filter hides both rows", func() bool { return eval[int](b, visible) == 0 })
	eval[bool](b, "document.querySelector('#s-shop a').click(), true") // like the link in a problem
	d.until("both rows are visible again", func() bool { return eval[int](b, visible) == 2 })
}

func (d *demo) status(node string) (status api.Status) {
	d.t.Helper()
	if err := json.Unmarshal([]byte(d.pharos("status", "--node", node, "-o", "json")), &status); err != nil {
		d.t.Fatal(err)
	}
	return status
}
