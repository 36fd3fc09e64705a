package web

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

var noon = time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)

// fixed is a node whose state is a value. Chromium tests the page with real nodes in integration/dashboard.
type fixed struct {
	api.StatusBackend
	api.OrderBackend
	api.EventBackend
	api.PlanBackend
	api.DrillBackend
	BackupBackend
	status   api.Status
	datasets []replication.Status
	events   []api.Event
	plans    api.Plans
}

func (f *fixed) Status(context.Context) (api.Status, error) { return f.status, nil }

func (f *fixed) Events(context.Context, time.Time, time.Time) ([]api.Event, error) {
	return f.events, nil
}

func (f *fixed) Dashboards() []Link { return []Link{{Node: "edge-b", URL: "https://192.0.2.2:8443/"}} }

func (f *fixed) StoreSites() map[string]string {
	return map[string]string{"nas-a": "city-a", "nas-b": "city-b", "cloud": ""}
}

func (f *fixed) Replication(context.Context) ([]replication.Status, error) { return f.datasets, nil }

func (f *fixed) Plans(context.Context) (api.Plans, error) { return f.plans, nil }

// services returns n services at two sites; the first one is down at its first site.
func services(n int) []summary.Service {
	list := make([]summary.Service, n)
	for i := range list {
		name := fmt.Sprintf("service-%04d", i)
		list[i] = summary.Service{Service: policy.ServiceID(name), Names: []string{name + ".example"}, Level: policy.OK, Cells: []summary.Cell{
			{Site: "city-a", Address: "192.0.2.1", State: summary.Up, Answered: true}, {Site: "city-b", Address: "192.0.2.2", State: summary.Up},
		}}
	}
	return list
}

func node(services []summary.Service) *fixed {
	return &fixed{status: api.Status{Summary: summary.Summary{
		Now: noon, Cluster: "prod", Verdict: summary.Verdict{Level: policy.OK, Title: "All services are up"}, Services: services,
		Sites: []summary.Site{{Site: "city-a", Metro: "city"}, {Site: "city-b", Metro: "city"}},
	}}}
}

func newView(b Backend) *view {
	return &view{backend: b, history: &history{}, role: api.Read, elements: map[string]*element{}, updates: map[int64]update{}}
}

// next returns the changes since a version, although the last status is fresh.
func next(t *testing.T, v *view, since int64) update {
	t.Helper()
	v.read = time.Time{}
	u, err := v.update(t.Context(), since)
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestOnlyChangedElementsAreSent(t *testing.T) {
	b := node(services(3))
	v := newView(b)
	first := next(t, v, 0)
	for _, id := range []string{"verdict", "s-service-0000", "s-service-0002"} {
		if !strings.Contains(string(first.changes), `"`+id+`":`) {
			t.Errorf("the first message has no %s", id)
		}
	}
	if u := next(t, v, first.version); u.changes != nil {
		t.Errorf("nothing changed, but was sent: %s", u.changes)
	}
	b.status.Summary.Services = services(3)
	b.status.Summary.Services[2].Level = policy.Critical
	u := next(t, v, first.version)
	if text := string(u.changes); strings.Count(text, "<tr") != 0 || strings.Count(text, "s-service-0002") == 0 ||
		!strings.Contains(text, `"rows":["s-service-0002","s-service-0000","s-service-0001"]`) || strings.Contains(text, `"s-service-0000":`) {
		t.Errorf("a service failed: want its row and the new order, got %s", text)
	}
	b.status.Summary.Services = services(1)
	next(t, v, u.version)
	if len(v.elements) != len(sections)+1 {
		t.Errorf("%d elements after two services were removed, want %d", len(v.elements), len(sections)+1)
	}
}

func TestEachChangeOfARowIsSent(t *testing.T) {
	for name, change := range map[string]func(*summary.Summary){
		"note":     func(s *summary.Summary) { s.Services[0].Note = "override by ann" },
		"names":    func(s *summary.Summary) { s.Services[0].Names = []string{"other.example"} },
		"endpoint": func(s *summary.Summary) { s.Services[0].Cells[1].State = summary.Down },
		"service":  func(s *summary.Summary) { s.Services[0].Service = "other" },
		"columns":  func(s *summary.Summary) { s.Sites[0], s.Sites[1] = s.Sites[1], s.Sites[0] },
	} {
		b := node(services(1))
		v := newView(b)
		first := next(t, v, 0)
		b.status = node(services(1)).status
		change(&b.status.Summary)
		id := rowID(string(b.status.Summary.Services[0].Service))
		if u := next(t, v, first.version); !strings.Contains(string(u.changes), `"`+id+`":`) || len(v.elements) != len(sections)+1 {
			t.Errorf("%s changed: %d elements, sent %s", name, len(v.elements), u.changes)
		}
	}
}

func TestForeignTextIsOnlyText(t *testing.T) {
	const hostile = "<script>alert(1)</script>\"'\u202egnp.exe"
	list := services(1)
	list[0].Note, list[0].Cells[1].Reason, list[0].Cells[1].State = hostile, hostile, summary.Down
	b := node(list)
	b.status.Summary.Problems = []summary.Problem{{Cause: "x", Title: hostile, Advice: hostile, Command: hostile, Items: []summary.Item{{Name: hostile, Text: hostile}}}}
	b.status.Decision.Drains = []policy.DrainStatus{{Key: "site/" + hostile, Author: hostile, Reason: hostile}}
	b.plans.Plans = []plan.Overview{{Name: hostile, Obstacles: []words.Message{{Text: hostile}}}}
	b.plans.Runs = []plan.Run{{ID: "to-remote-1", State: plan.Running, Problem: hostile, Steps: []plan.StepRecord{{Evidence: hostile}}}}
	p, err := newView(b).snapshot(t.Context(), api.Caller{Author: "ann", Role: api.Read}, "", "")
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := templates.ExecuteTemplate(&out, "page", p); err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(out.String(), "<script"); n != 1 { // its own
		t.Errorf("%d scripts", n)
	}
	if strings.Contains(out.String(), "\u202e") || !strings.Contains(out.String(), `\u202egnp.exe`) {
		t.Error("a character that changes the direction of text is not visible")
	}
	if strings.Contains(out.String(), "style=") {
		t.Error("a style attribute violates the content security policy")
	}
}

// Each role is offered the orders that docs/roles.md lists for it, and no others.
func TestRolesSeeTheirOrders(t *testing.T) {
	for role, want := range map[api.Role]string{
		api.Read: "", api.Operate: "ack drain override return", api.Approve: "ack drain override return active-metro run", api.Admin: "ack drain override return active-metro run",
	} {
		s, got := &state{role: role}, []string{}
		for _, kind := range []policy.Kind{policy.KindAck, policy.KindDrain, policy.KindOverride, policy.KindReturn, policy.KindActiveMetro} {
			if s.orderURL(policy.Order{Kind: kind, Key: "all"}) != "" {
				got = append(got, string(kind))
			}
		}
		if s.runURL(nil) != "" {
			got = append(got, "run")
		}
		if text := strings.Join(got, " "); text != want {
			t.Errorf("%s is offered %q, want %q", role, text, want)
		}
	}
}

// A run that waits for an operator shows its question and the command that answers it.
func TestRunOfAPlan(t *testing.T) {
	b := node(services(1))
	run := plan.Run{
		ID: "to-remote-7f3a", Plan: "to-remote", Kind: plan.Failover, Reason: "INC-2: flood", To: "remote", Services: []policy.ServiceID{"shop"},
		State: plan.Running, Started: noon.Add(-5 * time.Minute), Question: &plan.Question{Statements: []plan.Statement{{Object: "orders", Site: "city-a"}}},
		Steps: []plan.StepRecord{{Step: plan.StepCheck, Result: "ok", Evidence: "no obstacles"}, {Step: plan.StepFence, Evidence: "city-a is unreachable"}},
	}
	b.plans.Runs = []plan.Run{{ID: "old", State: plan.Done}, run}
	v := newView(b)
	changes := string(next(t, v, 0).changes)
	for _, want := range []string{"Failover of shop to remote", "INC-2: flood", "city-a accepts no writes", "no obstacles", "in progress", "pharos plan resume to-remote-7f3a"} {
		if !strings.Contains(changes, want) {
			t.Errorf("the page does not show %q", want)
		}
	}
	if strings.Contains(changes, "pharos plan status") {
		t.Error("a finished run is shown")
	}
}

// An outage of endpoints at reachable sites has its reason in the verdict, and the map does not show the site as healthy.
func TestOutageShowsItsReason(t *testing.T) {
	list := services(2)
	list[0].Cells[0].State = summary.Down
	b := node(list)
	b.status.Summary.Sites[0].Answers = 2
	b.status.Summary.Verdict = summary.Verdict{Cause: "down", Level: policy.Critical, Title: "1 of 2 services are down"}
	b.status.Summary.Problems = []summary.Problem{{Cause: "down", Items: []summary.Item{{Name: "service-0000", Text: "503 from 192.0.2.1"}}}}
	v := newView(b)
	next(t, v, 0)
	if text := string(v.elements["verdict"].html); !strings.Contains(text, "service-0000</a> 503 from 192.0.2.1") {
		t.Errorf("the verdict has no reason: %s", text)
	}
	if text := string(v.elements["sites"].html); !strings.Contains(text, "2 services, 1 down") || strings.Contains(text, "serves") {
		t.Errorf("the map shows a site as healthy that answers a service that is down: %s", text)
	}
}

func TestUnknownRecoveryPointIsNotZero(t *testing.T) {
	s := &state{datasets: []replication.Status{
		{Dataset: "photos", Target: "remote", Goal: 5 * time.Minute},
		{Dataset: "vms", Target: "remote", Goal: 5 * time.Minute, CompleteTo: noon.Add(-10 * time.Minute)},
	}}
	s.Summary.Now = noon
	list := words.Each(s.data().([]dataRow), func(r dataRow) meterData { return r.Details[0] })
	if d := list[0]; d.Value != "unknown" || d.Width != 0 {
		t.Errorf("never copied: %+v", d)
	}
	if d := list[1]; d.Value != "10m" || d.Level != policy.Critical || d.Width != 100 {
		t.Errorf("missed: %+v", d)
	}
}

// The last report of an unreachable node proves neither that it announces a route nor that a plan is ready.
func TestOldReportsProveNothing(t *testing.T) {
	announced := policy.RouteStatus{State: policy.RouteAnnounced}
	s := &state{plans: api.Plans{Plans: []plan.Overview{{Name: "to-remote", Checked: noon.Add(-time.Hour)}}}}
	s.Summary.Now = noon
	s.BGP = &api.BGPStatus{VIPs: []api.VIPStatus{{RouteStatus: announced, Others: []api.VIPOnNode{
		{Node: "edge-a2", Received: noon.Add(-5 * time.Second), RouteStatus: announced}, {Node: "edge-b1", Received: noon.Add(-time.Minute), RouteStatus: announced},
	}}}}
	if m := s.routes().([]meterData)[0]; m.Value != "announced by 2 of 3 nodes, 1 unknown" || m.Level != policy.Warning {
		t.Errorf("routes: %+v", m)
	}
	if p := s.recoveryPlans().([]planData)[0]; p.State != "not checked since 11:00 UTC" || p.Level != policy.Warning {
		t.Errorf("plan: %+v", p)
	}
	s.plans.Plans[0].Checked, s.plans.Plans[0].Outdated = noon, "city-a is unreachable or lost"
	if p := s.recoveryPlans().([]planData)[0]; p.State != "needs a new dry run" || p.Obstacles[0].Text != "city-a is unreachable or lost" {
		t.Errorf("plan with a dead source: %+v", p)
	}
}

// More sites than the map can show are a list with the same orders.
func TestListOfSitesHasOrders(t *testing.T) {
	s := &state{role: api.Approve}
	for i := range maxSites + 1 {
		s.Summary.Sites = append(s.Summary.Sites, summary.Site{Site: policy.SiteID(fmt.Sprintf("site-%d", i)), Metro: policy.MetroID(fmt.Sprintf("metro-%d", i%2))})
	}
	var b strings.Builder
	if err := templates.ExecuteTemplate(&b, "sites", s.sites()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`key=site%2Fsite-8&amp;kind=drain">Drain site-8…</a>`, `kind=active-metro&amp;metro=metro-1">Fail over to metro-1…</a>`} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the list has no %s: %s", want, b.String())
		}
	}
}

func TestAllNamesAreFoundAndExplained(t *testing.T) {
	svc := services(1)[0]
	svc.Names = []string{"a.example", "b.example", "c.example", "d.example"}
	s := &state{}
	if row := s.row(svc); row.Names != "a.example, b.example, c.example and 1 more" || row.Hidden != "a.example b.example c.example d.example" {
		t.Errorf("%+v", row)
	}
	html, err := renderExplanation(s, svc, []policy.Explanation{{Name: "a.example.", Answer: "192.0.2.1"}, {Name: "b.example.", Answer: "192.0.2.2"}, {Name: "c.example.", Answer: "192.0.2.1"}})
	if err != nil || !strings.Contains(string(html), "<b>a.example, c.example</b> → 192.0.2.1") || !strings.Contains(string(html), "<b>b.example</b> → 192.0.2.2") {
		t.Errorf("%v: %s", err, html)
	}
}

// Many services that wait for the same site can be returned with one order.
func TestExplanationReturnsAll(t *testing.T) {
	hold := policy.WaitStatus{Site: "city-a", Until: noon.Add(time.Minute)}
	s := &state{role: api.Operate}
	for range 200 {
		s.Decision.Services = append(s.Decision.Services, policy.ServiceStatus{Waiting: []policy.WaitStatus{hold}})
	}
	html, err := renderExplanation(s, services(1)[0], []policy.Explanation{{Waiting: []policy.WaitStatus{hold}}})
	for _, want := range []string{"200 services wait to return to city-a.", "Return all services to city-a…", "pharos return --all --to city-a"} {
		if err != nil || !strings.Contains(string(html), want) {
			t.Errorf("%v: the explanation does not show %q: %s", err, want, html)
		}
	}
}

// A browser with a client certificate that has no role can sign in with a token. 'pharos dashboard' has no sign-in.
func TestCallerWithoutRoleCanSignIn(t *testing.T) {
	d, rejected := New(node(nil), slog.New(slog.DiscardHandler), nil, nil), api.Caller{Author: "cert:ann"}.Authorize(api.Read, "the dashboard")
	for url, want := range map[string]bool{"https://edge-a.example/": true, "http://127.0.0.1:39211/": false} {
		w := httptest.NewRecorder()
		d.showError(w, httptest.NewRequest(http.MethodGet, url, nil), rejected)
		if got := strings.Contains(w.Body.String(), `href="/login"`); got != want {
			t.Errorf("%s: link to the sign-in: %v, want %v: %s", url, got, want, w.Body)
		}
	}
}

// Each link has a label that no other label and no box hides, also if there are two between the same sites.
func TestLabelsOnTheMapAreApart(t *testing.T) {
	for _, metros := range [][]int{{2, 1}, {2, 2}, {3, 2}, {3, 3}, {3}, {4}, {1, 1, 1}, {2, 2, 2}, {2, 1, 2}, {3, 2, 3}, {2, 2, 2, 2}} {
		s := &state{}
		for metro, n := range metros {
			for i := range n {
				s.Summary.Sites = append(s.Summary.Sites, summary.Site{Site: policy.SiteID(fmt.Sprintf("%d-%d", metro, i)), Metro: policy.MetroID(fmt.Sprint(metro))})
			}
		}
		for i, a := range s.Summary.Sites {
			for _, b := range s.Summary.Sites[i+1:] {
				s.Links = append(s.Links, api.LinkStatus{Between: [2]policy.SiteID{a.Site, b.Site}})
				if len(s.Summary.Sites) < 4 {
					s.Links = append(s.Links, api.LinkStatus{Between: [2]policy.SiteID{b.Site, a.Site}})
				}
			}
		}
		d := s.sites().(mapData)
		if !d.Map {
			t.Errorf("metros with %v sites: no map", metros)
		}
		for i, l := range d.Links {
			if l.X == 0 && len(metros) < 4 {
				t.Errorf("metros with %v sites: a link has no label", metros)
			}
			for _, other := range d.Links[:i] {
				if l.X > 0 && max(l.X-other.X, other.X-l.X) < 40 && max(l.Y-other.Y, other.Y-l.Y) < 13 {
					t.Errorf("metros with %v sites: two labels at %d,%d and %d,%d", metros, l.X, l.Y, other.X, other.Y)
				}
			}
			for _, box := range d.Sites {
				if l.X > box.X-15 && l.X < box.X+siteWidth+15 && l.Y > box.Y-4 && l.Y < box.Y+siteHeight+4 {
					t.Errorf("metros with %v sites: %s hides the label at %d,%d", metros, box.Site, l.X, l.Y)
				}
			}
			if l.Y+4 > d.Height {
				t.Errorf("metros with %v sites: a label at %d is below the map", metros, l.Y)
			}
		}
	}
}

// TestContrast computes the contrast of text on each background that it appears on (WCAG 2.2, 1.4.3).
func TestContrast(t *testing.T) {
	css, err := assetFiles.ReadFile("assets/style.css")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(css), ".stale main { filter: grayscale(1); opacity: .9; }") {
		t.Error("the function stale does not have the colors of the stylesheet")
	}
	roots := regexp.MustCompile(`(?s):root \{(.*?)\}`).FindAllStringSubmatch(string(css), -1)
	colors := map[string]string{}
	for i, scheme := range []string{"light", "dark"} {
		for _, c := range regexp.MustCompile(`--([a-z-]+): (#[0-9a-f]+)`).FindAllStringSubmatch(roots[i][1], -1) {
			colors[c[1]] = c[2] // the dark scheme changes those of the light one
		}
		for _, pair := range []string{
			"ink paper", "ink panel", "soft paper", "soft panel", "ok panel", "ok ok-soft", "ink ok-soft", "warn panel", "warn warn-soft", "ink warn-soft",
			"soft warn-soft", "bad panel", "bad bad-soft", "ink bad-soft", "on-bad bad-fill", "link paper", "link panel",
		} {
			text, ground, _ := strings.Cut(pair, " ")
			a, b, paper := parseColor(t, colors[text]), parseColor(t, colors[ground]), parseColor(t, colors["paper"])
			for look, c := range map[string]float64{"live": contrast(a, b), "stale": contrast(stale(a, paper), stale(b, paper))} {
				if c < 4.5 {
					t.Errorf("%s, %s: %s on %s has a contrast of %.2f, want 4.5 or more", scheme, look, text, ground, c)
				}
			}
		}
	}
}

// rgb is a color with values from 0 to 1.
type rgb [3]float64

var weights = rgb{0.2126, 0.7152, 0.0722} // of the colors in the luminance

func parseColor(t *testing.T, color string) (c rgb) {
	t.Helper()
	hex := strings.TrimPrefix(color, "#")
	if len(hex) == 3 {
		hex = string([]byte{hex[0], hex[0], hex[1], hex[1], hex[2], hex[2]})
	}
	for i := range c {
		n, err := strconv.ParseUint(hex[2*i:2*i+2], 16, 8)
		if err != nil {
			t.Fatalf("color %q: %v", color, err)
		}
		c[i] = float64(n) / 255
	}
	return c
}

// stale returns a color as the page shows it without contact to the node: .stale main in the stylesheet.
func stale(c, paper rgb) (out rgb) {
	const opacity = 0.9
	for i := range out {
		gray := weights[0]*c[0] + weights[1]*c[1] + weights[2]*c[2]
		out[i] = opacity*gray + (1-opacity)*paper[i]
	}
	return out
}

func contrast(a, b rgb) float64 {
	la, lb := luminance(a), luminance(b)
	return (max(la, lb) + 0.05) / (min(la, lb) + 0.05)
}

func luminance(color rgb) (sum float64) {
	for i, c := range color {
		if c <= 0.04045 {
			c /= 12.92
		} else {
			c = math.Pow((c+0.055)/1.055, 2.4)
		}
		sum += weights[i] * c
	}
	return sum
}

func TestLocalKeyWorksOnce(t *testing.T) {
	const address = "127.0.0.1:39211"
	l := NewLocal(address, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "the page") }))
	get := func(url string, cookies []*http.Cookie) *http.Response {
		r, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
		for _, c := range cookies {
			r.AddCookie(c)
		}
		l.ServeHTTP(w, r)
		return w.Result()
	}
	url := l.URL()
	if got := get("http://"+address+"/", nil).StatusCode; got != http.StatusForbidden {
		t.Errorf("without the key: status %d", got)
	}
	if got := get(strings.Replace(url, "127.0.0.1", "evil.example", 1), nil).StatusCode; got != http.StatusMisdirectedRequest {
		t.Errorf("another host: status %d", got)
	}
	opened := get(url, nil)
	cookies := opened.Cookies()
	if opened.StatusCode != http.StatusOK || len(cookies) != 1 || !cookies[0].HttpOnly || cookies[0].SameSite != http.SameSiteStrictMode {
		t.Fatalf("with the key: status %d, cookies %v", opened.StatusCode, cookies)
	}
	if got := get("http://"+address+"/", cookies).StatusCode; got != http.StatusOK {
		t.Errorf("with the cookie: status %d", got)
	}
	if got := get(url, nil).StatusCode; got != http.StatusForbidden {
		t.Errorf("with the key again: status %d", got)
	}
}

// TestFirstLoad limits the compressed size of the page with its files.
func TestFirstLoad(t *testing.T) {
	for n, limit := range map[int]int{20: 30 << 10, 1000: 60 << 10} {
		d := New(node(services(n)), slog.New(slog.DiscardHandler), nil, nil)
		r, w := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
		r.Header.Set("Accept-Encoding", "gzip")
		d.showPage(w, r, api.Caller{Author: "ann", Role: api.Admin})
		size := w.Body.Len()
		for _, file := range assets {
			size += len(file)
		}
		t.Logf("%d services: %d bytes", n, size)
		if w.Code != http.StatusOK || size > limit {
			t.Errorf("%d services: status %d, %d bytes, want up to %d", n, w.Code, size, limit)
		}
	}
}

func BenchmarkUpdate(b *testing.B) {
	n := node(services(1000))
	v := newView(n)
	for i := 0; b.Loop(); i++ {
		n.status.Summary.Services = services(1000)
		n.status.Summary.Services[i%1000].Level = policy.Critical
		v.read = time.Time{}
		if _, err := v.update(b.Context(), v.version); err != nil {
			b.Fatal(err)
		}
	}
}
