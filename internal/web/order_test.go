package web

import (
	"context"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// judged is a node that gives the same answer to each order.
type judged struct {
	*fixed
	preview  policy.Preview
	rejected error
}

func (j judged) Order(context.Context, policy.Order, api.OrderOptions) (api.OrderResult, error) {
	return api.OrderResult{Preview: j.preview}, j.rejected
}

func (j judged) DryRunPlan(_ context.Context, q plan.Request) (plan.GroupForecast, error) {
	return single(plan.Forecast{Request: q, Obstacles: []words.Message{{Text: "remote is drained"}}}), j.rejected
}

// dialog returns the form of an order.
func dialog(t *testing.T, b Backend, query string) string {
	t.Helper()
	w := httptest.NewRecorder()
	New(b, slog.New(slog.DiscardHandler), nil, nil).showOrder(w, httptest.NewRequest(http.MethodGet, "/order?"+query, nil), api.Caller{Author: "ann", Role: api.Approve})
	return w.Body.String()
}

// Endpoints return some time after the end of a drain, or wait for an order.
func TestDialogShowsLaterReturns(t *testing.T) {
	hold := policy.WaitStatus{Site: "city-a", Until: noon.Add(5 * time.Minute), Why: "hold of 5m0s"}
	b := judged{fixed: node(services(3)), preview: policy.Preview{Names: make([]policy.PreviewName, 3), Waiting: []policy.PreviewWait{
		{Service: "service-0000", WaitStatus: hold},
		{Service: "service-0001", WaitStatus: hold},
		{Service: "service-0002", Site: "city-a", Why: "return is manual"},
	}}}
	want := "No answer changes at once. 2 services wait to return to city-a: hold of 5m0s, until 12:05:00 UTC. Service service-0002 waits to return to city-a: return is manual."
	if got := dialog(t, b, "kind=drain&key=site/city-a&clear=yes"); !strings.Contains(got, want) {
		t.Errorf("the dialog does not show %q: %s", want, got)
	}
}

// A rejected order has a next step, but no way around the safety rule.
func TestDialogShowsTheRemedy(t *testing.T) {
	gate := &policy.Refusal{Rule: "freeze", Text: "gate freeze is closed", Bypassable: true, Remedy: &policy.Order{Kind: policy.KindGate, Key: "freeze", GateOpen: true}}
	got := dialog(t, judged{fixed: node(services(1)), rejected: gate}, "kind=drain&key=site/city-a")
	if !strings.Contains(got, "Gate freeze is closed.") || !strings.Contains(got, "<code tabindex=\"0\">pharos gate open freeze --reason") {
		t.Errorf("the dialog does not show the command that opens the gate: %s", got)
	}
	if strings.Contains(got, "break-glass") {
		t.Errorf("the dialog offers to skip the rule: %s", got)
	}
}

// submit posts the form of an order, and returns the status.
func submit(b Backend, role api.Role, form string) int {
	r, w := httptest.NewRequest(http.MethodPost, "/order", strings.NewReader(form+"&effect=digest")), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	New(b, slog.New(slog.DiscardHandler), nil, nil).giveOrder(w, r, api.Caller{Author: "ann", Role: role})
	return w.Code
}

// The operator must confirm exactly the statements of the dry run.
func TestFailoverNeedsConfirmation(t *testing.T) {
	want := policy.NotServing("users", []policy.SiteID{"city-a"}, []policy.SiteID{"city-b"})
	b := judged{fixed: node(services(3)), preview: policy.Preview{Role: api.Approve, Metro: "far", Confirm: want}}
	const query = "kind=active-metro&metro=far&key=all"
	got := dialog(t, b, query)
	for _, statement := range want {
		if !strings.Contains(got, ">"+statement+"<") || strings.Count(got, `name="confirm"`) != len(want) {
			t.Errorf("want %q, got %s", want, got)
		}
	}
	for _, tc := range []struct {
		confirmed []string
		status    int
	}{
		{want, http.StatusOK},
		{want[:1], http.StatusUnprocessableEntity},
		{[]string{want[0], "After this failover, city-b will no longer serve users."}, http.StatusUnprocessableEntity},
	} {
		if got := submit(b, api.Approve, query+"&reason=INC-1&"+url.Values{paramConfirm: tc.confirmed}.Encode()); got != tc.status {
			t.Errorf("%q: status %d, want %d", tc.confirmed, got, tc.status)
		}
	}
}

// An override to another metro has the risks of a failover.
func TestOverrideToAnotherMetro(t *testing.T) {
	b := judged{fixed: node(services(1))}
	svc := &b.status.Summary.Services[0]
	svc.Metro, svc.Cells[1].Answered = "city", true
	svc.Cells = append(svc.Cells, summary.Cell{Site: "remote", State: summary.Up})
	b.status.Summary.Sites = append(b.status.Summary.Sites, summary.Site{Site: "remote", Metro: "far"})
	planned := policy.ServiceStatus{Service: svc.Service, ActiveMetro: "city"}
	planned.Plan.Name, planned.Plan.From, planned.Plan.To = "to-remote", "city", "far"
	b.status.Decision.Services = []policy.ServiceStatus{planned}

	const query = "kind=override&key=service/service-0000"
	const statement = "After this failover, city-a and city-b will no longer serve users of service-0000."
	if got := dialog(t, b, query); !strings.Contains(got, `"city-a" selected`) || strings.Contains(got, `name="confirm"`) || strings.Contains(got, "only DNS") {
		t.Errorf("want city-a without a confirmation or a warning, got %s", got)
	}
	if got := submit(b, api.Operate, query+"&reason=INC-1&site=city-b"); got != http.StatusOK {
		t.Errorf("in the same metro: status %d", got)
	}
	b.preview = policy.Preview{Role: api.Approve, Metro: "far", Confirm: []string{statement}}
	if got := dialog(t, b, query+"&site=remote"); !strings.Contains(got, statement) || !strings.Contains(got, "only DNS") {
		t.Errorf("want a confirmation and a warning, got %s", got)
	}
	for _, tc := range []struct {
		role   api.Role
		fields string
		status int
	}{
		{api.Approve, "", http.StatusUnprocessableEntity},
		{api.Approve, "&confirm=" + url.QueryEscape(statement), http.StatusOK},
		{api.Operate, "&confirm=" + url.QueryEscape(statement), http.StatusForbidden},
	} {
		if got := submit(b, tc.role, query+"&reason=INC-1&site=remote"+tc.fields); got != tc.status {
			t.Errorf("%s%s: status %d, want %d", tc.role, tc.fields, got, tc.status)
		}
	}
}

func TestReasonIsNeededAsInTheCommandLine(t *testing.T) {
	b := judged{fixed: node(services(1))}
	for query, needed := range map[string]bool{"kind=drain&key=site/city-a": true, "kind=drain&key=site/city-a&clear=yes": false, "kind=ack&key=down": false} {
		required, rejected := strings.Contains(dialog(t, b, query), `maxlength="500" required`), submit(b, api.Operate, query) != http.StatusOK
		if required != needed || rejected != needed {
			t.Errorf("%s: the field is required: %v; rejected without it: %v", query, required, rejected)
		}
	}
}

func TestOverrideOfAllServicesOffersSites(t *testing.T) {
	if got := dialog(t, judged{fixed: node(services(2))}, "kind=override&key=all&site=city-b"); !strings.Contains(got, `"city-b" selected`) {
		t.Errorf("the form does not submit the site: %s", got)
	}
}

// The button of a problem gives the same order as the command beside it.
func TestButtonEqualsCommand(t *testing.T) {
	s := &state{role: api.Approve}
	for _, expiry := range []time.Duration{0, 4 * time.Hour} {
		order := policy.Order{Kind: policy.KindOverride, Key: "all", Override: &policy.Override{Site: "city-b"}, For: expiry}
		got := dialog(t, judged{fixed: node(services(1))}, strings.TrimPrefix(s.nextStep(&order, "").URL, "/order?"))
		if want := ">" + summary.Describe(order).Command + "<"; !strings.Contains(html.UnescapeString(got), want) {
			t.Errorf("the dialog does not show %s: %s", want, got)
		}
		order.Override.TTL = time.Minute
		if step := s.nextStep(&order, ""); step.URL != "" {
			t.Errorf("%s loses the TTL", step.URL)
		}
	}
}

// A run with obstacles, or on a node without the role plan, continues in the command line.
func TestBlockedRunShowsACommand(t *testing.T) {
	for _, rejected := range []error{nil, api.ErrConflict} {
		b := judged{fixed: node(nil), rejected: rejected}
		b.plans.Plans = []plan.Overview{{Name: "to-remote"}}
		d := New(b, slog.New(slog.DiscardHandler), nil, nil)
		form, err := d.startForm(t.Context(), api.Caller{}, plan.Request{Plan: "to-remote", Kind: plan.Failover})
		if err != nil || form.Digest != "" || form.Remedy != "pharos failover to-remote --dry-run" {
			t.Errorf("error %v: found %+v, %v", rejected, form, err)
		}
		if form, err = d.startForm(t.Context(), api.Caller{}, plan.Request{Plan: "x; reboot"}); err == nil {
			t.Errorf("an unknown plan has the form %+v", form)
		}
	}
}

// After a rejected dry run, the operator can select another site.
func TestRejectedFormKeepsItsExpiry(t *testing.T) {
	got := dialog(t, judged{fixed: node(services(1)), rejected: api.ErrConflict}, "kind=override&key=all&for=unlimited")
	if !strings.Contains(got, `name="for" value="unlimited"`) {
		t.Errorf("the form has lost its expiry: %s", got)
	}
}

// single returns a forecast as a group of one.
func single(f plan.Forecast) plan.GroupForecast {
	return plan.GroupForecast{Request: f.Request, Plans: []plan.Forecast{f}}
}

// farBehind is a node on which only the rule data-loss rejects a failover.
type farBehind struct {
	*fixed
	started *plan.Request
}

func (farBehind) DryRunPlan(_ context.Context, q plan.Request) (plan.GroupForecast, error) {
	f := plan.Forecast{Request: q}
	if !q.DataLoss {
		f.Obstacles = []words.Message{{Text: "data loss of orders"}}
	}
	return single(f), nil
}

func (b farBehind) StartPlan(_ context.Context, q plan.Request) (plan.GroupRun, error) {
	*b.started = q
	return plan.GroupRun{}, nil
}

func TestFailoverOverridesDataLoss(t *testing.T) {
	b := farBehind{node(nil), &plan.Request{}}
	b.plans.Plans = []plan.Overview{{Name: "to-remote"}}
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	form, err := d.startForm(t.Context(), api.Caller{}, plan.Request{Plan: "to-remote", Kind: plan.Failover})
	if err != nil || !strings.HasSuffix(form.Command, " --break-glass data-loss") {
		t.Fatalf("found %+v, %v", form, err)
	}
	for _, confirmed := range [][]string{nil, {ignoreDataLoss}} {
		_, err := d.startRun(t.Context(), api.Caller{}, map[string][]string{paramPlan: {"to-remote"}, "reason": {"INC-1"}, paramEffect: {form.Digest}, paramConfirm: confirmed})
		if want := confirmed != nil; (err == nil) != want || b.started.DataLoss != want {
			t.Errorf("confirmed %q: found %+v, %v", confirmed, b.started, err)
		}
	}
}

func TestDialogShowsTheCopies(t *testing.T) {
	b := judged{fixed: node(services(1)), preview: policy.Preview{Copies: []policy.Copy{{Dataset: "uploads", From: "city-a", To: "city-b"}}}}
	if got, want := dialog(t, b, "kind=drain&key=site/city-a"), "First copies uploads from city-a to city-b"; !strings.Contains(got, want) {
		t.Errorf("the dialog does not show %q: %s", want, got)
	}
}

func TestDialogNamesOpenConnections(t *testing.T) {
	b := judged{fixed: node(services(1)), preview: policy.Preview{Names: []policy.PreviewName{{Name: "www.shop.example.", Changed: true}}}}
	for query, want := range map[string]bool{"kind=drain&key=site/city-a": true, "kind=drain&key=site/city-a&clear=yes": false} {
		if got := dialog(t, b, query); strings.Contains(got, "open connections stay there") != want {
			t.Errorf("%s: found %s, expected a note about open connections: %t", query, got, want)
		}
	}
}

func TestFormOfAPlannedRunNamesOpenConnections(t *testing.T) {
	b := grouped{fixed: node(nil)}
	b.plans.Plans = []plan.Overview{{Name: "to-remote"}}
	d := New(b, slog.New(slog.DiscardHandler), nil, nil)
	for kind, want := range map[plan.Kind]bool{plan.Switchover: true, plan.Failover: false} {
		form, err := d.startForm(t.Context(), api.Caller{}, plan.Request{Plan: "to-remote", Kind: kind})
		if err != nil || slices.Contains(form.Warn, openConnections) != want {
			t.Errorf("%s: found %q and %v, expected a note about open connections: %t", kind, form.Warn, err, want)
		}
	}
}
