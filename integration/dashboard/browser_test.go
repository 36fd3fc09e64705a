package dashboard

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/scloudstack/pharos/integration/lab/host"
	"github.com/scloudstack/pharos/integration/testkit"
)

// patience limits each wait. No test depends on the speed of the machine.
const patience = time.Minute

// demo is a running 'pharos demo'.
type demo struct {
	t       *testing.T
	host    *host.Host
	program string
	dir     string
}

// startDemo starts the demo in its own network namespace and waits until it answers. The test then
// runs beside others.
func startDemo(t *testing.T, args ...string) *demo {
	t.Helper()
	t.Parallel()
	h, err := host.New(t.Name())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	d := &demo{t: t, host: h, program: testkit.Program(t)}
	d.dir = testkit.StartDemo(t, h, d.program, args...).Dir
	d.until("the demo answers", func() bool { return d.dig("127.0.0.1") == "127.0.1.1" })
	return d
}

// start runs a command until the test ends.
func (d *demo) start(cmd *exec.Cmd) {
	d.t.Helper()
	p, err := d.host.Start(cmd)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { _ = p.Stop(patience) })
}

func (d *demo) run(name string, args ...string) string {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	out, err := d.host.Run(ctx, name, args...)
	if err != nil {
		d.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// pharos runs a command on the demo.
func (d *demo) pharos(args ...string) string {
	d.t.Helper()
	return d.run(d.program, append(args, "--data-dir", d.dir)...)
}

// succeeds reports whether a command on the demo does.
func (d *demo) succeeds(args ...string) bool {
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	_, err := d.host.Run(ctx, d.program, append(args, "--data-dir", d.dir)...)
	return err == nil
}

// dig returns the address of the steered name that a node answers, or "".
func (d *demo) dig(node string) string {
	ctx, cancel := context.WithTimeout(d.t.Context(), patience)
	defer cancel()
	out, err := d.host.Run(ctx, "dig", "@"+node, "-p", "5300", "www.shop.example", "+short", "+tries=1", "+timeout=1")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(out)
}

func (d *demo) until(event string, happened func() bool) {
	d.t.Helper()
	testkit.Within(d.t, patience, testkit.True(event, happened))
}

// dashboard runs 'pharos dashboard' for a node, and returns the address to open.
func (d *demo) dashboard(node string) string {
	d.t.Helper()
	cmd := exec.Command(d.program, "dashboard", "--data-dir", d.dir, "--node", node, "-o", "json")
	out, err := cmd.StdoutPipe()
	if err != nil {
		d.t.Fatal(err)
	}
	d.start(cmd)
	var answer struct{ URL string }
	if err := json.NewDecoder(out).Decode(&answer); err != nil {
		d.t.Fatalf("pharos dashboard: %v", err)
	}
	return answer.URL
}

// tab is a tab of Chromium.
type tab struct {
	t    *testing.T
	ctx  context.Context
	base string // without a path

	expected []string // parts of messages in the console that are no errors of the page
}

// open opens an address of the dashboard in a new browser.
func (d *demo) open(address string) *tab {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*patience)
	enter := func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"nsenter", "--net=" + d.host.Path(), cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/usr/bin/nsenter"
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.IgnoreCertErrors, chromedp.ExecPath("/usr/bin/chromium"), chromedp.ModifyCmdFunc(enter))
	d.t.Cleanup(cancel)
	u, err := url.Parse(address)
	if err != nil {
		d.t.Fatal(err)
	}
	b := newTab(ctx, d.t, u.Scheme+"://"+u.Host, chromedp.WithAllocatorOptions(options...))
	b.follow(address)
	return b
}

// newTab opens an empty tab, in the browser of the context if it has one. When the test ends, it fails if the tab has logged an
// error, or a violation of the content security policy, or has sent a request to another host.
func newTab(ctx context.Context, t *testing.T, base string, options ...chromedp.ContextOption) *tab {
	t.Helper()
	ctx, _ = chromedp.NewContext(ctx, options...)
	b := &tab{t: t, ctx: ctx, base: base}
	b.do(chromedp.Steps()) // starts the browser
	messages, requests := chromedp.Console(ctx), chromedp.Events(ctx, network.RequestWillBeSent)
	var problems []string
	var watchers sync.WaitGroup
	watchers.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			problems = append(problems, "console: "+m.String())
		}
	})
	watchers.Go(func() {
		for r, err := range requests {
			if err != nil {
				return
			}
			if !strings.HasPrefix(r.Request.URL, b.base+"/") && !strings.HasPrefix(r.Request.URL, "data:") {
				t.Errorf("request to another host: %s", r.Request.URL)
			}
		}
	})
	t.Cleanup(func() {
		if err := chromedp.Cancel(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) { // a slow one is killed
			t.Errorf("close Chromium: %v", err)
		}
		watchers.Wait()
		for _, p := range problems {
			if !slices.ContainsFunc(b.expected, func(part string) bool { return strings.Contains(p, part) }) {
				t.Error(p)
			}
		}
	})
	return b
}

// follow opens an address like a link in a chat or a terminal, after which browsers send fewer cookies.
// It waits for the page behind the link.
func (b *tab) follow(address string) {
	b.t.Helper()
	b.do(chromedp.Navigate(fmt.Sprintf(`data:text/html,<a href="%s">dashboard</a>`, address)), chromedp.Click(chromedp.CSS("a")))
	// The link may lead to an empty page that loads the next one, which would abort a navigation of the test.
	testkit.Within(b.t, patience, testkit.True("the page behind the link has loaded", func() bool {
		hasLeftLink := b.text("head title") != "" // the page with the link has no title
		return hasLeftLink && b.text("body") != ""
	}))
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		b.t.Fatal(err)
	}
}

// eval returns the value of a JavaScript expression.
func eval[T any](b *tab, expression string, args ...any) T {
	b.t.Helper()
	v, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](fmt.Sprintf(expression, args...)))
	if err != nil {
		b.t.Fatalf("%s: %v", expression, err)
	}
	return v
}

// text returns the visible text of an element. It is "" while the page loads, because later
// elements and the script may still be missing then.
func (b *tab) text(selector string) string {
	const script = "((e) => e?.innerText ?? e?.textContent ?? '')(document.readyState === 'complete' && document.querySelector(%q))"
	text, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string](fmt.Sprintf(script, selector)))
	return text
}

// shows waits until the text of an element contains a string.
func (b *tab) shows(selector, want string) {
	b.t.Helper()
	testkit.Within(b.t, patience, func() error {
		if got := b.text(selector); !strings.Contains(got, want) {
			return fmt.Errorf("%s shows %q, want %q", selector, got, want)
		}
		return nil
	})
}

// folds waits until the folded details of a card contain a string. They stay folded.
func (b *tab) folds(selector, want string) {
	b.t.Helper()
	script := fmt.Sprintf("[...document.querySelectorAll(%q)].map((e) => e.textContent).join()", selector+" details.all")
	testkit.Within(b.t, patience, func() error {
		if got, _ := chromedp.Run(b.ctx, chromedp.Evaluate[string](script)); !strings.Contains(got, want) {
			return fmt.Errorf("the details of %s have %q, want %q", selector, got, want)
		}
		return nil
	})
}

// firstPaint returns the milliseconds until the first contentful paint of a tab.
func (d *demo) firstPaint(b *tab) (ms float64) {
	d.t.Helper()
	d.until("the page is painted", func() bool {
		ms = eval[float64](b, "performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0")
		return ms > 0
	})
	return ms
}
