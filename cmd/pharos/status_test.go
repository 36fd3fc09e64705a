package main

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// TestStatusPage shows a failure: the verdict comes first, and the problem that it repeats isn't printed twice.
func TestStatusPage(t *testing.T) {
	down := noon.Add(-2 * time.Minute)
	cell := summary.Cell{Site: "city-b", Address: "10.2.8.10", State: summary.Up, Answered: true}
	s := api.Status{
		Node: api.NodeStatus{Name: "edge-b1", Site: "city-b", Now: noon, Started: noon.Add(-time.Hour), Readiness: api.Readiness{Ready: true}},
		Summary: summary.Summary{
			Now: noon,
			Verdict: summary.Verdict{
				Cause: "site/city-a", Level: policy.Critical, Title: "Site city-a is down", Text: "All services are answered from city-b.",
				Command: "pharos explain www.shop.example.", Since: down,
			},
			Problems: []summary.Problem{
				{Cause: "site/city-a", Severity: policy.Critical, Since: down, Title: "Site city-a is down", Items: []summary.Item{{Name: "shop", Text: "connection refused", Since: down}}},
				{Cause: "clock/edge-r1", Severity: policy.Warning, Ack: &summary.Ack{Author: "ann", Reason: "known", Given: down}, Title: "The clocks differ"},
			},
			Sites:    []summary.Site{{Site: "city-a", Metro: "city", State: summary.SiteDown, Endpoints: 1}, {Site: "city-b", Metro: "city", State: summary.Reachable, Up: 1, Endpoints: 1, Answers: 1}},
			Services: []summary.Service{{Service: "shop", Names: []string{"www.shop.example."}, Level: policy.Warning, Note: "no other healthy endpoint", Cells: []summary.Cell{cell}}},
		},
		Decision: policy.Status{Drains: []policy.DrainStatus{{Key: "site/city-a", Author: "bob", Reason: "repair", Given: down}}},
	}
	wantPage(t, `
✕ Site city-a is down  for 2m
  All services are answered from city-b.
  → pharos explain www.shop.example.
  shop  connection refused

! The clocks differ
  acknowledged by ann 2m ago: known

SITES
  SITE    METRO  ROLE        STATE      ENDPOINTS  ANSWERS
  city-a  city   production  down       0 of 1 up  nothing
  city-b  city   production  reachable  1 of 1 up  1 service

SERVICES
  shop  www.shop.example.  10.2.8.10 (city-b)  no other healthy endpoint

ORDERS
  drain  site/city-a    by bob 2m ago: repair

edge-b1 in city-b · up 1h · 0 zones
`, func(p *page) { p.status(s, true) })
}

// TestStatusFitsOnScreen prints a cluster with 200 healthy services.
func TestStatusFitsOnScreen(t *testing.T) {
	s := api.Status{Summary: summary.Summary{Now: noon, Sites: make([]summary.Site, 3), Nodes: make([]summary.Node, 3), Services: make([]summary.Service, 200)}}
	for i := range s.Summary.Services {
		s.Summary.Services[i].Level = policy.OK
	}
	page := printed(func(p *page) { p.status(s, true) })
	if lines := strings.Count(page, "\n"); lines > 24 || !strings.Contains(page, "200 healthy services") {
		t.Errorf("found %d lines, expected at most 24 with the number of services:\n%s", lines, page)
	}
}
