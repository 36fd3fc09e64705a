package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// The parameters of an order are the same in the links of the page and in the form.
const (
	paramKind   = "kind"
	paramKey    = "key"
	paramClear  = "clear"
	paramSite   = "site"  // override: the site that answers; return: the site to return to
	paramMetro  = "metro" // failover
	paramFor    = "for"
	paramReason = "reason"
	paramEffect = "effect" // digest of the dry run that the operator has seen

	paramConfirm = "confirm" // each confirmed statement
)

// Values of paramFor.
const defaultExpiry, noExpiry = "4h", "unlimited"

var errNotConfirmed = api.ErrInvalid.Errorf("confirm all statements")

// reasonOf returns the reason of a form. Text from a chat or a ticket often has line breaks and non-breaking spaces, which orders
// reject.
func reasonOf(f url.Values) string { return strings.Join(strings.Fields(f.Get(paramReason)), " ") }

func checkReason(reason string, needed bool) error {
	if n := utf8.RuneCountInString(reason); n == 0 && needed || n > api.MaxReason {
		return api.ErrInvalid.Errorf("the reason has %d characters, expected 1 to %d", n, api.MaxReason)
	}
	return nil
}

// maxForm limits the body of a form, in bytes.
const maxForm = 64 << 10

// maxAnswers limits the answers that a dry run lists.
const maxAnswers = 1000

// orderURL returns the address of the form for an order, or "" if the role does not permit it.
func (s *state) orderURL(o policy.Order) string {
	if terms, err := o.Terms(); err != nil || s.role < terms.Role {
		return ""
	}
	q := url.Values{paramKind: {string(o.Kind)}, paramKey: {o.Key}}
	for name, value := range map[string]string{paramMetro: string(o.Metro), paramSite: string(o.ReturnTo)} {
		if value != "" {
			q.Set(name, value)
		}
	}
	if o.Override != nil {
		q.Set(paramSite, string(o.Override.Site))
	}
	if o.Clear {
		q.Set(paramClear, "yes")
	}
	return "/order?" + q.Encode()
}

// stepData is the next step of a problem: a button if the dashboard offers the order, and the command.
type stepData struct {
	URL, Label, Command string
	Node                string // on which the command must be run; "" for any
}

// nextStep returns the next step of a problem. next is nil if the command is no order.
func (s *state) nextStep(next *policy.Order, command string) stepData {
	d := stepData{Command: command}
	if next == nil || summary.Describe(*next).Title == "" {
		return d
	}
	if v := next.Override; v != nil && (v.Site == "" || v.TTL != 0 || policy.ParseScope(next.Key).Type == policy.ScopeName) {
		return d // the form has no fields for addresses, a TTL or a single name
	}
	d.URL = s.orderURL(*next)
	if d.URL != "" {
		d.Label = summary.Describe(*next).Title + "…"
		if next.Override != nil && next.For == 0 {
			d.URL += "&" + paramFor + "=" + noExpiry
		}
	}
	return d
}

// readOrder returns the order of a form, and its conditions.
func readOrder(f url.Values) (api.OrderRequest, policy.Terms, error) {
	r := api.OrderRequest{
		Kind: policy.Kind(f.Get(paramKind)), Key: f.Get(paramKey), Clear: f.Has(paramClear),
		Reason: reasonOf(f), Expect: f.Get(paramEffect),
	}
	terms, err := r.Order("").Terms()
	if err != nil || summary.Describe(r.Order("")).Title == "" {
		return r, terms, api.ErrInvalid.Errorf("the dashboard has no orders of the kind %q: use the command line", r.Kind)
	}
	site := policy.SiteID(f.Get(paramSite))
	switch {
	case r.Kind == policy.KindOverride && !r.Clear:
		r.Override = &api.OverrideBody{Site: site}
	case r.Kind == policy.KindReturn:
		r.ReturnTo = site
	case r.Kind == policy.KindActiveMetro:
		r.Metro = policy.MetroID(f.Get(paramMetro))
	}
	if text := cmp.Or(f.Get(paramFor), defaultExpiry); text != noExpiry && terms.CanExpire {
		if err := r.For.UnmarshalText([]byte(text)); err != nil {
			return r, terms, api.ErrInvalid.Errorf("%w", err)
		}
	}
	return r, terms, nil
}

// formData is the dialog of an order.
type formData struct {
	Assets         string
	Action         string // address that receives the form
	Back           string // address behind "Cancel"; "" for the overview
	Title          string
	Problem        string // why the order was rejected; "" if it was not
	Remedy         string // command that removes the reason; "" if there is none
	Fields         []fieldData
	Choices        *choiceData // nil if the link determines the order
	Expiry         []optionData
	Reason         string
	ReasonOptional bool
	Effect         string // summary of the dry run
	Answers        []answerData
	More           int // answers that are not listed
	Warn           []string
	Intro          string   // precedes Confirm; "" if it has no statements that Pharos can't check
	Confirm        []string // statements to be confirmed
	Digest         string   // "" if the order can't be given
	Command        string
	Danger         bool
	Waits          bool // a run has asked, and keeps waiting if the form is closed
	Review         bool // the operator must read the form first: Enter does nothing
}

type fieldData struct{ Name, Value string }

type choiceData struct {
	Name, Label string
	Options     []optionData
}

type optionData struct {
	Value, Text string
	Selected    bool
}

type answerData struct{ Service, Name, Before, After string }

// showOrder sends the form of an order with its dry run.
func (d *Dashboard) showOrder(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	d.sendForm(w, r, caller, r.URL.Query(), nil)
}

// giveOrder executes the order of a form. If the node rejects it, the form shows the reason and the new effect.
func (d *Dashboard) giveOrder(w http.ResponseWriter, r *http.Request, caller api.Caller) {
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	if err := r.ParseForm(); err != nil {
		d.showError(w, r, api.ErrInvalid.Errorf("%w", err))
		return
	}
	result, err := d.giveConfirmed(r.Context(), caller, r.PostForm)
	if err != nil {
		d.sendForm(w, r, caller, r.PostForm, err)
		return
	}
	d.send(w, r, http.StatusOK, "ordered", struct {
		Assets, Title string
		api.OrderResult
	}{assetsVersion, "Done", result})
}

// giveConfirmed executes the order of a form, if the operator has confirmed the statements of its dry run.
func (d *Dashboard) giveConfirmed(ctx context.Context, caller api.Caller, f url.Values) (api.OrderResult, error) {
	order, terms, err := readOrder(f)
	if err = cmp.Or(err, checkReason(order.Reason, terms.NeedsReason)); err != nil {
		return api.OrderResult{}, err
	}
	if order.Expect == "" {
		return api.OrderResult{}, api.ErrInvalid.Errorf("the form has no dry run")
	}
	p, err := d.dryRun(ctx, caller, order)
	if err != nil {
		return api.OrderResult{}, err
	}
	if !slices.Equal(f[paramConfirm], p.Confirm) {
		return api.OrderResult{}, errNotConfirmed
	}
	return api.GiveOrder(ctx, d.backend, caller, order) // Expect covers the statements, if they have changed since
}

// dryRun returns the effect of an order. An invalid reason must not hide the effect and the field to correct it.
func (d *Dashboard) dryRun(ctx context.Context, caller api.Caller, order api.OrderRequest) (policy.Preview, error) {
	order.DryRun, order.Expect, order.Reason = true, "", ""
	result, err := api.GiveOrder(ctx, d.backend, caller, order)
	if err != nil {
		return policy.Preview{}, err
	}
	return result.Preview, caller.Authorize(result.Preview.Role, "this order")
}

const openConnections = "Afterwards, " + summary.OpenConnections + "."

// sendForm sends the form of an order. rejected is the reason why the node did not accept it; nil before the first attempt.
func (d *Dashboard) sendForm(w http.ResponseWriter, r *http.Request, caller api.Caller, f url.Values, rejected error) {
	order, terms, err := readOrder(f)
	if err = cmp.Or(err, caller.Authorize(terms.Role, "this order")); err != nil {
		d.showError(w, r, err)
		return
	}
	s, err := readState(r.Context(), d.backend, caller.Role)
	if err != nil {
		d.showError(w, r, err)
		return
	}
	form := s.form(&order, terms)
	if p, err := d.dryRun(r.Context(), caller, order); err != nil { // the answer to a dry run, not a failed request
		form.reject(err)
	} else {
		form.Digest, form.Confirm, form.Danger = api.EffectDigest(p), p.Confirm, p.Metro != ""
		s.describeEffect(&form, p, order.Clear)
		if caution := summary.OnlyDNS(s.Decision.Services, order.Key, p.Metro); caution != "" {
			form.Warn = append(form.Warn, caution)
		}
		if summary.LeavesConnections(order.Order(""), p) {
			form.Warn = append(form.Warn, openConnections)
		}
	}
	d.sendDialog(w, r, f, form, rejected)
}

// sendDialog sends a form. f has the fields of the form before it, and rejected the reason why the node did not accept that form:
// nil before the first attempt.
func (d *Dashboard) sendDialog(w http.ResponseWriter, r *http.Request, f url.Values, form formData, rejected error) {
	status := http.StatusOK
	if rejected != nil {
		status = api.ToError(rejected).Status
		if form.Problem == "" { // else the new dry run has the reason
			form.reject(rejected)
		}
	}
	form.Review = form.Digest == "" || form.Reason != "" && form.Digest != f.Get(paramEffect)
	d.send(w, r, status, "order", form)
}

// reject shows why the node does not accept an order, and the next step. It never offers to skip a safety rule.
func (f *formData) reject(err error) {
	e := api.ToError(err)
	f.Problem, f.Remedy = words.Sentence(e.Detail), e.Command
}

// form returns the form of an order without its effect. If the link leaves a choice open, it selects a site.
func (s *state) form(r *api.OrderRequest, terms policy.Terms) formData {
	f := formData{Assets: assetsVersion, Action: "/order", Reason: r.Reason, ReasonOptional: !terms.NeedsReason}
	switch scope := policy.ParseScope(r.Key); {
	case r.Override != nil:
		f.Choices = s.siteChoice(scope.Service, r.Override)
	case r.Kind == policy.KindDrain && !r.Clear && scope.Service != "":
		f.Choices = s.endpointChoice(scope, r)
	}
	if terms.CanExpire {
		for _, hours := range []int{1, 4, 24, 24 * 7} {
			d := api.Duration(time.Duration(hours) * time.Hour)
			f.Expiry = append(f.Expiry, optionData{Value: d.String(), Text: words.Duration(time.Duration(d)), Selected: d == r.For})
		}
		f.Expiry = append(f.Expiry, optionData{Value: noExpiry, Text: "until it is ended", Selected: r.For == 0})
	}
	wording := summary.Describe(r.Order(""))
	f.Title, f.Command = wording.Title, wording.Command
	for _, field := range []fieldData{{paramKind, string(r.Kind)}, {paramKey, r.Key}, {paramMetro, string(r.Metro)}, {paramSite, string(r.ReturnTo)}} {
		if field.Value != "" && (f.Choices == nil || f.Choices.Name != field.Name) {
			f.Fields = append(f.Fields, field)
		}
	}
	if r.Clear {
		f.Fields = append(f.Fields, fieldData{paramClear, "yes"})
	}
	return f
}

// endpointChoice offers the endpoints of a service for a drain. If the scope is the whole service, it selects the first.
func (s *state) endpointChoice(scope policy.Scope, r *api.OrderRequest) *choiceData {
	c := &choiceData{Name: paramKey, Label: "Endpoint"}
	for i, site := range s.sitesOf(scope.Service) {
		key := policy.EndpointScope(scope.Service, site).String()
		if i == 0 && scope.Site == "" {
			r.Key = key
		}
		c.Options = append(c.Options, optionData{Value: key, Text: string(site), Selected: key == r.Key})
	}
	return c
}

// siteChoice offers the sites of a service for an override, or all sites if service is "".
// The default is in the active metro, if the services have the same metro.
func (s *state) siteChoice(service policy.ServiceID, o *api.OverrideBody) *choiceData {
	c := &choiceData{Name: paramSite, Label: "Answer from"}
	sites := s.sitesOf(service)
	if o.Site == "" && len(sites) > 0 {
		o.Site = sites[max(0, slices.IndexFunc(sites, func(site policy.SiteID) bool { return s.inActiveMetro(service, site) }))]
	}
	for _, site := range sites {
		c.Options = append(c.Options, optionData{Value: string(site), Text: string(site), Selected: site == o.Site})
	}
	return c
}

// sitesOf returns the sites with an endpoint of a service, with the answered sites last. "" stands for all services.
func (s *state) sitesOf(service policy.ServiceID) []policy.SiteID {
	var idle, answered []policy.SiteID
	for _, svc := range s.Summary.Services {
		for _, c := range svc.Cells {
			switch {
			case service != "" && svc.Service != service, slices.Contains(idle, c.Site), slices.Contains(answered, c.Site):
			case c.Answered:
				answered = append(answered, c.Site)
			default:
				idle = append(idle, c.Site)
			}
		}
	}
	return append(idle, answered...)
}

// inActiveMetro reports whether a site is in the active metro of a service, or for "" in that of all services.
func (s *state) inActiveMetro(service policy.ServiceID, id policy.SiteID) bool {
	i := slices.IndexFunc(s.Summary.Sites, func(site summary.Site) bool { return site.Site == id })
	return i >= 0 && !slices.ContainsFunc(s.Summary.Services, func(svc summary.Service) bool {
		there := slices.ContainsFunc(svc.Cells, func(c summary.Cell) bool { return c.Site == id })
		selected := service == "" || svc.Service == service
		return there && selected && svc.Metro != s.Summary.Sites[i].Metro
	})
}

// describeEffect adds the changed answers of a dry run to the form. clears reports that the order
// ends another.
func (s *state) describeEffect(f *formData, p policy.Preview, clears bool) {
	ttls := map[string]uint32{}
	for _, svc := range s.Decision.Services {
		for _, n := range svc.Names {
			ttls[n.Name] = n.TTL
		}
	}
	changed, ttl := 0, uint32(0)
	for _, n := range p.Names {
		if !n.Changed {
			continue
		}
		ttl = max(ttl, ttls[n.Name])
		if changed++; changed <= maxAnswers {
			f.Answers = append(f.Answers, answerData{string(n.Service), strings.TrimSuffix(n.Name, "."), n.Before, n.After})
		}
	}
	f.More = max(0, changed-maxAnswers)
	f.Warn = slices.Concat(summary.Preparations(p), summary.SideEffects(p, clears), words.Unique(p.Warnings))
	switch {
	case len(p.Names) == 0:
	case changed == 0 && len(p.Waiting) > 0:
		f.Effect = "No answer changes at once."
	case changed == 0:
		f.Effect = "No answer changes."
	default:
		f.Effect = fmt.Sprintf("%d of %d answers change. Clients follow within %d s (TTL). Nothing has changed yet.", changed, len(p.Names), ttl)
	}
	for _, w := range summary.Waits(p.Waiting) {
		f.Effect += " " + words.Sentence(w.Text(s.now()))
	}
}
