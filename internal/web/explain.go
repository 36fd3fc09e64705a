package web

import (
	"bytes"
	"cmp"
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

type explanationData struct {
	Service   string
	Columns   int
	Answers   []answersData
	Endpoints []endpointData
	Waiting   []waitingData
	Orders    []stepData // that the role permits
}

// answersData is an answer, with all names that have it.
type answersData struct {
	Names  string
	Answer string
	TTL    uint32
	Steps  []string
}

type waitingData struct {
	Text string
	stepData
}

type endpointData struct {
	Sites, Addresses, State, Reason string
}

// waitingFor returns the number of services that an order could return to a site now.
func (s *state) waitingFor(site policy.SiteID) int {
	n := 0
	for _, svc := range s.Decision.Services {
		if slices.ContainsFunc(svc.Waiting, func(w policy.WaitStatus) bool { return w.Site == site && w.Gate == "" }) {
			n++
		}
	}
	return n
}

// endpoint returns the lines about the health of an endpoint. Without quorum, they have the local
// check results, like the row of the service.
func (s *state) endpoint(svc summary.Service, ep policy.EndpointStatus) []endpointData {
	line := func(sites, state string, since time.Time, reason string) endpointData {
		if !since.IsZero() {
			state += " for " + s.since(since)
		}
		if !ep.Host.Changed.IsZero() {
			state += ", addresses changed " + s.since(ep.Host.Changed) + " ago"
		}
		return endpointData{sites, ep.Label(), state, cmp.Or(reason, ep.Why)}
	}
	var local []endpointData
	for _, c := range svc.Cells {
		if c.State == summary.Absent && c.Host == ep.Host.Name {
			return []endpointData{line(string(c.Site), string(c.State), time.Time{}, c.Reason)}
		}
		known := c.State == summary.Up || c.State == summary.Down
		if c.Own && known && slices.Contains(ep.Addresses, c.Address) {
			d := line(string(c.Site), c.StateText(), c.Since, c.Reason)
			d.State += fmt.Sprintf(" (seen from %s)", s.Summary.Site)
			local = append(local, d)
		}
	}
	if len(local) > 0 {
		return local
	}
	var reasons []string
	for _, t := range ep.Targets {
		if t.Health != policy.Up && t.Reason != "" {
			reasons = append(reasons, t.Reason)
		}
	}
	return []endpointData{line(words.And(ep.Sites), ep.HealthText(), ep.Since, strings.Join(reasons, "; "))}
}

// renderExplanation renders the row with the reasons for a service's answers. list has all of its names.
func renderExplanation(s *state, svc summary.Service, list []policy.Explanation) (template.HTML, error) {
	d := explanationData{Service: string(svc.Service), Columns: len(s.Summary.Sites) + 2}
	for _, e := range list {
		name := strings.TrimSuffix(e.Name, ".")
		i := slices.IndexFunc(d.Answers, func(a answersData) bool {
			return a.Answer == e.Answer && a.TTL == e.TTL && slices.Equal(a.Steps, e.Steps)
		})
		if i < 0 {
			d.Answers = append(d.Answers, answersData{name, e.Answer, e.TTL, e.Steps})
		} else {
			d.Answers[i].Names += ", " + name
		}
	}
	e := list[0] // the names have the same endpoints
	for _, ep := range e.Endpoints {
		d.Endpoints = append(d.Endpoints, s.endpoint(svc, ep)...)
	}
	for _, w := range e.Waiting {
		text := fmt.Sprintf("%s is up again and waits: %s.", w.Site, w.Why)
		if !w.Until.IsZero() {
			text = fmt.Sprintf("%s is up again and returns to service at %s.", w.Site, s.clock(w.Until))
		}
		order := summary.ReturnOrder(svc.Service, w)
		d.Waiting = append(d.Waiting, waitingData{text, s.nextStep(&order, summary.Describe(order).Command)})
		if n := s.waitingFor(w.Site); order.Kind == policy.KindReturn && n > 1 {
			order.Key = policy.AllServices
			d.Waiting = append(d.Waiting, waitingData{fmt.Sprintf("%d services wait to return to %s.", n, w.Site), s.nextStep(&order, summary.Describe(order).Command)})
		}
	}
	key := policy.ServiceScope(svc.Service).String()
	for _, step := range []stepData{
		{URL: s.orderURL(policy.Order{Kind: policy.KindOverride, Key: key}), Label: "Override…"},
		{URL: s.orderURL(policy.Order{Kind: policy.KindDrain, Key: key}), Label: "Drain an endpoint…"},
	} {
		if step.URL != "" {
			d.Orders = append(d.Orders, step)
		}
	}
	var b bytes.Buffer
	err := templates.ExecuteTemplate(&b, "explanation", d)
	return template.HTML(visible.Replace(b.String())), err
}
