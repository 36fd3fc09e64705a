package dashboard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/scloudstack/pharos/integration/tier"
)

// withDatabase is the argument of a demo with PostgreSQL.
const withDatabase = "--no-database=false"

// TestFirstScreen looks at 1 and at 40 services, healthy and after the loss of a site, on a desktop and on a phone.
// In soak, the shop has its database, whose name is a further service.
func TestFirstScreen(t *testing.T) {
	tier.Soak(t, time.Minute, tier.AlsoSystem)
	args, more := []string{}, 39
	if tier.Long() {
		args, more = []string{withDatabase}, 38
	}
	d := startDemo(t, args...)
	b, one := d.open(d.dashboard("edge-b")), d.read("pharos.yaml")
	b.shows("#verdict.ok #loss", "s of ")
	b.firstScreen("1-healthy", "#verdict h2", "#loss")
	d.addServices(more, 1)
	b.shows("#verdict.ok", "All 40 services are up")
	b.firstScreen("40-healthy", "#verdict h2", "#loss")

	d.pharos("demo", "kill", "city-a")
	const cause = `[id="problem/site/city-a"]`
	lost := []string{"#verdict h2", "#loss", cause + " h3", cause + " .command"}
	b.folds(cause, "Neither its nodes nor its endpoints respond")
	b.shows(cause, "city-a is unreachable")
	b.shows("#verdict", "All 40 services are up, ")
	b.firstScreen("40-lost", lost...)
	d.write("pharos.yaml", one)
	d.pharos("reload", "--node", "edge-r")
	d.pharos("reload", "--node", "edge-b")
	d.until("the other services are gone", func() bool { return eval[int](b, "rows.children.length") == 40-more })
	b.folds(cause, "Neither its nodes nor its endpoints respond")
	b.shows(cause, "city-a is unreachable")
	d.until("both nodes have the configuration", func() bool { return !strings.Contains(b.text("#problems"), "different") })
	b.firstScreen("1-lost", lost...)
}

// firstScreen checks that elements are visible without scrolling, and keeps pictures in the folder screenshots. A desktop
// must also show the map, the first copy of data and the first plan.
func (b *tab) firstScreen(name string, selectors ...string) {
	b.t.Helper()
	for _, screen := range []struct {
		width, height int64
		also          []string
	}{{390, 844, nil}, {1440, 900, []string{".map", "#data .chip", "#plans .bar"}}} {
		b.do(chromedp.EmulateViewport(screen.width, screen.height))
		const inside = "((r) => r?.height > 0 && r.top >= 0 && r.bottom <= %d && r.right <= %d)(document.querySelector(%q)?.getBoundingClientRect())"
		for _, selector := range append(screen.also, selectors...) {
			if !eval[bool](b, inside, screen.height, screen.width, selector) {
				b.t.Errorf("%s: %s is not on the first screen of %d × %d pixels", name, selector, screen.width, screen.height)
			}
		}
		b.picture(filepath.Join("screenshots", fmt.Sprintf("first-%s-%d.png", name, screen.width)))
	}
}

// picture saves the visible part of the page.
func (b *tab) picture(path string) {
	b.t.Helper()
	png, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o755)
	}
	if err == nil {
		err = os.WriteFile(path, png, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// abortSwitchover shows the dry run of a plan, starts its switchover, and aborts it on the page while its hook fails.
func (d *demo) abortSwitchover(b *tab) {
	config := d.read("pharos.yaml")
	d.reload(strings.Replace(config, "rto: 1m", "rto: 1m, hooks: {fence: {exec: [/bin/false]}}", 1))
	d.until("a switchover is possible", func() bool { return d.succeeds("switchover", "to-remote", "--dry-run") })
	b.do(chromedp.EmulateViewport(1440, 900))
	b.shows("#plans", "Dry run…")
	b.do(chromedp.Click(chromedp.CSS("#plans .button")))
	b.shows("#dialog", "A switchover from city-a and city-b to remote can start. No obstacles.")
	b.picture("screenshots/dry-run.png")
	b.do(chromedp.Click(chromedp.CSS(`#dialog a[href*="kind=failback"]`)))
	b.shows("#dialog [aria-current]", "failback")
	b.do(chromedp.Click(chromedp.CSS("#dialog .close")))

	d.run("curl", "--silent", "--fail-with-body", "--unix-socket", d.socket("edge-r"), "--json", `{"kind":"switchover","reason":"CHG-1"}`, "http://node/v1/plans/to-remote/runs")
	b.shows("#runs", "Writes are blocked since")
	b.shows("#runs .steps li:last-child", "protect")
	b.picture("screenshots/run.png")
	b.do(chromedp.Click(chromedp.CSS(`#runs a[href*="abort"]`)))
	b.shows("#dialog", "Undoes all steps")
	b.do(chromedp.SendKeys(chromedp.CSS("#dialog [name=reason]"), "CHG-1: too late"), chromedp.Click(chromedp.CSS("#dialog button.danger")))
	b.shows("#dialog h2", "The run is being aborted")
	b.do(chromedp.Click(chromedp.CSS("#dialog .close")))
	b.shows("#plans", "last run: switchover, rolled back")
	d.until("the audit has the abort", func() bool {
		audit := d.pharos("audit", "list", "--node", "edge-r", "-o", "json")
		return strings.Contains(audit, "abort to-remote-") && strings.Contains(audit, "CHG-1: too late")
	})
	d.reload(config)
}
