package notify

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/scloudstack/pharos/cluster"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// observer is a history with its tracker. The time is that of the summaries.
type observer struct {
	*History
	tracker tracker
}

func newObserver() *observer { return &observer{History: newHistory()} }

func (o *observer) observe(view summary.Summary, decision policy.Status) {
	o.tracker.observe(view, decision, o.state.Reported)
	o.update(&o.tracker)
}

// A failed site is one event, also if it has many services whose checks fail at different times, and if it is observed often.
func TestOneEventForOneCause(t *testing.T) {
	noon := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	g := newObserver()
	observe := func(at time.Duration, moved time.Time, site summary.SiteState, problems ...summary.Problem) {
		decision := policy.Status{}
		for i, name := range []policy.ServiceID{"shop", "api", "mail"} {
			itsMove := moved.Add(time.Duration(i) * 2 * time.Second)
			if itsMove.After(noon.Add(at)) {
				itsMove = noon
			}
			decision.Services = append(decision.Services, policy.ServiceStatus{
				Service: name, Reason: policy.MoveFailover, Moved: itsMove, From: []policy.SiteID{"city-a"}, To: []policy.SiteID{"city-b"},
			})
		}
		g.observe(summary.Summary{Now: noon.Add(at), Sites: []summary.Site{{Site: "city-a", State: site}}, Problems: problems}, decision)
	}
	g.state.Reported = records{"move/shop": {Since: noon}, "move/api": {Since: noon}, "move/mail": {Since: noon}}
	observe(0, noon.Add(-time.Hour), summary.Reachable)
	for s := range 10 {
		observe(time.Duration(s+1)*time.Second, noon.Add(time.Second), summary.Unreachable, summary.Problem{Cause: "site/city-a", Site: "city-a", Title: "city-a is down"})
	}
	observe(10*time.Second, noon.Add(time.Second), summary.SiteLost)
	observe(11*time.Second, noon.Add(time.Second), summary.Reachable)
	want := []api.Event{
		{At: noon.Add(time.Second), Kind: api.EventFailover, Title: "3 services failed over from city-a to city-b (shop, api and mail)"},
		{At: noon.Add(11 * time.Second), Kind: api.EventSite, Title: "city-a is reachable again"},
	}
	if diff := cmp.Diff(want, g.state.Events); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	var text []byte
	g.save(func(saved []byte) { text = saved })
	g.save(func([]byte) { t.Error("saved again without a change") })
	g = newObserver()
	if err := g.Restore(text); err != nil {
		t.Fatal(err)
	}
	observe(12*time.Second, noon.Add(time.Second), summary.Reachable) // the same state
	if diff := cmp.Diff(want, g.state.Events); diff != "" {
		t.Errorf("after a restart (-want +got):\n%s", diff)
	}
	g.observe(summary.Summary{Now: noon.Add(25 * time.Hour)}, policy.Status{})
	if len(g.state.Events) != 0 {
		t.Errorf("%d events after a day", len(g.state.Events))
	}
}

// A problem that affects another service later, or gets worse, is another event.
func TestEventsOfOneProblem(t *testing.T) {
	noon := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	g := newObserver()
	problem := summary.Problem{Cause: "down", Since: noon}
	for s := range 60 {
		now := noon.Add(time.Duration(s) * time.Second)
		switch s {
		case 0:
			problem.Title, problem.Items = "shop is down", []summary.Item{{Cause: "down/shop", Since: now}}
		case 2: // at once, but for the time of its check
			problem.Title, problem.Items = "shop and api are down", append(problem.Items, summary.Item{Cause: "down/api", Since: now})
		case 30:
			problem.Title, problem.Items = "3 services are down", append(problem.Items, summary.Item{Cause: "down/mail", Since: noon}) // it had another problem before
		case 50:
			problem.Title, problem.Stage = "3 services are down, and their copies too", 1
		}
		problems := []summary.Problem{problem}
		if s >= 10 && s < 25 { // the node that reports it is unreachable for a moment
			problems = nil
		}
		g.observe(summary.Summary{Now: now, Problems: problems}, policy.Status{})
	}
	want := []api.Event{
		{At: noon, Kind: api.EventAlarm, Title: "shop and api are down"},
		{At: noon.Add(29 * time.Second), Kind: api.EventAlarm, Title: "3 services are down"},
		{At: noon.Add(50 * time.Second), Kind: api.EventAlarm, Title: "3 services are down, and their copies too"},
	}
	if diff := cmp.Diff(want, g.state.Events); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// With checks every 30 s, the services of a failed site move one by one for half a minute.
func TestOneEventForSlowChecks(t *testing.T) {
	noon := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	g := newObserver()
	var decision policy.Status
	for i := range 30 {
		now := noon.Add(time.Duration(i) * time.Second)
		decision.Services = append(decision.Services, policy.ServiceStatus{
			Service: policy.ServiceID(fmt.Sprint("s", i)), Reason: policy.MoveFailover, Moved: now, From: []policy.SiteID{"city-a"}, To: []policy.SiteID{"city-b"},
		})
		g.observe(summary.Summary{Now: now}, decision)
	}
	if len(g.state.Events) != 1 || !g.failedOver("city-a", noon.Add(35*time.Second)) {
		t.Errorf("found %+v, expected one recent failover", g.state.Events)
	}
}

// Two services are down, then their health is unknown, and then they are up one after the other.
func TestEndOfAnOutage(t *testing.T) {
	noon := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	g := newObserver()
	var saved []byte
	for s := range 180 {
		view := summary.Summary{Now: noon.Add(time.Duration(s) * time.Second)}
		outage := summary.Problem{Code: policy.AlarmServiceDown, Cause: "down", Since: noon, Title: "All 2 services are down"}
		for i, name := range []string{"api", "shop"} {
			cell := summary.Cell{Answered: true, State: summary.Up}
			switch {
			case s >= 10 && s < 60:
				cell.State = summary.Unknown
			case s <= 100+2*i:
				cell.State = summary.Down
				outage.Items = append(outage.Items, summary.Item{Cause: "down/" + name, Name: name})
			}
			view.Services = append(view.Services, summary.Service{Service: policy.ServiceID(name), Cells: []summary.Cell{cell}})
		}
		if len(outage.Items) > 0 {
			view.Problems = []summary.Problem{outage}
		}
		g.observe(view, policy.Status{})
		if s == 5 {
			g.save(func(text []byte) { saved = text })
		}
	}
	want := []api.Event{
		{At: noon, Kind: api.EventAlarm, Title: "All 2 services are down"},
		{At: noon.Add(102 * time.Second), Kind: api.EventResolved, Title: "api and shop are no longer down"},
	}
	if diff := cmp.Diff(want, g.state.Events); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if _, forAudit := g.recent[want[1]]; forAudit {
		t.Error("the end of an outage that no quorum saw goes to the audit")
	}

	// A node that stopped during the outage can't tell when it ended.
	g = newObserver()
	if err := g.Restore(saved); err != nil {
		t.Fatal(err)
	}
	for _, at := range []time.Duration{time.Hour, 2 * time.Hour} {
		g.observe(summary.Summary{Now: noon.Add(at), Services: []summary.Service{{Service: "shop"}}}, policy.Status{})
	}
	if diff := cmp.Diff(want[:1], g.state.Events); diff != "" {
		t.Errorf("after a restart (-want +got):\n%s", diff)
	}
}

func TestEndOfAnOutageWithQuorumIsRecorded(t *testing.T) {
	noon := time.Date(2026, 12, 17, 12, 0, 0, 0, time.UTC)
	g := newObserver()
	var final []cluster.Record
	for s := range 90 {
		view := summary.Summary{Now: noon.Add(time.Duration(s) * time.Second), Services: []summary.Service{{Service: "shop"}}}
		if s < 10 {
			view.Problems = []summary.Problem{outage("shop")}
		}
		g.observe(view, policy.Status{HasQuorum: true})
		final = append(final, g.takeFinal(time.Time{}, view.Now)...)
	}
	if len(final) != 2 || final[1].Subject != "shop is no longer down" {
		t.Errorf("found %+v for the audit, expected the outage and its end", final)
	}
}
