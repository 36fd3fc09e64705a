package dashboard

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/scloudstack/pharos/integration/tier"
)

// TestPage shows a failover to a tab that is never reloaded, and the page on all screens and without JavaScript.
func TestPage(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	b := d.open(d.dashboard("edge-b"))
	b.shows("#verdict", "shop is up")
	b.shows("#contact", "edge-b in city-b · live")
	b.shows("#plans", "to-remote")
	b.shows("title", "shop is up")
	eval[bool](b, "window.sameDocument = true")
	t.Logf("first contentful paint after %.0f ms", d.firstPaint(b))

	d.pharos("demo", "fail", "city-a")
	d.until("the answer is city-b", func() bool { return d.dig("127.0.0.2") == "127.0.2.1" })
	answered := time.Now()
	b.shows("#verdict", "shop is up, without redundancy")
	b.shows("#problems", "503 from 127.0.1.1")
	b.shows("#s-shop .pill", "127.0.2.1")
	b.shows(`#sites a[href*="city-b"] .count`, "answers 1 service")
	t.Logf("the page follows the DNS answer after %s", time.Since(answered).Round(time.Millisecond))
	b.shows("#history", "shop failed over from city-a to city-b")
	b.speaks("warning", "down", "answered, up", "up")
	b.do(chromedp.Click(chromedp.CSS("#s-shop .pill")))
	b.shows("#why-shop", "www.shop.example → 127.0.2.1 (city-b, up)")
	eval[bool](b, "((pill) => { getSelection().selectAllChildren(pill); pill.click(); getSelection().empty(); return true })(document.querySelector('#s-shop .pill'))")
	if !eval[bool](b, "document.getElementById('why-shop') !== null") {
		t.Error("the selection of an address closes the explanation")
	}
	if !eval[bool](b, "window.sameDocument === true") {
		t.Error("the page was loaded again")
	}
	b.do(chromedp.EmulateViewport(390, 844))
	b.speaks("down") // no space for the word
	b.screens(t)
	b.withoutScript(t)
}

// speaks checks that the accessibility tree has texts for states that the page shows as marks.
func (b *tab) speaks(states ...string) {
	b.t.Helper()
	tree, err := chromedp.Call(b.ctx, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	if err != nil {
		b.t.Fatal(err)
	}
	for _, state := range states {
		if !slices.ContainsFunc(tree.Nodes, func(n *accessibility.Node) bool {
			return !n.Ignored && n.Name != nil && string(n.Name.Value) == strconv.Quote(state)
		}) {
			b.t.Errorf("the accessibility tree has no text for %s", state)
		}
	}
}

// prints checks that no text of the verdict is white on paper.
func (b *tab) prints() {
	b.t.Helper()
	for _, medium := range []string{"print", ""} {
		if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Media: medium}); err != nil {
			b.t.Fatal(err)
		}
		white := eval[int](b, "[...document.querySelectorAll('#verdict *')].filter((e) => getComputedStyle(e).color === 'rgb(255, 255, 255)').length")
		if (white > 0) != (medium == "") {
			b.t.Errorf("medium %q: %d white elements in the verdict of an outage", medium, white)
		}
	}
}

// screens checks that no screen needs horizontal scrolling, and that the next step is visible at once. It keeps the screenshots
// in the folder screenshots.
func (b *tab) screens(t *testing.T) {
	if err := os.MkdirAll("screenshots", 0o755); err != nil {
		t.Fatal(err)
	}
	for _, size := range [][2]int64{{390, 844}, {820, 1180}, {1440, 900}, {1920, 1080}} {
		for _, scheme := range []string{"light", "dark"} {
			b.do(chromedp.EmulateViewport(size[0], size[1]))
			media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}}
			if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, media); err != nil {
				t.Fatal(err)
			}
			if width := eval[int64](b, "document.documentElement.scrollWidth"); width > size[0] {
				t.Errorf("screen of %d pixels: the page has %d", size[0], width)
			}
			if end := eval[float64](b, "document.querySelector('#verdict .next')?.getBoundingClientRect().bottom ?? 0"); end > float64(size[1]) {
				t.Errorf("screen of %d × %d pixels: the next step ends at %.0f", size[0], size[1], end)
			}
			png, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join("screenshots", fmt.Sprintf("%s-%d-%s.png", t.Name(), size[0], scheme)), png, 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// withoutScript reads the state and an explanation in a browser that runs no scripts.
func (b *tab) withoutScript(t *testing.T) {
	if _, err := chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true}); err != nil {
		t.Fatal(err)
	}
	b.do(chromedp.Navigate(b.base + "/?open=shop"))
	for selector, want := range map[string]string{
		"#verdict": "shop is up, without redundancy", "#rows": "no redundancy", "#why-shop": "127.0.2.1 (city-b, up)", "#contact": "edge-b in city-b",
	} {
		got, err := chromedp.Run(b.ctx, chromedp.Text(chromedp.CSS(selector)))
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(got, want) {
			t.Errorf("without JavaScript, %s shows %q, want %q", selector, got, want)
		}
	}
}

// TestOrders drains a site with the keyboard alone, loses the node that serves the page, and fails over after both city sites
// are lost.
func TestOrders(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	b := d.open(d.dashboard("edge-r"))
	b.shows("#verdict", "shop is up")
	b.shows("#contact", "live")

	b.tabTo(`#sites a[href*="city-a"]`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.shows("#dialog", "1 of 1 answers change")
	b.shows("#dialog", "pharos drain site/city-a")
	b.expected = []string{"status of 409", "status of 422"} // of the rejected attempts
	d.pharos("override", "set", "--service", "shop", "--site", "city-b", "--reason", "test")
	b.do(chromedp.KeyEvent("INC-1" + kb.Enter))
	b.shows("#dialog [role=alert]", "The effect of the order has changed")
	b.do(chromedp.KeyEvent(kb.Enter)) // must not accept the new effect
	if !eval[bool](b, "document.activeElement.matches('h2') && !dialog.lastElementChild.inert") {
		t.Error("a second press of Enter accepts an effect that the operator has not read")
	}
	b.do(chromedp.KeyEvent(kb.Escape))
	d.pharos("override", "clear", "--service", "shop")

	b.do(chromedp.Click(chromedp.CSS(`#sites a[href*="city-a"]`)))
	b.shows("#dialog", "1 of 1 answers change")
	eval[string](b, "document.activeElement.value = 'INC-1\u202e'")
	b.do(chromedp.KeyEvent(kb.Enter))
	b.shows("#dialog [role=alert]", "character 6 is U+202E")
	b.shows("#dialog", "1 of 1 answers change") // the reason can be corrected
	b.do(chromedp.KeyEvent(kb.End + kb.Backspace + ": power" + kb.Enter))
	b.shows("#dialog", "The order is in effect")
	b.shows("#dialog", "edge-b has stored it")
	b.do(chromedp.KeyEvent(kb.Enter))
	b.shows("#orders", "INC-1: power")
	d.until("the answer is city-b", func() bool { return d.dig("127.0.0.3") == "127.0.2.1" })
	eval[bool](b, "document.querySelector('#orders li a').focus() || true")
	d.pharos("override", "set", "--service", "shop", "--site", "city-b", "--reason", "INC-1: another order")
	b.shows("#orders li:first-child", "another order")
	if !eval[bool](b, "document.activeElement.closest('li')?.textContent.includes('power')") {
		t.Error("a new order above another one has taken its focus")
	}
	d.pharos("override", "clear", "--service", "shop")
	b.shows("#orders li:first-child", "INC-1: power") // the click must not hit a page that is being replaced
	b.do(chromedp.Click(chromedp.CSS(`#sites a[href*="city-b"]`)))
	b.shows("#dialog [role=alert]", "last healthy endpoint")
	if eval[bool](b, "document.querySelector('#dialog button.main') !== null") {
		t.Error("a safety rule rejects the order, but the dialog has a button for it")
	}
	b.do(chromedp.Click(chromedp.CSS("#dialog .cancel")))

	b.expected = append(b.expected, "ERR_INCOMPLETE_CHUNKED_ENCODING", "502 (Bad Gateway)") // of the stream, while the node is gone
	b.do(chromedp.Click(chromedp.CSS(`#sites a[href*="city-a"]`)))
	b.shows("#dialog h2", "End the drain of city-a")
	b.shows("#dialog", "UTC: INC-1: power")
	d.pharos("demo", "kill", "remote")
	stopped := time.Now()
	b.do(chromedp.SendKeys(chromedp.CSS("#dialog [name=reason]"), "INC-1: repaired"+kb.Enter))
	b.shows("#dialog", "It may be in effect")
	b.do(chromedp.Click(chromedp.CSS("#dialog .close")))
	b.shows(".stale #contact", "no contact for")
	b.shows("title", "No contact")
	t.Logf("gray %s after the node was killed", time.Since(stopped).Round(time.Millisecond))
	if !eval[bool](b, "document.documentElement.classList.remove('stale'), document.dispatchEvent(new Event('visibilitychange')), document.documentElement.classList.contains('stale')") {
		t.Error("a tab that is visible again shows old data as live")
	}
	b.do(chromedp.Click(chromedp.CSS(`#sites a[href*="city-b"]`)))
	b.shows("#dialog", "The node does not answer. Nothing has changed.")
	eval[bool](b, "EventSource = class extends EventSource { constructor(url) { super(url); this.addEventListener('message', () => { window.messages = (window.messages ?? 0) + 1; }); } }, true")
	d.pharos("demo", "revive", "remote")
	d.until("the node answers", func() bool { return d.dig("127.0.0.3") == "127.0.2.1" })
	answering := time.Now()
	d.until("the page has contact, and keeps its dialog", func() bool { return eval[bool](b, "window.messages > 1") })
	b.do(chromedp.Click(chromedp.CSS("#dialog .close")))
	b.shows("html:not(.stale) #contact", "live")
	t.Logf("live %s after the node answers again", time.Since(answering).Round(time.Millisecond))

	d.pharos("undrain", "site/city-a")
	d.pharos("demo", "kill", "city-a")
	d.pharos("demo", "kill", "city-b")
	b.shows("#verdict", "shop is unreachable")
	b.shows("#verdict .check", "Look at city-a and city-b first")
	b.shows("#verdict .next", "pharos failover to-remote") // moves the data, too
	b.sendsNothingToCity()
	b.do(chromedp.Click(chromedp.CSS("#s-shop .name")))
	b.shows("#why-shop", "127.0.3.1 up for") // without quorum, by the checks of this node
	b.do(chromedp.Click(chromedp.CSS(`#sites a[href*="metro=far"]`)))
	b.shows("#dialog", "I have confirmed that no users are served at city-a and city-b.")
	b.shows("#dialog", "This changes only DNS")
	b.do(chromedp.Click(chromedp.CSS("#dialog [name=confirm]")), chromedp.SendKeys(chromedp.CSS("#dialog [name=reason]"), "INC-2: flood"))
	b.do(chromedp.Click(chromedp.CSS("#dialog button.danger")))
	b.shows("#dialog h2", "The order is")
	d.until("the answer is remote", func() bool { return d.dig("127.0.0.3") == "127.0.3.1" })
	b.shows("#s-shop .pill", "127.0.3.1")
	b.sendsNothingToCity()

	// No other node is left that could send the events.
	hasEvents := func() bool {
		events := d.run("curl", "--silent", "--unix-socket", d.socket("edge-r"), "http://node/v1/events")
		return !slices.ContainsFunc([]string{"INC-1: power", "city-b is unreachable", "Quorum lost", "INC-2: flood"}, func(e string) bool { return !strings.Contains(events, e) })
	}
	d.until("the node has all events", hasEvents)
	d.pharos("demo", "kill", "remote")
	b.shows(".stale #contact", "no contact for")
	eval[string](b, "document.querySelector('#history ol').textContent = ''")
	d.pharos("demo", "revive", "remote")
	b.shows("#history", "INC-2: flood")
	d.until("the node has all events again", hasEvents)
}

// sendsNothingToCity checks that no suggested command moves traffic to the unreachable sites.
func (b *tab) sendsNothingToCity() {
	b.t.Helper()
	for _, command := range eval[[]string](b, "[...document.querySelectorAll('#verdict code, #problems code')].map((code) => code.textContent)") {
		for _, part := range []string{"--to city", "--site city", "failback", "return", "undrain", "readmit"} {
			if strings.Contains(command, part) {
				b.t.Errorf("both city sites are unreachable, but the page suggests %s", command)
			}
		}
	}
}

// TestRunOfAPlan aborts a switchover. Then it fails over with a plan, and confirms the loss of data.
func TestRunOfAPlan(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	b := d.open(d.dashboard("edge-r"))
	d.abortSwitchover(b)
	d.pharos("override", "set", "--service", "shop", "--site", "city-a", "--reason", "the run suspends it")
	d.pharos("demo", "kill", "city-a")
	d.pharos("demo", "kill", "city-b")
	b.shows("#verdict .next", "pharos failover to-remote")
	b.screens(t)
	b.prints()
	b.do(chromedp.Click(chromedp.CSS("#verdict .button")))
	b.shows("#dialog", "Data loss: photos")
	b.shows("#dialog .answers", "→ 127.0.3.1")
	b.shows("#dialog", "suspends override")
	b.do(chromedp.Click(chromedp.CSS("#dialog [name=confirm]")), chromedp.SendKeys(chromedp.CSS("#dialog [name=reason]"), "INC-3: flood"))
	b.do(chromedp.Click(chromedp.CSS("#dialog button.danger")))
	b.shows("#dialog h2", "Confirm to-remote-")
	b.do(chromedp.KeyEvent(kb.Enter), chromedp.Click(chromedp.CSS("#dialog .cancel"))) // Enter must not accept the loss
	b.shows("#runs", "Waits for a confirmation")
	b.shows("#runs .next", "pharos plan resume to-remote-")
	b.shows("#runs", "shop is unreachable")
	b.shows("#verdict", "shop is unreachable")
	d.until("only the run has a next step", func() bool { // a second run would replace this one
		return eval[bool](b, "document.querySelector('#verdict :is(.next, .check)') === null")
	})
	b.do(chromedp.Click(chromedp.CSS("#runs .button")))
	b.shows("#dialog", "Data loss: photos")
	b.do(chromedp.Click(chromedp.CSS("#dialog [name=confirm]")), chromedp.Click(chromedp.CSS("#dialog button.danger")))
	b.shows("#dialog h2", "The run is in progress")
	d.until("the answer is remote", func() bool { return d.dig("127.0.0.3") == "127.0.3.1" })
	b.shows("#plans", "last run: failover")
	if steps := d.pharos("plan", "status", "--node", "edge-r"); !strings.Contains(steps, "remote has all data that reached it") {
		t.Errorf("the run does not say that data may be missing: %s", steps)
	}
}

// tabTo presses the tabulator key until an element has the focus.
func (b *tab) tabTo(selector string) {
	b.t.Helper()
	for range 100 {
		b.do(chromedp.KeyEvent(kb.Tab))
		if eval[bool](b, "document.activeElement.matches(%q)", selector) {
			return
		}
	}
	b.t.Fatalf("the keyboard does not reach %s", selector)
}

// TestSignIn exchanges a token for a session over HTTPS. The session survives the loss of the node, but not that of the token.
func TestSignIn(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	d.serveHTTPS()
	b := d.open("https://127.0.0.2:8443/")
	b.expected = []string{"status of 401"} // of the wrong token
	b.shows("form", "Token")
	d.enterToken(b, "wrong")
	b.shows("[role=alert]", "Unknown token.")
	d.enterToken(b, token)
	b.shows("#user", "token:wall · read")
	b.shows("#contact", "live")
	if links := eval[int](b, "document.querySelectorAll('a[href^=\"/order\"]').length"); links > 0 {
		t.Errorf("the role read has %d links to orders", links)
	}
	b.follow("https://127.0.0.2:8443/")
	b.shows("#user", "token:wall · read")
	d.addServices(8, 1)
	b.do(chromedp.EmulateViewport(390, 844))
	b.shows("#s-s6", "s6")
	b.do(chromedp.Click(chromedp.CSS("#s-s6 .name"))) // the last row that is not folded on a phone
	d.until("the explanation is visible", func() bool { return eval[bool](b, "document.getElementById('why-s6')?.checkVisibility() === true") })

	// A node that loses its power does not end its connections.
	b.expected = append(b.expected, "ERR_")
	eval[bool](b, "(window.EventSource = class extends EventSource { constructor(url) { super(url); window.retried = true; } }) !== null")
	d.freeze("edge-b")
	b.shows(".stale #contact", "no contact for")
	d.until("the page connects again", func() bool { return eval[bool](b, "window.retried === true") })
	d.pharos("demo", "kill", "city-b")
	d.pharos("demo", "revive", "city-b")
	b.shows("html:not(.stale) #contact", "live")
	b.shows("#user", "token:wall · read")
	if eval[bool](b, "window.retried === true") {
		t.Error("another process of the node sends changes to a page of the last one")
	}

	d.write("tokens", "another-"+token+" read wall\n")
	d.pharos("reload", "--node", "edge-b")
	b.shows("form", "Token")
}

const token = "0123456789abcdefghijklmnopqrstuvwxyz"

// enterToken submits a token with the keyboard. Keys are lost until the browser has painted the form
// and focused its field.
func (d *demo) enterToken(b *tab, text string) {
	d.t.Helper()
	d.firstPaint(b)
	d.until("the field has the focus", func() bool { return eval[bool](b, "document.activeElement?.name === 'token'") })
	b.do(chromedp.KeyEvent(text + kb.Enter))
}

// serveHTTPS lets edge-b serve the dashboard over HTTPS to the bearer of the token.
func (d *demo) serveHTTPS() {
	d.t.Helper()
	d.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=edge-b",
		"-keyout", filepath.Join(d.dir, "tls.key"), "-out", filepath.Join(d.dir, "tls.crt"))
	d.write("tokens", token+" read wall\n")
	d.write("pharos.yaml", d.read("pharos.yaml")+`
api:
  listen: ["{address}:8443"]
  tls: {cert_file: tls.crt, key_file: tls.key}
  tokens_file: tokens
`)
	d.pharos("reload", "--node", "edge-b")
}

// freeze stops a node, so that its connections stay open without an answer.
func (d *demo) freeze(node string) {
	d.t.Helper()
	if err := syscall.Kill(d.status(node).Node.PID, syscall.SIGSTOP); err != nil {
		d.t.Fatal(err)
	}
}

func (d *demo) read(name string) string {
	d.t.Helper()
	text, err := os.ReadFile(filepath.Join(d.dir, name))
	if err != nil {
		d.t.Fatal(err)
	}
	return string(text)
}

func (d *demo) write(name, text string) {
	d.t.Helper()
	if err := os.WriteFile(filepath.Join(d.dir, name), []byte(text), 0o600); err != nil {
		d.t.Fatal(err)
	}
}

// TestMissedEvents kills a node while a service fails over and returns. After its restart, it lists
// both events, like the nodes that observed them.
func TestMissedEvents(t *testing.T) {
	tier.System(t)
	d := startDemo(t)
	d.until("all sites are up", func() bool { return strings.Contains(d.pharos("status"), "3 of 3 sites") })
	const failover, back = "shop failed over from city-a to city-b", "shop returned from city-b to city-a"
	recorded := func(title string) {
		d.until("the audit has: "+title, func() bool {
			return strings.Contains(d.pharos("audit", "list", "--kind", "event", "-o", "json"), title)
		})
	}
	d.pharos("demo", "kill", "remote")
	d.pharos("demo", "fail", "city-a")
	recorded(failover)
	d.pharos("demo", "repair", "city-a")
	recorded(back)
	d.pharos("demo", "revive", "remote")
	for _, node := range []string{"edge-a", "edge-b", "edge-r"} {
		d.until(node+" lists both events once", func() bool {
			events, _ := d.host.Run(t.Context(), "curl", "--silent", "--unix-socket", d.socket(node), "http://node/v1/events") // it may still be starting
			return strings.Count(events, failover) == 1 && strings.Count(events, back) == 1
		})
	}
}
