package plan

import (
	"context"
	"slices"
	"testing"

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
