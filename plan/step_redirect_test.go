package plan

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/scloudstack/pharos/policy"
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
		State:    func(context.Context) (policy.Status, error) { return status, nil },
		Failover: func(context.Context, Redirection) (policy.Preview, error) { return policy.Preview{}, nil },
	}, nil)
	got := r.ready(t.Context(), Plan{Services: []policy.ServiceID{"shop"}}, Run{Request: Request{Kind: Switchover}, To: "remote"}).Obstacles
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
		{true, time.Second, "ns1 still has other answers"},
		{false, time.Hour, "ns1 still has other answers"},
		{true, exposedPatience, "1 of 2 nodes answer shop with remote; exposed, with other answers: ns1"},
	} {
		status := policy.Status{Now: began.Add(tt.waited), Members: []policy.MemberStatus{
			{Node: "edge-r", Reachable: true, SameAnswers: true}, {Node: "ns1", Reachable: true, Exposed: tt.exposed},
		}}
		x := execution{
			plan: Plan{Services: []policy.ServiceID{"shop"}}, run: &Run{To: "remote", Steps: []StepRecord{{Step: StepRedirect, Started: began}}},
			cluster: Cluster{State: func(context.Context) (policy.Status, error) { return status, nil }},
		}
		c := x.step(StepRedirect).check(t.Context())
		if met := tt.waited == exposedPatience; c.Text != tt.want || c.Met != met || c.Partial != met {
			t.Errorf("%+v: found %+v", tt, c)
		}
	}
}
