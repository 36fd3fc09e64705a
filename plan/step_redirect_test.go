package plan

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/replication"
)

// TestRedirectTheRest continues after an owner has failed between the orders for two services.
func TestRedirectTheRest(t *testing.T) {
	x := execution{plan: Plan{Services: []policy.ServiceID{"shop", "pay"}}, run: &Run{To: "remote"}}
	status := policy.Status{
		Sites:    []policy.SiteStatus{{Site: "remote", Metro: "far"}},
		Services: []policy.ServiceStatus{{Service: "shop", ActiveMetro: "far"}, {Service: "pay", ActiveMetro: "city"}},
	}
	if got := x.redirection(status, false).Services; !slices.Equal(got, []policy.ServiceID{"pay"}) {
		t.Errorf("found orders for %s, expected only pay", got)
	}
}

// TestOverrideIsAnObstacle rejects a switchover after which DNS would still answer with the fenced source.
func TestOverrideIsAnObstacle(t *testing.T) {
	status := policy.Status{HasQuorum: true, Sites: []policy.SiteStatus{{Site: "remote", Metro: "far"}}, Services: []policy.ServiceStatus{{
		Service: "shop", Endpoints: []policy.EndpointStatus{{Sites: []policy.SiteID{"remote"}, Addresses: []string{"192.0.2.3"}}},
		Names: []policy.NameStatus{
			{Name: "shop.example.", A: []string{"192.0.2.1"}},
			{Name: "www.shop.example.", A: []string{"192.0.2.1"}, Answer: "192.0.2.1 (city-a)", Override: "name/www.shop.example."},
			{Name: "new.shop.example.", A: []string{"192.0.2.3"}, Override: "name/new.shop.example."},
		},
	}}}
	r := New(Config{}, Cluster{
		State:     func(context.Context) (policy.Status, error) { return status, nil },
		Failover:  func(context.Context, Redirection) (policy.Preview, error) { return policy.Preview{}, nil },
		Balancers: func(policy.ServiceID, policy.SiteID) []netip.AddrPort { return nil },
	}, nil)
	got := lines(r.ready(t.Context(), Plan{Services: []policy.ServiceID{"shop"}}, Run{Kind: Switchover, To: "remote"}).Obstacles)
	if want := "an override answers www.shop.example. with 192.0.2.1 (city-a), also after the run: see pharos override list"; !slices.Equal(got, []string{want}) {
		t.Errorf("found %q, expected %q", got, want)
	}
}

// TestExposedNodeCannotStopARun waits for an exposed node with other answers, but only for a time.
func TestExposedNodeCannotStopARun(t *testing.T) {
	began := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		exposed bool
		waited  time.Duration
		want    string
	}{
		{true, time.Second, "ns1 still has other answers: see pharos cluster status"},
		{false, time.Hour, "ns1 still has other answers: see pharos cluster status"},
		{true, redirectTimeout, "1 of 2 nodes answer shop with remote; exposed, with other answers: ns1"},
	} {
		status := policy.Status{Now: began.Add(tt.waited), Services: []policy.ServiceStatus{answeredWith("shop", "remote")}, Members: []policy.MemberStatus{
			{Node: "edge-r", Reachable: true, SameAnswers: true}, {Node: "ns1", Reachable: true, Exposed: tt.exposed},
		}}
		x := execution{
			plan: Plan{Services: []policy.ServiceID{"shop"}}, run: &Run{To: "remote", Steps: []StepRecord{{Step: StepRedirect, Started: began}}},
			cluster: Cluster{State: func(context.Context) (policy.Status, error) { return status, nil }},
		}
		c := x.step(StepRedirect).check(t.Context())
		if met := tt.waited == redirectTimeout; c.Text != tt.want || c.Met != met || c.Partial != met {
			t.Errorf("%+v: found %+v", tt, c)
		}
	}
}

// answeredWith returns a service with an endpoint at each site, whose answer has some of them.
func answeredWith(id policy.ServiceID, sites ...policy.SiteID) policy.ServiceStatus {
	v := policy.ServiceStatus{Service: id, ChosenSite: "city-b", Names: []policy.NameStatus{{A: words.Each(sites, addressAt)}}}
	for _, site := range allSites {
		v.Endpoints = append(v.Endpoints, policy.EndpointStatus{Sites: []policy.SiteID{site}, Addresses: []string{addressAt(site)}, Eligible: true})
	}
	return v
}

// TestEvidenceNamesTheAnswers fails back to city-b, in a metro with two sites.
func TestEvidenceNamesTheAnswers(t *testing.T) {
	began := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		shop   []policy.SiteID
		waited time.Duration
		want   string
	}{
		{allSites[1:2], 0, "1 of 2 nodes answer shop, pay with city-b; waiting for peers: edge-a"},
		{allSites[:2], 0, "1 of 2 nodes answer shop with city-a and city-b; pay with city-b; waiting for peers: edge-a"},
		{allSites[:1], 0, "shop is answered with city-a"},
		{allSites[:1], redirectTimeout, "1 of 2 nodes answer shop with city-a; pay with city-b; waiting for peers: edge-a"},
	} {
		status := policy.Status{
			Now: began.Add(tt.waited), Services: []policy.ServiceStatus{answeredWith("shop", tt.shop...), answeredWith("pay", "city-b")},
			Members: []policy.MemberStatus{{Node: "edge-b", Reachable: true, SameAnswers: true}, {Node: "edge-a", Reachable: true, WaitingForPeers: true}},
		}
		x := execution{
			plan: Plan{Services: []policy.ServiceID{"shop", "pay"}}, run: &Run{To: "city-b", Steps: []StepRecord{{Step: StepRedirect, Started: began}}},
			cluster: Cluster{State: func(context.Context) (policy.Status, error) { return status, nil }},
		}
		c := x.step(StepRedirect).check(t.Context())
		if beside := slices.Equal(c.Elsewhere["shop"], allSites[:1]); beside != (tt.waited > 0) || len(c.Elsewhere) > 1 {
			t.Errorf("%s: found the other sites %v", tt.want, c.Elsewhere)
		}
		if c.Text != tt.want || c.Met != strings.HasPrefix(tt.want, "1 of 2") {
			t.Errorf("found %+v, expected %q", c, tt.want)
		}
	}
}

// TestRedirectWaitsForRestoredFiles does not end at a site with the former files only because the regular checks are slow.
func TestRedirectWaitsForRestoredFiles(t *testing.T) {
	began := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC)
	files := replication.Dataset{Name: "uploads", Service: "shop"}
	backup := replication.Dataset{Name: "uploads-backup", Points: &replication.Points{Copy: &files}}
	repair := Plan{From: allSites[:2], To: "city-a", Services: []policy.ServiceID{"shop"}, Restorable: []replication.Dataset{backup}}
	for waited, met := range map[time.Duration]bool{redirectTimeout: false, time.Minute: true} {
		status := policy.Status{Now: began.Add(waited), Services: []policy.ServiceStatus{answeredWith("shop", "city-b")}}
		status.Services[0].ChosenSite = "city-a"
		x := execution{
			plan: repair, run: &Run{To: "city-a", Steps: []StepRecord{{Step: StepRedirect, Started: began}}},
			cluster: Cluster{State: func(context.Context) (policy.Status, error) { return status, nil }},
		}
		if c := x.step(StepRedirect).check(t.Context()); c.Met != met {
			t.Errorf("after %v: found %+v", waited, c)
		}
	}
}

// TestChooseSiteInActiveMetro returns to city-b before DNS has left city-a.
func TestChooseSiteInActiveMetro(t *testing.T) {
	status := policy.Status{Services: []policy.ServiceStatus{answeredWith("shop", "city-a"), answeredWith("pay", "city-b")}}
	status.Services[0].ChosenSite = ""
	var ordered Redirection
	x := execution{plan: Plan{Services: []policy.ServiceID{"shop", "pay"}}, run: &Run{To: "city-b"}, cluster: Cluster{
		State: func(context.Context) (policy.Status, error) { return status, nil },
		Failover: func(_ context.Context, r Redirection) (policy.Preview, error) {
			ordered = r
			return policy.Preview{}, nil
		},
	}}
	if c := x.step(StepRedirect).check(t.Context()); c.Change != "choose site city-b" {
		t.Errorf("found %+v, expected the choice of city-b", c)
	}
	if err := x.step(StepRedirect).apply(t.Context()); err != nil || ordered.To != "city-b" || !slices.Equal(ordered.Services, []policy.ServiceID{"shop"}) {
		t.Errorf("found %+v, %v, expected an order for shop to city-b", ordered, err)
	}
}

// TestOverrideToTheTargetIsNoRedirect has a service that would return to its source after the override.
func TestOverrideToTheTargetIsNoRedirect(t *testing.T) {
	status := policy.Status{
		Sites:    []policy.SiteStatus{{Site: "city-a", Metro: "city"}, {Site: "remote", Metro: "far"}},
		Services: []policy.ServiceStatus{answeredWith("shop", "city-a")},
	}
	status.Services[0].ActiveMetro, status.Services[0].Names[0].Override = "far", "service/shop"
	for _, kind := range []Kind{Failback, Failover} {
		var ordered Redirection
		x := execution{plan: Plan{Services: []policy.ServiceID{"shop"}}, run: &Run{Kind: kind, To: "city-a"}, cluster: Cluster{
			State: func(context.Context) (policy.Status, error) { return status, nil },
			Failover: func(_ context.Context, r Redirection) (policy.Preview, error) {
				ordered = r
				return policy.Preview{}, nil
			},
		}}
		if !x.startedAtTarget(status, records{}) {
			t.Errorf("%s: a restore would not stop the application that has the customers", kind)
		}
		if c := x.step(StepRedirect).check(t.Context()); c.Met || c.Change != "fail over to metro city" {
			t.Errorf("%s: found %+v, expected the move to metro city", kind, c)
		}
		if err := x.step(StepRedirect).apply(t.Context()); err != nil || ordered.To != "city-a" {
			t.Errorf("%s: found %+v, %v, expected an order to city-a", kind, ordered, err)
		}
	}
}
