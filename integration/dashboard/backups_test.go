package dashboard

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
	"github.com/scloudstack/pharos/integration/tier"
)

const backupsConfig = `sites: {city: {metro: city, role: production}}
nodes: {edge-a: {site: city, address: 127.0.0.1, roles: [dns, probe, replicate, plan]}}
dns: {listen: ["127.0.0.1:5300"], zones: [{name: shop.example, file: shop.zone}]}
encryption: {key_file: recovery.key}
stores: {vault: {dir: vault}, unmounted: {dir: unmounted}}
services:
  archive: {names: [archive.shop.example], endpoints: [{site: city, address: 127.0.0.1}], check: {tcp: {port: 5300}, interval: 500ms, timeout: 400ms}}
datasets:
  documents: {from: {node: edge-a, path: documents}, to: vault, incremental: 1h, rpo: 2h, restore: [{node: edge-a, path: documents}]}
  uploads: {from: {node: edge-a, path: uploads}, to: [vault, unmounted], incremental: 1h}
plans:
  rewind: {from: [city], to: city, services: [archive], datasets: [documents], drill: {node: edge-a, dir: drills}}
`

// startWithBackups starts a node whose datasets have a recovery point. One of its stores is missing.
func startWithBackups(t *testing.T) (*demo, *testkit.Node) {
	t.Helper()
	t.Parallel()
	h, err := host.New(t.Name())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	dir := testkit.ShortDir(t)
	testkit.WriteFiles(t, dir, map[string]string{
		"pharos.yaml": backupsConfig, "documents/letter.txt": "first draft", "uploads/logo": "logo", "vault/readme": "", "drills/readme": "",
		"recovery.key": "AGE-SECRET-KEY-14T3YSJVY94CG9DN02L8GYU9AQNDZCW0LH97LY2QRCFCFSVPJCNJSLP489Z\n",
		"shop.zone":    "$TTL 60\n@ SOA ns admin 7 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\n",
	})
	n := testkit.NewNode(t, h, dir, "edge-a")
	n.Start()
	d := &demo{t: t, host: h, program: testkit.Program(t), dir: n.DataDir}
	d.until("the first backup is made", func() bool { return d.succeeds("restore", "documents", "--dry-run") })
	return d, n
}

// TestBackups starts a drill, and undoes an attack with a restore.
func TestBackups(t *testing.T) {
	tier.System(t)
	d, n := startWithBackups(t)
	const letter = "../documents/letter.txt"
	backUp := func(text string) {
		for i := range 20 {
			d.write(fmt.Sprintf("../documents/page-%d", i), strings.Repeat(text, 1000))
		}
		d.write(letter, text)
		d.succeeds("backup", "run", "documents") // it fails for a suspect recovery point; the page must show them all
	}
	backUp("second draft")
	b := d.open(d.dashboard(""))
	b.shows(".pages", "Backups")
	b.do(chromedp.Click(chromedp.CSS(`.pages [href="/backups"]`)))
	b.shows(`[id="/backups/documents?store=vault"]`, "2 recovery points")
	b.shows(`[id="/backups/uploads?store=unmounted"]`, "The recovery points can't be listed")
	b.do(chromedp.Click(chromedp.CSS(`a[href^="/backups/documents"]`)))
	b.shows("#drills", "Last drill: none")
	b.do(chromedp.Click(chromedp.CSS("#drills button")))
	b.shows("#drills", "Last drill: passed")
	b.shows("#drills", "Start a drill of rewind")

	backUp("encrypted by an attacker")
	b.do(chromedp.Navigate(b.base + "/backups"))
	b.shows("main", "Suspect points: 1")
	b.fits("backups")
	b.do(chromedp.Navigate(b.base + "/backups/documents"))
	b.shows("#points tbody tr", "suspect")
	b.fits("dataset")
	good := b.text("#points tbody tr:nth-child(2) td")
	b.clickTimeline(".point:nth-last-of-type(2)") // on the page of the dataset
	if at := eval[string](b, "document.querySelector('#restore [name=at]').value"); at != strings.TrimSpace(good) {
		t.Errorf("a click on the timeline has chosen %q, expected %q", at, good)
	}
	b.do(chromedp.Navigate(b.base + "/dry-run?dataset=documents&at=latest"))
	b.shows("#order", "the recovery point is suspect")
	b.fits("restore-dry-run")

	b.do(chromedp.Navigate(b.base+"/backups/documents"), chromedp.Click(chromedp.CSS("#points tbody tr:nth-child(2) a")))
	b.shows("#order", fmt.Sprintf("Restores documents to %s UTC. This replaces %s on edge-a", strings.TrimSpace(good), filepath.Join(filepath.Dir(d.dir), "documents")))
	b.shows("#order", "Data loss: documents after")
	b.fits("restore")
	b.do(chromedp.SendKeys(chromedp.CSS("[name=reason]"), "INC-7: ransomware"+kb.Enter))
	b.shows("#order h2", "Confirm documents-")
	if got := d.read(letter); got != "encrypted by an attacker" {
		t.Fatalf("before the confirmation, the letter is %q", got)
	}
	b.do(chromedp.Click(chromedp.CSS("[name=confirm]")), chromedp.Click(chromedp.CSS("button.danger")))
	b.shows("#order h2", "The run is in progress")
	b.do(chromedp.Navigate(b.base + "/backups/documents"))
	b.shows("#last-restore b", "done")
	if got := d.read(letter); got != "second draft" {
		t.Errorf("after the restore, the letter is %q", got)
	}
	if audit := d.pharos("audit", "list"); !strings.Contains(audit, "drill rewind") || !strings.Contains(audit, "INC-7: ransomware") {
		t.Errorf("the audit lacks the drill or the restore:\n%s", audit)
	}
	d.otherPages(b, n)
}

// otherPages looks at the lists, and at the history before and after a restart.
func (d *demo) otherPages(b *tab, n *testkit.Node) {
	b.do(chromedp.Navigate(b.base + "/machines"))
	b.shows("#list", "No dataset has a virtual machine")
	b.do(chromedp.Navigate(b.base + "/zones"))
	b.shows("#list", "shop.example")
	b.fits("zones")
	d.until("the history has a value", func() bool {
		b.do(chromedp.Navigate(b.base + "/history"))
		return eval[bool](b, "document.querySelector('#lanes rect') !== null")
	})
	b.fits("history")
	n.Stop(patience)
	n.Start()
	if page := d.run("curl", "--silent", "--unix-socket", testkit.Socket(d.dir), "http://node/history"); !strings.Contains(page, "<rect class=") {
		d.t.Errorf("the restart has lost the history: %s", page)
	}
}

// fits checks that a page needs no horizontal scrolling on a phone or a desktop, and keeps pictures in the folder screenshots.
func (b *tab) fits(name string) {
	b.t.Helper()
	for _, screen := range []struct {
		width  int64
		scheme string
	}{{390, "dark"}, {1280, "light"}} {
		b.do(chromedp.EmulateViewport(screen.width, 720))
		media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: screen.scheme}}}
		if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
			b.t.Fatal(err)
		}
		if width := eval[int64](b, "document.documentElement.scrollWidth"); width > screen.width {
			b.t.Errorf("%s on a screen of %d pixels: the page has %d", name, screen.width, width)
		}
		png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
		if err == nil {
			err = os.MkdirAll("screenshots", 0o755)
		}
		if err == nil {
			err = os.WriteFile(fmt.Sprintf("screenshots/%s-%d.png", name, screen.width), png, 0o644)
		}
		if err != nil {
			b.t.Fatal(err)
		}
	}
}

// clickTimeline clicks on a timeline, just right of one of its parts.
func (b *tab) clickTimeline(part string) {
	b.t.Helper()
	const place = "((r) => [r.left + 1, r.top + r.height / 2])(document.querySelector('.timeline %s path').getBoundingClientRect())"
	eval[bool](b, "document.querySelector('.timeline').scrollIntoView({block: 'center'}), true")
	at := eval[[]float64](b, place, part)
	b.do(chromedp.MouseClickXY(at[0], at[1]))
}
