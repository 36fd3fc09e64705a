package dashboard

import (
	"bytes"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestPictures takes the pictures of the documents. make pictures copies them to docs/images.
func TestPictures(t *testing.T) {
	tier.Soak(t, 2*time.Minute)
	d, folder := startDemo(t, withDatabase), "screenshots/documents"
	if err := os.MkdirAll(folder, 0o755); err != nil {
		t.Fatal(err)
	}
	d.pharos("demo", "orders") // it waits for the first backup
	d.pharos("drill", "to-remote")
	d.pharos("backup", "run", "shopdb")
	b := d.open(d.dashboard("edge-r"))
	b.do(chromedp.EmulateViewport(1280, 720), chromedp.Navigate(b.base+"/backups/shopdb"))
	b.shows("#times", "Restorable to any time from")
	b.shows("#drills", "Last drill: passed")
	b.shows("#points tbody tr:nth-child(2)", "Restore")
	b.do(chromedp.EmulateViewport(1280, eval[int64](b, "document.documentElement.scrollHeight")))
	b.smallPicture(filepath.Join(folder, "dashboard-backups.png"))

	b.do(chromedp.EmulateViewport(1440, 900), chromedp.Navigate(b.base+"/"))
	for _, kind := range []string{"switchover", "failback"} { // they measure the RTO
		d.until("a "+kind+" is possible", func() bool { return d.succeeds(kind, "to-remote", "--dry-run") })
		d.pharos(kind, "to-remote", "--reason", "yearly drill")
	}
	b.shows("#verdict.ok", "Answered from city-a")
	b.shows("#data", "automatic failover possible")
	d.pharos("demo", "kill", "city-a")
	b.shows("#verdict.warning", "Answered from city-b")
	b.shows("#problems", "shopdb failed over without a loss")
	b.folds("#problems", "no data was lost")
	b.folds("#problems", "now copied from city-b")
	b.shows("#loss", "s of uploads")
	b.smallPicture(filepath.Join(folder, "dashboard.png"))

	d.pharos("demo", "kill", "city-b")
	b.shows("#verdict .button", "Fail over with plan")
	b.do(chromedp.Click(chromedp.CSS("#verdict .button")))
	b.shows("#dialog", "Data loss: shopdb")
	eval[bool](b, "document.querySelectorAll('#dialog [name=confirm]').forEach((box) => box.click()), true")
	b.do(chromedp.SendKeys(chromedp.CSS("#dialog [name=reason]"), "INC-41: no power in the city"), chromedp.Click(chromedp.CSS("#dialog button.danger")))
	b.shows("#dialog h2", "Confirm to-remote-")
	b.do(chromedp.Click(chromedp.CSS("#dialog .close")))
	b.shows("#runs", "Waits for a confirmation")
	b.do(chromedp.EmulateViewport(900, 900))
	b.do(chromedp.EmulateViewport(900, eval[int64](b, "runs.offsetHeight")+12))
	eval[bool](b, "runs.scrollIntoView({block: 'center'}), true")
	b.smallPicture(filepath.Join(folder, "dashboard-run.png"))
}

// smallPicture saves the visible part of the page with its 256 most frequent colors, which needs a third of the space.
func (b *tab) smallPicture(path string) {
	b.t.Helper()
	shot, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err != nil {
		b.t.Fatal(err)
	}
	full, err := png.Decode(bytes.NewReader(shot))
	if err != nil {
		b.t.Fatal(err)
	}
	count, size := map[color.Color]int{}, full.Bounds()
	for i := range size.Dx() * size.Dy() {
		count[full.At(i%size.Dx(), i/size.Dx())]++
	}
	colors := slices.SortedFunc(maps.Keys(count), func(a, b color.Color) int { return count[b] - count[a] })
	small := image.NewPaletted(size, colors[:min(256, len(colors))])
	draw.Draw(small, size, full, size.Min, draw.Src)
	var out bytes.Buffer
	if err := (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&out, small); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
		b.t.Fatal(err)
	}
}
