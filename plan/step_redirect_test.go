package plan

import (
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
