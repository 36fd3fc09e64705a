package web

import (
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database/failover"
	"github.com/scloudstack/pharos/database/lag"
	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/plan"
	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// wantInElement checks that an element of an operator's page contains all texts.
func wantInElement(t *testing.T, b Backend, id string, texts ...string) {
	t.Helper()
	v := newView(b)
	v.role = api.Operate
	next(t, v, 0)
	for _, text := range texts {
		if got := string(v.elements[id].html); !strings.Contains(got, text) {
			t.Errorf("%s does not show %q: %s", id, text, got)
		}
	}
}

func TestUnreachableSiteStaysDrained(t *testing.T) {
	b := node(services(1))
	b.status.Summary.Sites[0].State = summary.Unreachable
	b.status.Decision.Sites = []policy.SiteStatus{{Site: "city-a", Drained: true}}
	wantInElement(t, b, "sites", ">drained<", ">unreachable<", "End the drain of city-a", "clear=yes")
}

func TestOlderItemsShowTheirAge(t *testing.T) {
	b := node(nil)
	b.status.Summary.Problems = []summary.Problem{{Cause: "down", Since: noon, Items: []summary.Item{
		{Name: "shop", Text: "old", Since: noon.Add(-3 * time.Hour)}, {Name: "mail", Text: "new", Since: noon},
	}}}
	wantInElement(t, b, "problems", "old · for 3h<", "new<")
}

func TestRecoveryPointInWords(t *testing.T) {
	for rpo, want := range map[time.Duration]string{
		0:                        "0.0s",
		20 * time.Millisecond:    "0.1s",
		99700 * time.Microsecond: "0.1s",
		900 * time.Millisecond:   "0.9s",
		290 * time.Second:        "4m50s · objective at risk",
		325 * time.Second:        "5m25s · objective missed",
	} {
		if m := recoveryPoint(dataCopy{format: words.Lag, rpo: &rpo, goal: 5 * time.Minute}); m.Value+m.Text != want {
			t.Errorf("%v is shown as %q, want %q", rpo, m.Value+m.Text, want)
		}
	}
}

func TestEarlierEventsAreFolded(t *testing.T) {
	b := node(nil)
	b.events = make([]api.Event, maxListed+3)
	b.events[maxShown].Title = "the first failover"
	wantInElement(t, b, "history", "Earlier events", "the first failover", "and 3 more")
}

func TestUnknownLagShowsTheLastOne(t *testing.T) {
	b := node(nil)
	b.status.Databases = []lag.Status{{Database: "orders", Members: []lag.Member{
		{Site: "remote", Reason: "primary unreachable", LastLag: new(200 * time.Millisecond), CompleteTo: noon.Add(-6 * time.Minute)},
	}}}
	wantInElement(t, b, "data", ">unknown<", "It was 0.2s. Complete up to 11:54 UTC: data loss at most 6m.")
}

func TestTwoPrimariesAreNoSource(t *testing.T) {
	b := node(nil)
	b.status.Databases = []lag.Status{{Database: "orders", Members: []lag.Member{
		{Site: "city-a", Role: "primary"}, {Site: "city-b", Role: "replica"}, {Site: "remote", Role: "primary"},
	}}}
	wantInElement(t, b, "data", "<td>no primary known</td>")
}

func TestLostSiteShowsItsOutage(t *testing.T) {
	b := node(services(1))
	b.status.Summary.Sites[0].State, b.status.Summary.Sites[0].Answers = summary.SiteLost, 1
	svc := &b.status.Summary.Services[0]
	svc.Level, svc.Cells[0].State = policy.Critical, summary.Lost
	wantInElement(t, b, "sites", "1 service, 1 down")
}

func TestDatabaseShowsWhetherItFailsOver(t *testing.T) {
	b := node(nil)
	o := failover.Overview{Database: "orders", Primary: "city-a", Pair: []policy.SiteID{"city-a", "city-b"}}
	b.status.Failovers = []failover.Overview{o}
	wantInElement(t, b, "data", "primary at city-a.", ">automatic failover possible<")
	b.status.Failovers[0].Obstacles = []failover.Obstacle{{Reason: failover.RunsAlone, Site: "city-a"}}
	wantInElement(t, b, "data", "city-a runs alone", ">no automatic failover<")
}

func TestRawErrorsAreFolded(t *testing.T) {
	const raw, folded = "dial tcp 192.0.2.1:5432: connection refused", "<samp>dial tcp 192.0.2.1:5432: connection refused</samp></details>"
	b := withData()
	b.status.Summary.Problems = []summary.Problem{{Cause: "lag", Reason: "its lag is unknown", Title: "shopdb is unreachable", Error: raw}}
	b.status.Databases[0].Members[1].Error = raw
	reasons := []words.Message{{Text: "shopdb is unreachable", Error: raw}}
	b.plans.Plans = []plan.Overview{{Obstacles: reasons}}
	b.plans.Runs = []plan.Run{{Problem: words.Line(reasons), Reasons: reasons, Steps: []plan.StepRecord{{Evidence: words.Line(reasons)}}}}
	wantInElement(t, b, "problems", "<h3>shopdb is unreachable</h3>", "<p>its lag is unknown</p>")
	for _, id := range []string{"problems", "data", "plans", "runs"} {
		wantInElement(t, b, id, folded)
	}
}
