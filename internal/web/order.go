package web

import (
	"cmp"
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

var errNotConfirmed = fmt.Errorf("%w: confirm all statements", api.ErrInvalid)

// reasonOf returns the reason of a form. Text from a chat or a ticket often has line breaks and non-breaking spaces, which orders
// reject.
func reasonOf(f url.Values) string { return strings.Join(strings.Fields(f.Get(paramReason)), " ") }

func checkReason(reason string) error {
	if n := utf8.RuneCountInString(reason); n == 0 || n > api.MaxReason {
		return fmt.Errorf("%w: the reason has %d characters, expected 1 to %d", api.ErrInvalid, n, api.MaxReason)
	}
	return nil
}

// maxForm limits the body of a form, in bytes.
const maxForm = 64 << 10

// maxAnswers limits the answers that a dry run lists.
const maxAnswers = 1000

// orderURL returns the address of the form for an order, or "" if the role does not permit it.
func (s *state) orderURL(o policy.Order) string {
	if s.role < (api.OrderRequest{Kind: o.Kind}).RequiredRole() {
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
	if next == nil || !offered(next.Kind) {
		return d
	}
	if v := next.Override; v != nil && (v.Site == "" || v.TTL != 0 || strings.HasPrefix(next.Key, "name/")) {
		return d // the form has no fields for addresses, a TTL or a single name
	}
	if d.URL = s.orderURL(*next); d.URL != "" {
		d.Label = orderTitle(*next) + "…"
		if next.Override != nil && next.For == 0 {
			d.URL += "&" + paramFor + "=" + noExpiry
		}
	}
	return d
}

// offered reports whether the dashboard has orders of this kind. The others stay in the command line.
func offered(kind policy.Kind) bool {
	return slices.Contains([]policy.Kind{policy.KindAck, policy.KindDrain, policy.KindOverride, policy.KindReturn, policy.KindActiveMetro}, kind)
}

// orderTitle returns an order in words.
func orderTitle(o policy.Order) string {
	object := objectText(o.Key)
	switch {
	case o.Kind == policy.KindAck:
		return "Acknowledge " + o.Key
	case o.Clear:
		return fmt.Sprintf("End the %s of %s", o.Kind, object)
	case o.Kind == policy.KindOverride:
		return fmt.Sprintf("Answer %s from %s", object, o.Override.Site)
	case o.Kind == policy.KindReturn:
		return fmt.Sprintf("Return %s to %s", object, o.ReturnTo)
	case o.Kind == policy.KindActiveMetro:
		return fmt.Sprintf("Fail over %s to %s", object, o.Metro)
	}
	return "Drain " + object
}

// readOrder returns the order of a form.
func readOrder(f url.Values) (api.OrderRequest, error) {
	r := api.OrderRequest{
		Kind: policy.Kind(f.Get(paramKind)), Key: f.Get(paramKey), Clear: f.Has(paramClear),
		Reason: reasonOf(f), Expect: f.Get(paramEffect),
	}
	if !offered(r.Kind) {
		return r, fmt.Errorf("%w: the dashboard has no orders of the kind %q: use the command line", api.ErrInvalid, r.Kind)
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
	if text := cmp.Or(f.Get(paramFor), defaultExpiry); text != noExpiry && hasExpiry(r) {
		if err := r.For.UnmarshalText([]byte(text)); err != nil {
			return r, fmt.Errorf("%w: %w", api.ErrInvalid, err)
		}
	}
	return r, nil
}

// hasExpiry reports whether the order may end by itself.
func hasExpiry(r api.OrderRequest) bool {
	return !r.Clear && (r.Kind == policy.KindDrain || r.Kind == policy.KindOverride)
}

// formData is the dialog of an order.
type formData struct {
	Assets  string
	Action  string // address that receives the form
	Title   string
	Problem string // why the order was rejected; "" if it was not
	Remedy  string // command that removes the reason; "" if there is none
	Fields  []fieldData
	Choices *choiceData // nil if the link determines the order
	Expiry  []optionData
	Reason  string
	Effect  string // summary of the dry run
	Answers []answerData
	More    int // answers that are not listed
	Warn    []string
	Confirm []string // statements to be confirmed
	Digest  string   // "" if the order can't be given
	Command string
	Danger  bool
	Review  bool // the operator must read the form first: Enter does nothing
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
		d.showError(w, r, fmt.Errorf("%w: %w", api.ErrInvalid, err))
		return
	}
	order, err := readOrder(r.PostForm)
	if err == nil {
		err = checkReason(order.Reason)
	}
	if err == nil && order.Expect == "" {
		err = fmt.Errorf("%w: the form has no dry run", api.ErrInvalid)
	}
	if err == nil && (order.Kind == policy.KindActiveMetro || order.Override != nil) {
		var s *state
		if s, err = readState(r.Context(), d.backend, caller.Role); err == nil && !slices.Equal(r.PostForm[paramConfirm], s.abandoned(order)) {
			err = errNotConfirmed
		}
	}
	var result api.OrderResult
	if err == nil {
		result, err = api.GiveOrder(r.Context(), d.backend, caller, order)
	}
	if err != nil {
		d.sendForm(w, r, caller, r.PostForm, err)
		return
	}
	d.send(w, r, http.StatusOK, "ordered", struct {
		Assets, Title string
		api.OrderResult
	}{assetsVersion, "Done", result})
}

// sendForm sends the form of an order. rejected is the reason why the node did not accept it; nil before the first attempt.
func (d *Dashboard) sendForm(w http.ResponseWriter, r *http.Request, caller api.Caller, f url.Values, rejected error) {
	order, err := readOrder(f)
	if err != nil {
		d.showError(w, r, err)
		return
	}
	if err := caller.Authorize(order.RequiredRole(), "this order"); err != nil {
		d.showError(w, r, err)
		return
	}
	s, err := readState(r.Context(), d.backend, caller.Role)
	if err != nil {
		d.showError(w, r, err)
		return
	}
	form := s.form(&order)
	order.DryRun, order.Expect, order.Reason = true, "", "" // an invalid reason must not hide the effect and the field to correct it
	result, previewErr := api.GiveOrder(r.Context(), d.backend, caller, order)
	if previewErr != nil { // the answer to a dry run, not a failed request
		form.reject(previewErr)
	} else {
		form.Digest = result.Digest
		s.describeEffect(&form, result.Preview)
		verb := "This replaces "
		if order.Clear {
			verb = "This ends "
		}
		for _, e := range result.Preview.Replaced {
			form.Warn = append(form.Warn, verb+summary.ReplacedText(e))
		}
		if run := summary.Planned(s.Decision.Services, s.asFailover(order).Order("")); run != nil {
			form.Warn = append(form.Warn, "This changes only DNS. To move the data too, run "+run.Command())
		}
	}
	d.sendDialog(w, r, f, form, rejected)
}

// sendDialog sends a form. f has the fields of the form before it, and rejected the reason why the node did not accept that one:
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
func (s *state) form(r *api.OrderRequest) formData {
	f := formData{Assets: assetsVersion, Action: "/order", Reason: r.Reason}
	service := serviceOfKey(r.Key)
	switch {
	case r.Clear:
	case r.Kind == policy.KindDrain && (service != "" || strings.HasPrefix(r.Key, "endpoint/")):
		f.Choices = s.endpointChoice(r)
	case r.Kind == policy.KindOverride:
		f.Choices = s.siteChoice(service, r.Override)
	}
	f.Confirm, f.Danger = s.abandoned(*r), s.asFailover(*r).Kind == policy.KindActiveMetro
	if hasExpiry(*r) {
		for _, hours := range []int{1, 4, 24, 24 * 7} {
			d := api.Duration(time.Duration(hours) * time.Hour)
			f.Expiry = append(f.Expiry, optionData{Value: d.String(), Text: words.Duration(time.Duration(d)), Selected: d == r.For})
		}
		f.Expiry = append(f.Expiry, optionData{Value: noExpiry, Text: "until it is ended", Selected: r.For == 0})
	}
	order := r.Order("")
	f.Title, f.Command = orderTitle(order), summary.Command(order)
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

// endpointChoice offers the endpoints of a service for a drain.
func (s *state) endpointChoice(r *api.OrderRequest) *choiceData {
	parts := strings.Split(r.Key, "/")
	c := &choiceData{Name: paramKey, Label: "Endpoint"}
	for _, site := range s.sitesOf(parts[1]) {
		key := "endpoint/" + parts[1] + "/" + site
		if parts[0] == "service" && len(c.Options) == 0 {
			r.Key = key
		}
		c.Options = append(c.Options, optionData{Value: key, Text: site, Selected: key == r.Key})
	}
	return c
}

// siteChoice offers the sites of a service for an override, or all sites if service is "".
// The default is in the active metro, if the services have the same one.
func (s *state) siteChoice(service string, o *api.OverrideBody) *choiceData {
	c := &choiceData{Name: paramSite, Label: "Answer from"}
	sites := s.sitesOf(service)
	if o.Site == "" && len(sites) > 0 {
		near := slices.IndexFunc(sites, func(site string) bool { return s.otherMetro(service, policy.SiteID(site)) == "" })
		o.Site = policy.SiteID(sites[max(0, near)])
	}
	for _, site := range sites {
		c.Options = append(c.Options, optionData{Value: site, Text: site, Selected: site == string(o.Site)})
	}
	return c
}

// sitesOf returns the sites with an endpoint of a service, the ones that are not answered first. "" stands for all services.
func (s *state) sitesOf(service string) []string {
	var idle, answered []string
	for _, svc := range s.Summary.Services {
		for _, c := range svc.Cells {
			site := string(c.Site)
			switch {
			case service != "" && string(svc.Service) != service, slices.Contains(idle, site), slices.Contains(answered, site):
			case c.Answered:
				answered = append(answered, site)
			default:
				idle = append(idle, site)
			}
		}
	}
	return append(idle, answered...)
}

// otherMetro returns the metro of a site if a service with an endpoint there is active in another
// one, else "". The service "" stands for all services.
func (s *state) otherMetro(service string, id policy.SiteID) policy.MetroID {
	for _, site := range s.Summary.Sites {
		if site.Site == id && slices.ContainsFunc(s.Summary.Services, func(svc summary.Service) bool {
			return (service == "" || string(svc.Service) == service) && svc.Metro != site.Metro &&
				slices.ContainsFunc(svc.Cells, func(c summary.Cell) bool { return c.Site == id })
		}) {
			return site.Metro
		}
	}
	return ""
}

// asFailover returns an override to another metro as the failover with the same risks, and any
// other order unchanged.
func (s *state) asFailover(r api.OrderRequest) api.OrderRequest {
	if r.Override != nil {
		if metro := s.otherMetro(serviceOfKey(r.Key), r.Override.Site); metro != "" {
			return api.OrderRequest{Kind: policy.KindActiveMetro, Key: r.Key, Metro: metro}
		}
	}
	return r
}

// serviceOfKey returns the service in the key of an order, "" if the key has another scope.
func serviceOfKey(key string) string {
	if service, ok := strings.CutPrefix(key, "service/"); ok {
		return service
	}
	return ""
}

// abandoned returns the statements that the operator must confirm before an order sends users to
// another metro, nil for other orders.
func (s *state) abandoned(r api.OrderRequest) []string {
	if r = s.asFailover(r); r.Kind != policy.KindActiveMetro {
		return nil
	}
	users := "users"
	service, one := strings.CutPrefix(r.Key, "service/")
	if one {
		users += " of " + service
	}
	target := func(c summary.Cell) bool {
		return slices.ContainsFunc(s.Summary.Sites, func(site summary.Site) bool { return site.Site == c.Site && site.Metro == r.Metro })
	}
	return s.notServing(users, func(site summary.Site) bool {
		return site.Metro != r.Metro && slices.ContainsFunc(s.Summary.Services, func(svc summary.Service) bool {
			moves := (!one || string(svc.Service) == service) && slices.ContainsFunc(svc.Cells, target)
			return moves && slices.ContainsFunc(svc.Cells, func(c summary.Cell) bool { return c.Site == site.Site && (c.Answered || cutOff(site)) })
		})
	})
}

// notServing returns the statements that the operator must confirm before an unplanned failover away from sites: two sites would
// serve the same users otherwise. Only someone at an unreachable site can tell whether it does.
func (s *state) notServing(users string, left func(summary.Site) bool) []string {
	var reachable, unreachable []policy.SiteID
	for _, site := range s.Summary.Sites {
		switch {
		case !left(site):
		case cutOff(site):
			unreachable = append(unreachable, site.Site)
		default:
			reachable = append(reachable, site.Site)
		}
	}
	var statements []string
	if len(unreachable) > 0 {
		statements = append(statements, fmt.Sprintf("I have confirmed that no %s are served at %s.", users, words.And(unreachable)))
	}
	if len(reachable) > 0 {
		statements = append(statements, fmt.Sprintf("After this failover, %s will no longer serve %s.", words.And(reachable), users))
	}
	return statements
}

func cutOff(site summary.Site) bool {
	return site.State == summary.Unreachable || site.State == summary.SiteLost
}

// describeEffect adds the changed answers of a dry run to the form.
func (s *state) describeEffect(f *formData, p policy.Preview) {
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
	f.More, f.Warn = max(0, changed-maxAnswers), p.Warnings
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
		f.Effect += " " + s.waitText(w)
	}
}

// waitText returns the time at which services return to a site after an order, or the reason why they wait for another order.
func (s *state) waitText(w summary.Wait) string {
	subject, returns, waits := string(w.Services[0]), "returns", "waits"
	if len(w.Services) > 1 {
		subject, returns, waits = fmt.Sprintf("%d services", len(w.Services)), "return", "wait"
	}
	if w.Until.IsZero() {
		return fmt.Sprintf("%s then %s for your order to return to %s: %s.", subject, waits, w.Site, w.Why)
	}
	return fmt.Sprintf("%s %s to %s at %s.", subject, returns, w.Site, s.clock(w.Until))
}
